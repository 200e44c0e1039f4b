//! `surehook endpoint list` and `show`: prints endpoints.

use secrecy::{ExposeSecret, SecretString};
use serde::Serialize;
use surehook_outbox::Database;
use surehook_outbox::endpoint::{Endpoint, EndpointState};
use surehook_outbox::store::endpoints;
use surehook_outbox::store::jobs::Job;
use surehook_outbox::store::operate::database_time;
use surehook_outbox::store::windows::{self, WindowShown};

use crate::cli::job::detached_words;
use crate::cli::output::{Out, cell, properties, span_words, table, when, when_or};
use crate::cli::{CliError, standing};
use crate::store::lookup;

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    endpoint: Endpoint,
    /// The name of the repository that `aggregate_id` is.
    repository: Option<String>,
    /// How much each worker may have under way there, and whether its circuit is open. Only where one endpoint is shown.
    #[serde(skip_serializing_if = "Option::is_none")]
    windows: Option<Vec<WindowShown>>,
    /// Only where it was just made.
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<String>,
    /// The job that tells it of earlier events. Only where it was just made.
    #[serde(skip_serializing_if = "Option::is_none")]
    backfill: Option<Job>,
    /// How it stands; not in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    now: Option<standing::Shown>,
}

pub(super) async fn list(database: &Database, removed: bool, out: Out) -> Result<(), CliError> {
    let endpoints = endpoints::list(database, removed).await?;
    let repositories = lookup::repository_names(database).await?;
    let now = database_time(database).await?;
    let shown: Vec<Shown> = endpoints
        .into_iter()
        .map(|endpoint| Shown {
            repository: repository_of(&endpoint, &repositories),
            endpoint,
            windows: None,
            secret: None,
            backfill: None,
            now: None,
        })
        .collect();
    let nothing = "There are no endpoints. Add one with: surehook endpoint add NAME --repo REPO --url URL";
    out.list(&shown, nothing, || {
        let mut table = table(&["NAME", "STATE", "RECEIVES", "URL", "FORMAT", "LAST SUCCESS"]);
        for Shown { endpoint, repository, .. } in &shown {
            table.add_row([
                endpoint.name.clone(),
                endpoint.state.to_string(),
                receives(endpoint, repository.as_deref()),
                cell(&endpoint.url, 60),
                endpoint.format.clone(),
                when_or(endpoint.last_success_at, now, "never"),
            ]);
        }
        table
    })
}

fn repository_of(endpoint: &Endpoint, repositories: &[(uuid::Uuid, String)]) -> Option<String> {
    let id = endpoint.aggregate_id.as_deref()?;
    repositories.iter().find(|(known, _)| known.to_string() == id).map(|(_, name)| name.clone())
}

fn receives(endpoint: &Endpoint, repository: Option<&str>) -> String {
    match (&endpoint.aggregate_id, &endpoint.aggregate_group) {
        (Some(id), _) => repository.unwrap_or(id).to_owned(),
        (None, Some(group)) => format!("{group}/*"),
        (None, None) => "*".into(),
    }
}

/// What is shown of an endpoint only when it was just added.
#[derive(Default)]
pub(in crate::cli) struct Made {
    /// The secret, if nobody chose it.
    pub(in crate::cli) secret: Option<SecretString>,
    /// The job that tells it of earlier events.
    pub(in crate::cli) job: Option<Job>,
}

pub(in crate::cli) async fn show(
    database: &Database,
    endpoint: Endpoint,
    made: Made,
    out: Out,
) -> Result<(), CliError> {
    let repository = repository_of(&endpoint, &lookup::repository_names(database).await?);
    let now = database_time(database).await?;
    let secret = made.secret.map(|secret| secret.expose_secret().to_owned());
    let job_words = match &made.job {
        Some(job) => Some(detached_words(database, job).await?),
        None => None,
    };
    let windows = windows::of_endpoint(&database.session().await?, endpoint.endpoint_id).await?;
    let standing = standing::read(database, endpoint.endpoint_id).await?;
    let shown = Shown { endpoint, repository, windows: Some(windows), secret, backfill: made.job, now: Some(standing) };
    out.one(&shown, || {
        let Shown { endpoint, repository, windows, secret, now: standing, .. } = &shown;
        let mut rows = endpoint_rows(endpoint, repository.as_deref(), now);
        rows.extend(windows.iter().flatten().map(|window| ("window", window_words(window, now))));
        rows.extend(standing.iter().flat_map(|standing| standing.rows(now)));
        rows.splice(0..0, secret.iter().map(|secret| ("secret", secret.clone())));
        let mut text = properties(&rows);
        if secret.is_some() {
            text.push_str("\n\nThis is the only time that the secret is shown. Give it to the receiver.");
        }
        if let Some(words) = job_words {
            text.push_str(&format!("\n\nIt is told of what happened before. {words}"));
        }
        text
    })
}

/// One worker's window, for a person who wonders why nothing goes out.
fn window_words(window: &WindowShown, now: jiff::Timestamp) -> String {
    let WindowShown { node, in_flight, in_flight_limit, silences_in_a_row, opened_at, next_probe_at, .. } = window;
    match opened_at {
        None => format!("{node}: {in_flight} of {in_flight_limit} requests under way"),
        Some(opened_at) => format!(
            "{node}: circuit open since {}, {silences_in_a_row} requests in a row without an answer; next probe {}",
            when(*opened_at, now),
            when_or(*next_probe_at, now, "at once")
        ),
    }
}

fn endpoint_rows(endpoint: &Endpoint, repository: Option<&str>, now: jiff::Timestamp) -> Vec<(&'static str, String)> {
    let ms = |ms: i32| match ms {
        ms if ms % 1_000 == 0 => span_words(u64::from(ms.unsigned_abs()) / 1_000),
        ms => format!("{ms} ms"),
    };
    let yes = |yes: bool| if yes { "yes" } else { "no" }.to_owned();
    let mut rows = vec![
        ("name", endpoint.name.clone()),
        ("id", endpoint.endpoint_id.to_string()),
        ("state", endpoint.state.to_string()),
        ("receives", receives(endpoint, repository)),
        ("url", endpoint.url.clone()),
        ("format", endpoint.format.clone()),
        ("event types", endpoint.event_types.as_ref().map_or("all".into(), |types| types.join(", "))),
        ("order is kept", yes(endpoint.ordered)),
        ("private address", yes(endpoint.allow_private)),
        ("deadline of an attempt", ms(endpoint.timeout_ms)),
        ("longest wait", ms(endpoint.retry_max_delay_ms)),
        ("refusals until dead", endpoint.max_attempts.to_string()),
        ("silences until dead", endpoint.max_unanswered.to_string()),
        ("every silence counts", yes(endpoint.count_every_silence)),
        ("tried for at most", span_words(u64::from(endpoint.max_age_s.unsigned_abs()))),
        ("requests at once", format!("at most {}", endpoint.in_flight_max)),
        ("requests per second", endpoint.rate_max_per_s.map_or("no limit".into(), |rate| format!("at most {rate}"))),
        ("when one dies", endpoint.on_dead.to_string()),
        ("409 means", endpoint.conflict.to_string()),
        ("second secret", yes(endpoint.secret_next.is_some())),
        ("last success", when_or(endpoint.last_success_at, now, "never")),
        ("added", when(endpoint.created_at, now)),
    ];
    if endpoint.state == EndpointState::Paused {
        rows.insert(3, ("why", endpoint.state_reason.clone().unwrap_or_default()));
    }
    for (name, value) in &endpoint.headers {
        rows.push(("header", format!("{name}: {value}")));
    }
    rows
}
