//! Prints endpoints.

use jiff::Timestamp;
use serde::Serialize;
use surehook_app::endpoints::{
    ConcurrencyView, EndpointDetail, EndpointView, SavedEndpoint, receiver_needs_secret, standard_form_advice,
};
use surehook_app::health;
use surehook_app::views::mask::Mask;
use surehook_capture::payload::formats::Format;
use surehook_capture::routing::configure::default_event_types;

use super::check::print_with_check;
use super::{SecretSource, options};
use crate::cli::client::Client;
use crate::cli::commands::history::job::detached_text;
use crate::cli::output::{CliError, Out, cell, count, properties, suggestions, tabulate, warn, when, when_or};

/// Names and values. Rows with an empty value are not printed.
pub(super) type Rows = Vec<(&'static str, String)>;

const NO_ENDPOINTS: &str = "There are no endpoints. To add one, see: surehook endpoint add --help";

/// The rows of [`request_rows`] that no option has changed.
const REQUEST_DEFAULTS: [(&str, &str); 2] = [("format", "native"), ("refs", "branches and tags")];

/// The settings for sending and retrying webhooks, which an endpoint that only alerts does not use.
const SENDING_ROWS: [&str; 14] = [
    "ordered",
    "allow private",
    "timeout",
    "retry max delay",
    "max attempts",
    "max transient failures",
    "count all failures",
    "max age",
    "disable after",
    "in-flight max",
    "rate max",
    "on dead",
    "conflict (409)",
    "not found (404)",
];

pub(super) fn list(endpoints: &[EndpointView], is_filtered: bool, mask: Mask, out: Out) -> Result<(), CliError> {
    let if_empty = if is_filtered { "This owner has no endpoints." } else { NO_ENDPOINTS };
    out.list(endpoints, if_empty, || {
        let has_owners = endpoints.iter().any(|endpoint| endpoint.record.options.owner.is_some());
        tabulate(endpoints, |endpoint| {
            let endpoint = endpoint.clone().masked(mask);
            let record = &endpoint.record;
            let note = if endpoint.event_type_warning.is_some() { " (check event types)" } else { "" };
            let filtered = if endpoint.filter_options.is_empty() { "" } else { " (filtered)" };
            let no_success = if record.purpose().duty.sends_nothing() { "-" } else { "never" };
            let mut row = vec![
                ("NAME", record.name.clone()),
                ("HEALTH", health::summary(endpoint.health, &endpoint.problems) + note),
                ("PENDING", endpoint.pending.to_string()),
                ("DEAD LETTERS", endpoint.dead_letters.to_string()),
                ("RECEIVES", cell(&endpoint.scope(), 120) + filtered),
                ("FORMAT", record.format.clone()),
                ("URL", if record.url.is_empty() { "-".into() } else { cell(&record.url, 60) }),
                ("LAST SUCCESS", when_or(record.last_success_at, endpoint.as_of, no_success)),
                ("LAST ERROR", cell(endpoint.last_error.as_deref().unwrap_or("-"), 80)),
            ];
            if has_owners {
                row.insert(1, ("OWNER", cell(record.options.owner.as_deref().unwrap_or("-"), 60)));
            }
            row
        })
    })
}

pub(super) fn detail(detail: &EndpointDetail, mask: Mask, out: Out) -> Result<(), CliError> {
    print_warnings(detail);
    out.one(detail, || describe(detail, mask))
}

pub(super) async fn added(
    client: Client<'_>,
    saved: &SavedEndpoint,
    secret_source: SecretSource,
    supplied_secret: Option<&str>,
    mask: Mask,
    out: Out,
) -> Result<(), CliError> {
    #[derive(Serialize)]
    struct AddedEndpoint<'a> {
        #[serde(flatten)]
        saved: &'a SavedEndpoint,
        secret_source: SecretSource,
    }
    print_warnings(&saved.detail);
    let endpoint = saved.detail.endpoint.clone().masked(mask);
    let format = &endpoint.record.format;
    let mut parts = vec![describe_new(&endpoint)];
    if let Some(secret) = supplied_secret {
        parts.push(secret_source.sentence().into());
        parts.extend(standard_form_advice(format, secret).map(String::from));
    } else if receiver_needs_secret(format) && !endpoint.record.url.is_empty() {
        parts.push(secret_source.sentence().into());
        parts.extend(generated_secret(saved));
    }
    let text = suggestions::complete(&with_consequences(parts, saved));
    let checked = endpoint.record.options.expect_status.is_some().then_some(endpoint.record.name.as_str());
    let check = checked.map(|name| Box::pin(client.check_builds(name)));
    print_with_check(check, &AddedEndpoint { saved, secret_source }, &text, out).await
}

pub(super) fn rotated(saved: &SavedEndpoint, out: Out) -> Result<(), CliError> {
    print_warnings(&saved.detail);
    out.one(saved, || {
        let name = &saved.detail.endpoint.record.name;
        let until = match saved.detail.endpoint.record.rotation_ends_at {
            Some(ends_at) => format!("{ends_at:.0}, or until you finish it"),
            None => "you finish it".into(),
        };
        let mut parts =
            vec![format!("Started a rotation of endpoint {name}. The old secret stays in use until {until}.")];
        parts.extend(generated_secret(saved));
        parts.push(format!("To finish the rotation, run: surehook endpoint rotate-secret {name} --finish"));
        with_consequences(parts, saved)
    })
}

/// Shows only the settings that differ from their defaults.
fn describe_new(endpoint: &EndpointView) -> String {
    let name = &endpoint.record.name;
    let mut rows = [request_rows(endpoint), options::changed_rows(&endpoint.record.options)].concat();
    rows.retain(|(label, value)| !value.is_empty() && !REQUEST_DEFAULTS.contains(&(*label, value.as_str())));
    if endpoint.record.event_types == Format::parse(&endpoint.record.format).and_then(default_event_types) {
        rows.retain(|(label, _)| *label != "event types");
    }
    let settings = properties(&rows);
    format!("Added endpoint {name}.\n\n{settings}\n\nFor all its settings, run: surehook endpoint show {name}")
}

fn generated_secret(saved: &SavedEndpoint) -> Option<String> {
    let secret = saved.secret.as_ref()?;
    let step = if receiver_needs_secret(&saved.detail.endpoint.record.format) {
        "Configure the receiver with it."
    } else {
        "Receivers of this format do not need it."
    };
    Some(format!("secret  {secret}\nThe secret is shown only once. {step}"))
}

/// Joins the paragraphs, and adds the work that saving has started.
pub(super) fn with_consequences(mut parts: Vec<String>, saved: &SavedEndpoint) -> String {
    if saved.retried > 0 {
        parts.push("Retrying the waiting deliveries now.".into());
    }
    parts.extend(saved.backfill.as_ref().map(detached_text));
    parts.join("\n\n")
}

pub(super) fn print_warnings(detail: &EndpointDetail) {
    for warning in &detail.warnings {
        warn(&cell(&warning.to_string(), 1_000));
    }
}

fn describe(detail: &EndpointDetail, mask: Mask) -> String {
    let endpoint = &detail.endpoint.clone().masked(mask);
    let status = [health_rows(endpoint), backlog_rows(detail)].concat();
    let mut settings = setting_rows(endpoint);
    let is_for_pulls = |name: &String| ["pull_request", "merge_request", "*"].iter().any(|part| name.contains(part));
    if !endpoint.record.event_types.iter().flatten().any(is_for_pulls) {
        settings.retain(|(label, _)| *label != "expect pull requests");
    }
    if endpoint.record.purpose().duty.sends_nothing() {
        settings.retain(|(label, _)| !SENDING_ROWS.contains(label));
    }
    let sections = [status, settings].map(|mut rows| {
        rows.retain(|(_, value)| !value.is_empty());
        properties(&rows)
    });
    let [status, settings] = sections;
    let parts = [Some(status), deployed_refs(detail), losses(detail), Some(settings)];
    Vec::from_iter(parts.into_iter().flatten()).join("\n\n")
}

/// The table of the last commit sent for each ref. `None` if there is no such ref.
fn deployed_refs(detail: &EndpointDetail) -> Option<String> {
    if detail.deployed_refs.is_empty() {
        return None;
    }
    let table = tabulate(&detail.deployed_refs, |deployed| {
        vec![
            ("REPOSITORY", cell(&deployed.repository, 60)),
            ("REF", cell(deployed.short_ref(), 40)),
            ("LAST SENT", format!("{:.7}", deployed.commit.as_deref().unwrap_or("-"))),
            ("ACCEPTED", when_or(deployed.sent_at, detail.endpoint.as_of, "-")),
            ("AHEAD", deployed.lead()),
            ("REASON", cell(deployed.reason.as_deref().unwrap_or("-"), 120)),
        ]
    });
    Some(table.to_string())
}

/// The table of the repositories that have lost builds. `None` if there are none.
fn losses(detail: &EndpointDetail) -> Option<String> {
    let rows = Vec::from_iter(detail.builds_by_repository.iter().filter(|row| row.counts.has_losses()));
    if rows.is_empty() {
        return None;
    }
    let table = tabulate(&rows, |row| {
        vec![
            ("REPOSITORY", cell(&row.repository, 60)),
            ("SEEN", row.counts.seen.to_string()),
            ("LATE", row.counts.late.to_string()),
            ("NEVER BUILT", row.counts.never_built.to_string()),
            ("RESCUED", row.counts.rescued.to_string()),
        ]
    });

    let total = detail.builds.unwrap_or_default();
    let shown: i64 = rows.iter().map(|row| row.counts.missed + row.counts.rescued).sum();
    let omitted = if shown < total.missed + total.rescued { "The dashboard shows further repositories. " } else { "" };
    let name = &detail.endpoint.record.name;
    Some(format!(
        "{table}\n{omitted}To list the builds, run: surehook build list --endpoint {name} --state never_built"
    ))
}

/// All settings, including those that are not in use.
pub(super) fn setting_rows(endpoint: &EndpointView) -> Rows {
    [request_rows(endpoint), options::rows(&endpoint.record.options)].concat()
}

fn health_rows(endpoint: &EndpointView) -> Rows {
    let record = &endpoint.record;
    let now = endpoint.as_of;
    let last_error = endpoint.last_error.as_ref().zip(endpoint.last_error_at);
    vec![
        ("name", record.name.clone()),
        ("id", record.endpoint_id.to_string()),
        ("added", when(record.created_at, now)),
        ("health", health::summary(endpoint.health, &endpoint.problems)),
        ("reason", record.state_reason.clone().unwrap_or_default()),
        ("disabled at", record.disabled_at.map(|at| format!("{at:.0}")).unwrap_or_default()),
        (
            "last success",
            when_or(record.last_success_at, now, if record.purpose().duty.sends_nothing() { "" } else { "never" }),
        ),
        (
            "last error",
            last_error.map(|(error, at)| format!("{} ({})", cell(error, 500), when(at, now))).unwrap_or_default(),
        ),
    ]
}

fn backlog_rows(detail: &EndpointDetail) -> Rows {
    let EndpointDetail { endpoint, now: backlog, windows, builds, reported_contexts, .. } = detail;
    let name = &endpoint.record.name;
    let now = endpoint.as_of;
    let oldest = backlog.oldest_pending_at.map(|at| format!(" (oldest queued {})", when(at, now))).unwrap_or_default();
    let mut rows = vec![
        ("builds", builds.map(|counts| format!("{counts} (within the retention period)")).unwrap_or_default()),
        ("reported contexts", reported_contexts.join(", ")),
        ("pending", format!("{}{oldest}", backlog.pending)),
        ("next retry", when_or(backlog.next_try_at, now, "")),
    ];
    if backlog.dead_letters > 0 {
        let letters = match backlog.obsolete_letters {
            0 => backlog.dead_letters.to_string(),
            obsolete => format!("{} ({} waiting for a replay)", backlog.dead_letters, backlog.dead_letters - obsolete),
        };
        rows.push(("dead letters", format!("{letters}; list them with: surehook dlq list --endpoint {name}")));
    }
    if backlog.lanes_blocked > 0 {
        rows.push((
            "blocked",
            format!("{} blocked by a dead letter", count(backlog.lanes_blocked, "lane is", "lanes are")),
        ));
    }
    if backlog.lanes_held > 0 {
        let lanes = count(backlog.lanes_held, "lane waits", "lanes wait");
        rows.push(("backfill", format!("{lanes} for older events: surehook job list --state running")));
    }
    if endpoint.record.rotating_secret {
        rows.push(("rotation", format!("in progress; end it with: surehook endpoint rotate-secret {name} --finish")));
    }
    if let Some(ends_at) = endpoint.record.rotation_ends_at {
        rows.push(("rotation ends", format!("{ends_at:.0}")));
    }
    for updates in &detail.excused_updates {
        rows.push(("not built", format!("{}: {}", updates.repository, updates.description)));
    }
    if !detail.excused_updates.is_empty() {
        rows.push(("to forget these", format!("surehook build forget --endpoint {name}")));
    }
    rows.extend(windows.iter().map(|worker| ("worker", describe_worker(worker, now))));
    for alert in &backlog.alerts {
        rows.push(("alert", format!("{}, opened {}", alert.kind, when(alert.opened_at, now))));
        rows.extend(alert.what_to_do.iter().map(|step| ("next step", step.clone())));
    }
    rows
}

fn describe_worker(worker: &ConcurrencyView, now: Timestamp) -> String {
    let ConcurrencyView { node, in_flight, in_flight_limit, silences_in_a_row: failures, .. } = worker;
    match worker.opened_at {
        None => format!("{node}: {in_flight} of {in_flight_limit} requests in flight"),
        Some(opened_at) => format!(
            "{node}: circuit opened {}, {failures} consecutive failures; next probe {}",
            when(opened_at, now),
            when_or(worker.next_probe_at, now, "now")
        ),
    }
}

fn request_rows(endpoint: &EndpointView) -> Rows {
    let EndpointView { record, template, .. } = endpoint;
    let text = |value: &Option<String>| cell(value.as_deref().unwrap_or_default(), 500);
    let mut rows = vec![
        ("receives", endpoint.scope()),
        ("url", record.url.clone()),
        ("format", record.format.clone()),
        ("url template", text(&template.path)),
        ("body template", text(&template.body)),
        ("content type", text(&template.content_type)),
        ("refs", if endpoint.branches_and_tags_only { "branches and tags" } else { "" }.into()),
        ("filter", cell(&endpoint.filter_options.join(" "), 500)),
        ("event types", record.event_types.as_ref().map_or("all".into(), |types| types.join(", "))),
    ];
    rows.extend(record.headers.iter().map(|(name, value)| ("header", format!("{name}: {value}"))));
    rows
}
