//! `surehook endpoint list` and `show`: prints endpoints.

use secrecy::{ExposeSecret, SecretString};
use serde::Serialize;
use surehook_outbox::Database;
use surehook_outbox::model::endpoint::{Endpoint, EndpointState};
use surehook_outbox::store::endpoints;
use surehook_outbox::store::jobs::Job;
use surehook_outbox::store::operate::database_time;
use surehook_outbox::store::options::{self, DeliveryOptions};
use surehook_outbox::store::windows::{self, WindowShown};

use crate::app::{App, jobs};
use crate::cli::job::detached_text;
use crate::cli::output::{Out, cell, properties, span_words, table, when, when_or};
use crate::cli::{CliError, delivery_options, standing};
use crate::payload::formats::Format;
use crate::routing::{Routing, warnings};
use crate::store::lookup;
use crate::store::scopes::{self, UnmatchedEndpoint};

#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    endpoint: Endpoint,
    #[serde(flatten)]
    routing: Routing,
    #[serde(flatten)]
    options: DeliveryOptions,
    /// Why its scope matches no repository.
    scope_warning: Option<String>,
    /// Why its event types may match nothing.
    event_type_warning: Option<String>,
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

impl Shown {
    /// Reads the fields that `list` and `show` share.
    async fn read(
        database: &Database,
        endpoint: Endpoint,
        repositories: &[(uuid::Uuid, String)],
        unmatched: &[UnmatchedEndpoint],
    ) -> Result<Self, CliError> {
        let session = database.session().await?;
        let unmatched = unmatched.iter().find(|unmatched| unmatched.endpoint_id == endpoint.endpoint_id);
        Ok(Self {
            routing: Routing::load(&session, endpoint.endpoint_id).await?,
            options: options::get(&session, endpoint.endpoint_id).await?,
            scope_warning: unmatched.map(|unmatched| unmatched.problem.clone()),
            event_type_warning: warnings::event_type_warning(&session, &endpoint).await?,
            repository: repository_of(&endpoint, repositories),
            endpoint,
            windows: None,
            secret: None,
            backfill: None,
            now: None,
        })
    }
}

pub(super) async fn list(database: &Database, removed: bool, out: Out) -> Result<(), CliError> {
    let endpoints = endpoints::list(database, removed).await?;
    let repositories = lookup::repository_names(database).await?;
    let now = database_time(database).await?;
    let unmatched = scopes::unmatched_endpoints(database).await?;
    let mut shown = Vec::with_capacity(endpoints.len());
    for endpoint in endpoints {
        shown.push(Shown::read(database, endpoint, &repositories, &unmatched).await?);
    }
    let nothing = "There are no endpoints. Add one with: surehook endpoint add NAME --repo REPO --url URL";
    out.list(&shown, nothing, || {
        let mut table = table(&["NAME", "STATE", "RECEIVES", "URL", "FORMAT", "LAST SUCCESS"]);
        for Shown { endpoint, repository, routing, scope_warning, event_type_warning, .. } in &shown {
            let note = match (scope_warning, event_type_warning) {
                (Some(_), _) => " (matches nothing)",
                (None, Some(_)) => " (check event types)",
                (None, None) => "",
            };
            let filtered = if routing.filter.options().is_empty() { "" } else { " (filtered)" };
            table.add_row([
                endpoint.name.clone(),
                format!("{}{note}", endpoint.state),
                receives(endpoint, repository.as_deref()) + filtered,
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

/// What is shown of an endpoint only when it was just added or changed.
#[derive(Default)]
pub(in crate::cli) struct Made {
    /// The secret, if nobody chose it.
    pub(in crate::cli) secret: Option<SecretString>,
    /// The job that tells it of earlier events.
    pub(in crate::cli) job: Option<Job>,
    /// Problems that were found while saving it.
    pub(in crate::cli) warnings: Vec<String>,
}

pub(in crate::cli) async fn show(
    database: &Database,
    endpoint: Endpoint,
    made: Made,
    out: Out,
) -> Result<(), CliError> {
    let repositories = lookup::repository_names(database).await?;
    let now = database_time(database).await?;
    let secret = made.secret.map(|secret| secret.expose_secret().to_owned());
    let job_words = match &made.job {
        Some(job) => Some(detached_text(&jobs::started(&App::new(database.clone()), job.clone()).await?)),
        None => None,
    };
    let windows = windows::of_endpoint(&database.session().await?, endpoint.endpoint_id).await?;
    let standing = standing::read(database, endpoint.endpoint_id).await?;
    let scope_warning = scopes::endpoint_warning(database, endpoint.endpoint_id).await?;
    let listed = Shown::read(database, endpoint, &repositories, &scopes::unmatched_endpoints(database).await?).await?;
    let review_warning =
        warnings::review_ref_warning(&database.session().await?, &listed.endpoint, &listed.routing).await?;
    for warning in
        [&scope_warning, &listed.event_type_warning, &review_warning].into_iter().flatten().chain(&made.warnings)
    {
        eprintln!("warning: {}", cell(warning, 1_000));
    }
    let shown = Shown { windows: Some(windows), secret, backfill: made.job, now: Some(standing), ..listed };
    out.one(&shown, || {
        let Shown { endpoint, repository, windows, secret, now: standing, .. } = &shown;
        let mut rows = endpoint_rows(endpoint, repository.as_deref(), now);
        let after_format = rows.iter().take_while(|(name, _)| *name != "event types").count();
        rows.splice(after_format..after_format, routing_rows(endpoint, &shown.routing));
        rows.extend(delivery_options::rows(&shown.options));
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

fn routing_rows(endpoint: &Endpoint, Routing { filter, template }: &Routing) -> Vec<(&'static str, String)> {
    let has_default_refs = Format::parse(&endpoint.format).is_some_and(Format::is_rendered)
        && !filter.refs.has_inclusions()
        && !crate::routing::configure::is_for_alerts(endpoint);
    let options = filter.options();
    let rows = [
        ("url template", template.path.clone()),
        ("body template", template.body.clone()),
        ("content type", template.content_type.clone()),
        ("refs", has_default_refs.then(|| "branches and tags".to_owned())),
        ("filter", (!options.is_empty()).then(|| options.join(" "))),
    ];
    rows.into_iter().filter_map(|(name, value)| Some((name, cell(&value?, 500)))).collect()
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
