//! Checks that the webhooks which endpoints take from forges arrive, or can be recovered.

use surehook_capture::routing::configure::relayed_events;
use surehook_core::model::alerts::problem::{Cause, Kind, Member, Problem};
use surehook_core::model::forges::schedule::Work;
use surehook_core::model::message::Message;
use surehook_forge::Profile;
use surehook_outbox::Database;
use surehook_outbox::internal::admission;
use surehook_outbox::internal::endpoints;
use surehook_store::forges::comparisons;
use surehook_store::forges::pull_requests::{self, UnsentPull};
use surehook_store::forges::relay::{self, RelayHealth};

use super::Finding;
use super::overdue::allow_catching_up;
use super::parts::{about, combine};
use crate::AppError;
use crate::wording::{count, span_words};

const NAMED_MAX: usize = 5;

pub(super) async fn check(database: &Database) -> Result<Vec<Finding>, AppError> {
    let connections = relay::health(&database.session().await?).await?;
    if connections.is_empty() {
        return Ok(Vec::new());
    }
    let mut kinds = Vec::new();
    // Polls recover pushes, and comparisons recover pull requests.
    let mut kinds_with_other_events = Vec::new();
    for batch in endpoints::all_batches(database, false).await? {
        let endpoints = admission::transient(batch.read(database, endpoints::EndpointColumns::Subscription)).await?;
        for (forge, events) in endpoints.iter().filter_map(relayed_events) {
            kinds.push(forge.as_str());
            if events != [Profile::of(forge).hooks.pull_request_event] {
                kinds_with_other_events.push(forge.as_str());
            }
        }
    }
    let failures = comparisons::failures(&database.session().await?).await?;
    let unsent = pull_requests::unsent(&database.session().await?).await?;
    let mut findings = Vec::new();
    // Without such an endpoint, a missed webhook only delays a poll.
    for connection in connections.iter().filter(|connection| kinds.contains(&connection.kind.as_str())) {
        let failure = failures.get(&connection.connection_id);
        let mut found = Vec::from_iter(failure.map(|error| comparison_failure(connection, error)));
        found.extend(unsent_pull_requests(connection, &unsent));
        let has_recovery = connection.kind.parse().is_ok_and(|kind| Profile::of(kind).redelivers_hooks);
        if let Some(problem) = overdue_work(connection, has_recovery) {
            found.push(allow_catching_up(&database.session().await?, problem).await?);
        }
        if has_recovery {
            found.extend(problems(connection));
        } else if connection.has_received_hooks && kinds_with_other_events.contains(&connection.kind.as_str()) {
            found.extend(outage(connection));
        }
        let (lost, failing): (Vec<_>, Vec<_>) = found.into_iter().partition(|problem| problem.kind == Kind::HooksLost);
        findings.extend([failing, lost].into_iter().filter_map(combine).map(Finding::problem));
        if !connection.has_received_hooks {
            let name = &connection.name;
            let found = format!(
                "forge {name} has sent no webhook yet, so pull requests are late, and other events are not relayed"
            );
            findings.push(Finding::warn(
                "relay",
                found,
                format!("Add its hook URL to the forge: surehook forge show {name}"),
            ));
        }
    }
    Ok(findings)
}

fn comparison_failure(connection: &RelayHealth, error: &Message) -> Problem {
    let RelayHealth { connection_id, name, .. } = connection;
    let details = format!("forge {name}: pull requests cannot be compared, so missed ones are not found: {error}");
    about(Problem::new(Kind::RecoveryFailing, connection_id, name, details).with_cause(error.cause()), "pull_requests")
}

fn overdue_work(connection: &RelayHealth, has_recovery: bool) -> Option<Problem> {
    let RelayHealth { connection_id, name, comparison_late_s, recovery_late_s, .. } = connection;
    let (work, late_s) = if Work::Comparison.is_overdue(*comparison_late_s) {
        ("the comparison of pull requests", comparison_late_s)
    } else if has_recovery && Work::Recovery.is_overdue(*recovery_late_s) {
        ("the recovery of webhooks", recovery_late_s)
    } else {
        return None;
    };
    let details = format!("forge {name}: {work} is overdue by {}", span_words(late_s.unsigned_abs()));
    Some(about(
        Problem::new(Kind::RecoveryFailing, connection_id, name, details).with_cause(Cause::Overdue),
        "schedule",
    ))
}

fn unsent_pull_requests(connection: &RelayHealth, all: &[UnsentPull]) -> Option<Problem> {
    let RelayHealth { connection_id, name, .. } = connection;
    let unsent = Vec::from_iter(all.iter().filter(|pull| pull.connection_id == *connection_id));
    let describe = |pull: &&UnsentPull| format!("{}#{} ({})", pull.repository, pull.number, pull.error);
    let mut parts = Vec::from_iter(unsent.iter().take(NAMED_MAX).map(describe));
    parts.extend((unsent.len() > NAMED_MAX).then(|| format!("and {} more", unsent.len() - NAMED_MAX)));
    let details = format!("forge {name}: a missed webhook cannot be reconstructed for {}", parts.join("; "));
    let member = |pull: &&UnsentPull| {
        let label = format!("{}#{}", pull.repository, pull.number);
        let details = format!("forge {name}: a missed webhook cannot be reconstructed for {}", describe(pull));
        Member { details: Some(details), ..Member::new(&label, &label) }
    };
    let problem = Problem::new(Kind::HooksLost, connection_id, name, details).with_members(unsent.iter().map(member));
    (!unsent.is_empty()).then_some(problem)
}

/// Each outage is a member of its own, so that a second one within the day pages too.
fn outage(connection: &RelayHealth) -> Option<Problem> {
    let RelayHealth { connection_id, name, gap_since, gap_found_at, .. } = connection;
    let (since, until) = gap_since.zip(*gap_found_at)?;
    let details = format!(
        "forge {name}: comments, releases and other events that it sent between {since:.0} and {until:.0} may be lost, \
         because no server was available or the database was restored; pushes and the heads of pull requests are not"
    );
    Some(about(Problem::new(Kind::HooksLost, connection_id, name, details), &until.as_second().to_string()))
}

fn problems(connection: &RelayHealth) -> impl Iterator<Item = Problem> {
    let RelayHealth { connection_id, name, error, overdue, lost, gap_since, .. } = connection;
    let webhooks = |number: i64| count(number, "webhook", "webhooks");
    let failing = error.as_ref().map(|error| format!("missed webhooks cannot be recovered: {error}")).or_else(|| {
        (*overdue > 0).then(|| format!("{} did not arrive after three requests for a redelivery", webhooks(*overdue)))
    });
    let gap = gap_since.map(|since| {
        format!(
            "deliveries were not listed for more than three days after {since:.0}, and GitHub has discarded the oldest"
        )
    });
    let lost = (*lost > 0).then(|| format!("{} did not arrive within GitHub's three days", webhooks(*lost)));
    let problem = |kind, details: String| Problem::new(kind, connection_id, name, format!("forge {name}: {details}"));
    let failing = failing.map(|details| problem(Kind::RecoveryFailing, details));
    let gap = gap.map(|details| about(problem(Kind::HooksLost, details), "gap"));
    [failing, gap, lost.map(|details| problem(Kind::HooksLost, details))].into_iter().flatten()
}
