//! Reads what became of the checks of several pushes to one ref, for the gate of an endpoint with `--send if-passed`.

use jiff::Timestamp;
use surehook_core::model::builds::{BuildPolicy, CheckResult, Due, ExpectationState, Update};
use surehook_core::model::proof::PushReading;
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::due::DueReader;
use super::label;
use super::sql::{events, expected, facts, status_reads};

/// Leaves out the deletions, and the events that have expired. The build of the event `passed` is known to lack nothing.
pub(crate) async fn read_pushes(
    database: &Database,
    policy: &BuildPolicy,
    event_ids: &[Uuid],
    passed: Option<Uuid>,
) -> Result<Vec<PushReading>, DatabaseError> {
    let updates = events::updates(database, event_ids).await?;
    let targets = Vec::from_iter(updates.iter().map(|update| &update.target));
    let Some(repository_id) = targets.first().map(|push| push.repository_id) else { return Ok(Vec::new()) };

    // The times of the reads come before the statuses, so that a read which ends in between cannot hide one.
    let mut builds = expected::of_events(database, event_ids).await?;
    builds.retain(|build| build.endpoint_id == policy.endpoint_id);
    let combined = updates.iter().flat_map(Update::combined_heads);
    let commits: Vec<&str> = targets.iter().map(|push| &push.commit_sha).chain(combined).map(String::as_str).collect();
    let extra_reads = status_reads::last_stored(database, repository_id, &commits).await?;
    let last_expected = builds.iter().map(|build| build.push.sequence).max();

    let labeled = label(database, facts::read_own(database, &targets).await?, policy.clone()).await?;
    let endings = expected::endings(database, event_ids).await?;
    let mut due_reader = DueReader::new(database, event_ids).await?;

    let mut readings = Vec::new();
    for push in targets {
        let update = labeled.facts.update(push);
        let due =
            if passed == Some(push.event_id) { Due::default() } else { due_reader.read(&labeled, &update).await? };
        let results = labeled.results_of(&update, due, endings.get(&(push.event_id, policy.endpoint_id)).copied());

        let build = builds.iter().find(|build| build.push.event_id == push.event_id);
        let state = build.map(|build| build.expectation.state);
        // Builds are expected in the order of their pushes, so one that was left out is filtered, and is never read.
        let is_read = state.map_or(Some(push.sequence) > last_expected, |state| state != ExpectationState::Dismissed);
        let known_until = extra_reads.get(&push.commit_sha).filter(|_| is_read).map(|&extra_read_at| {
            extra_read_at.max(build.and_then(|build| build.forge_read_at)).unwrap_or(Timestamp::UNIX_EPOCH)
        });

        let is_missing = state == Some(ExpectationState::Missing);
        let is_unread = |commit: &&String| extra_reads.get(*commit).is_some_and(Option::is_none);
        let unread_heads = update.combined_heads().iter().filter(is_unread).cloned().collect();
        readings.push(PushReading { push: push.clone(), results, known_until, unread_heads, is_missing });
    }
    Ok(readings)
}

/// The repository's latest results for updates like this one, on any commit.
pub(crate) async fn read_history(
    database: &Database,
    policy: &BuildPolicy,
    update: &Update,
) -> Result<Vec<CheckResult>, DatabaseError> {
    let repository_id = update.target.repository_id;
    let reports = facts::latest_statuses(database, repository_id).await?;
    let mut commits: Vec<&str> = reports.iter().map(|report| report.status.sha.as_str()).collect();
    commits.sort_unstable();
    commits.dedup();
    let sightings = facts::sightings(database, repository_id, &commits).await?;
    let deployed = facts::deployed_commits(database, repository_id, &commits).await?;
    Ok(CheckResult::of_history(update, policy, &reports, &deployed, &sightings))
}
