//! The `build_precedents` table, and the schedule of the surveys that fill it.

use std::collections::BTreeSet;

use jiff::Timestamp;
use surehook_core::model::builds::precedent::Precedents;
use surehook_core::model::builds::{Update, UpdateClass};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, read_row, statement};
use surehook_store::forges::remotes::poll_periods;
use tokio_postgres::Row;
use uuid::Uuid;

use super::expected::{ExpectedBuild, IS_CHECKED_HERE};
use super::{events, facts};

const DUE_MAX: u32 = 100;
/// The most precedents of one repository, and of one class in it. Whoever can report statuses chooses the contexts.
const PRECEDENTS_MAX: u32 = 2_000;
const CONTEXTS_PER_CLASS_MAX: u32 = 200;
/// The most pushes and pull requests that are considered as the causes of the surveyed builds.
const CAUSES_MAX: usize = 1_000;
/// Whether the remote `m` was polled after the last status of the build `b`. Until then, that status may belong to a
/// push that surehook has not seen.
const IS_POLLED_SINCE: &str = "coalesce(b.progressed_at <= m.last_success_at, true)";

/// The builds of one repository and endpoint that are new, or have reported, since their last survey.
pub(crate) struct DueSurvey {
    pub(crate) repository_id: Uuid,
    pub(crate) endpoint_id: Uuid,
    pub(crate) event_ids: Vec<Uuid>,
    /// Every push up to this time is known.
    pub(crate) captured_until: Timestamp,
    pub(crate) as_of: Timestamp,
}

/// How far a survey has come.
pub(crate) enum SurveyOutcome {
    /// Something could not be read, so it is repeated after a minute.
    Unread,
    /// The builds of these events are recorded after their deadline, or after a minute if that has passed.
    Read { unrecorded: Vec<Uuid> },
}

pub(crate) async fn of_repository(database: &Database, repository_id: Uuid) -> Result<Precedents, DatabaseError> {
    statement!(LIST_PRECEDENTS = "SELECT kind, family, context FROM build_precedents WHERE repository_id = $1");
    let mut precedents = Precedents::default();
    for row in database.session().await?.fetch_all(&LIST_PRECEDENTS, &[&repository_id]).await? {
        if let Some(class) = UpdateClass::from_stored(row.try_get("kind")?, row.try_get("family")?) {
            precedents.0.insert((class, row.try_get("context")?));
        }
    }
    Ok(precedents)
}

/// Idempotent.
pub(crate) async fn insert(
    database: &Database,
    repository_id: Uuid,
    class: &UpdateClass,
    context: &str,
) -> Result<(), DatabaseError> {
    statement!(
        INSERT_PRECEDENT = "
        INSERT INTO build_precedents (repository_id, kind, family, context)
        SELECT $1::uuid, $2::text, $3::text, $4::text FROM build_precedents WHERE repository_id = $1
        HAVING count(*) < {PRECEDENTS_MAX}
           AND count(*) FILTER (WHERE kind = $2 AND family = $3) < {CONTEXTS_PER_CLASS_MAX}
            ON CONFLICT DO NOTHING",
        PRECEDENTS_MAX,
        CONTEXTS_PER_CLASS_MAX
    );
    let (kind, family) = class.to_stored();
    database.session().await?.run(&INSERT_PRECEDENT, &[&repository_id, &kind, &family, &context]).await.map(drop)
}

/// The surveys that are due for these endpoints on this storage's server, oldest first.
pub(crate) async fn due(
    database: &Database,
    storage_id: Uuid,
    endpoint_ids: &[Uuid],
) -> Result<Vec<DueSurvey>, DatabaseError> {
    statement!(LIST_DUE_SURVEYS = include_str!("precedents_due.sql"), IS_POLLED_SINCE, IS_CHECKED_HERE, DUE_MAX);
    let read = |row: &Row| -> Result<DueSurvey, DatabaseError> {
        Ok(read_row!(row => DueSurvey { repository_id, endpoint_id, event_ids, captured_until, as_of }))
    };
    let rows = fetch_planned(Plan::Custom, database, &LIST_DUE_SURVEYS, &[&storage_id, &endpoint_ids]).await?;
    rows.iter().map(read).collect()
}

/// Ends a survey, or schedules what remains of it. `within_s` is the endpoint's deadline. A build that has reported
/// meanwhile stays due.
pub(crate) async fn finish(
    database: &Database,
    survey: &DueSurvey,
    outcome: &SurveyOutcome,
    within_s: i32,
) -> Result<(), DatabaseError> {
    // `IS TRUE` rules out a scan of a whole partial index.
    statement!(
        FINISH_SURVEY = "
        UPDATE expected_builds
           SET awaits_recording = $5, survey_due_at = CASE
               WHEN event_id <> ALL ($4) THEN NULL
               WHEN $5 AND counted_from + $6::integer * interval '1 second' > $3
                    THEN counted_from + $6::integer * interval '1 second'
               ELSE now() + interval '1 minute' END
         WHERE event_id = ANY ($1) AND endpoint_id = $2 AND (survey_due_at <= $3) IS TRUE"
    );
    let DueSurvey { event_ids, endpoint_id, as_of, .. } = survey;
    let (postponed, awaits_recording) = match outcome {
        SurveyOutcome::Unread => (event_ids, false),
        SurveyOutcome::Read { unrecorded } => (unrecorded, true),
    };

    let params: Params<'_> = &[event_ids, endpoint_id, as_of, postponed, &awaits_recording, &within_s];
    database.session().await?.run(&FINISH_SURVEY, params).await.map(drop)
}

/// Whether a survey of the build's repository may still find its precedent.
pub(crate) async fn is_survey_pending(database: &Database, build: &ExpectedBuild) -> Result<bool, DatabaseError> {
    statement!(
        CHECK_PENDING_SURVEY = "
        SELECT EXISTS (SELECT FROM expected_builds AS b LEFT JOIN remotes AS m USING (repository_id)
                        WHERE repository_id = $1 AND b.endpoint_id = $2 AND b.survey_due_at IS NOT NULL
                          AND NOT (b.awaits_recording AND b.survey_due_at > now()) AND {IS_POLLED_SINCE})",
        IS_POLLED_SINCE
    );
    let session = database.session().await?;
    session.fetch_value(&CHECK_PENDING_SURVEY, &[&build.push.repository_id, &build.endpoint_id]).await
}

/// The pushes and pull requests that name these commits.
pub(crate) async fn updates_naming(
    database: &Database,
    repository_id: Uuid,
    commits: &[&str],
) -> Result<Vec<Update>, DatabaseError> {
    let sightings = facts::sightings(database, repository_id, commits).await?;
    let event_ids = BTreeSet::from_iter(sightings.values().flatten().map(|sighting| sighting.event_id));
    let mut updates = events::updates(database, &Vec::from_iter(event_ids.into_iter().take(CAUSES_MAX))).await?;
    poll_periods::set_earliest_times(database, repository_id, &mut updates).await?;
    Ok(updates)
}

/// Makes another survey of a build due, unless one is. Idempotent.
pub(crate) async fn repeat_survey(database: &Database, build: &ExpectedBuild) -> Result<(), DatabaseError> {
    statement!(
        REPEAT_SURVEY = "
        UPDATE expected_builds SET survey_due_at = now(), awaits_recording = false
         WHERE event_id = $1 AND endpoint_id = $2 AND survey_due_at IS NULL"
    );
    database.session().await?.run(&REPEAT_SURVEY, &[&build.push.event_id, &build.endpoint_id]).await.map(drop)
}
