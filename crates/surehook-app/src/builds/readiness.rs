//! Decides whether the build of one update lets an endpoint with `--send if-passed` have it.

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::{Update, judge_for_deployment};
use surehook_core::model::deployments::{CandidateBuild, HistoryState, Readiness};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::endpoints::build_policies;
use uuid::Uuid;

use super::due::DueReader;
use super::read_labeled;
use super::sql::{expected, precedents, records};

/// Only the update's own commit counts. If the ref's earlier builds are unread, it also asks for their survey.
pub(crate) async fn survey_and_judge(
    database: &Database,
    endpoint_id: Uuid,
    update: &Update,
    now: Timestamp,
) -> Result<Readiness, DatabaseError> {
    let policy = &build_policies::load(&database.session().await?, endpoint_id).await?;
    let event_id = update.target.event_id;
    let build = expected::find(database, endpoint_id, event_id).await?;
    let within = SignedDuration::from_secs(policy.within_s().into());
    let ending = expected::endings(database, &[event_id]).await?.remove(&(event_id, endpoint_id));

    // Read before what is due, so that a survey which ends in between cannot hide a stage.
    let record = records::find(&database.session().await?, endpoint_id, update.target.repository_id).await?;
    let history = match &build {
        _ if record.for_glob(policy.context()).is_seeded(&update.class) => HistoryState::Read,
        None => HistoryState::Unread,
        Some(build) => {
            // A new glob discards the record, also after this build's survey.
            precedents::repeat_survey(database, build).await?;
            let waited = now.duration_since(build.expectation.counted_from.max(policy.updated_at));
            if waited > within { HistoryState::Overdue } else { HistoryState::Unread }
        }
    };

    let labeled = read_labeled(database, &[&update.target], policy).await?;
    let update = labeled.facts.update(&update.target);
    let due = DueReader::new(database, &[event_id]).await?.read(&labeled, &update).await?;
    let judgment = judge_for_deployment(&labeled, &update, &due, now);
    let expectation = build.as_ref().map(|build| build.expectation.state);
    let starts_by = build.and_then(|build| build.expectation.counted_from.checked_add(within).ok());
    let starts_by = starts_by.filter(|&deadline| deadline > now);
    Ok(CandidateBuild { judgment, expectation, starts_by, ending, skip: update.skip, history }.readiness())
}
