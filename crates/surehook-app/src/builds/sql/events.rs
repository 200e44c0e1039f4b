//! Reads pushes and the changes of pull requests from their stored events.

use std::collections::BTreeSet;

use jiff::Timestamp;
use surehook_core::model::builds::{BuildTarget, Update};
use surehook_core::model::pushes::payload::{EVENT_TYPE, PushEvent};
use surehook_outbox::store::operate::bodies::inspect_payloads;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, Statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::pull_request_changes;

/// Whether a row of `surehook_push_events` is a push to the ref `$3` of the repository `$1`, from the time `$2` on.
/// It is a range of the index `outbox_events_by_repository_ref`.
pub(crate) const IS_PUSH_TO_REF: &str = "event_type = 'RepositoryPushed' AND created_at >= $2
    AND repository_ref = $1::uuid::text || ' ' || left(convert_from($3::bytea, getdatabaseencoding()), 500)";
/// Several refs, each from a time on: the arrays `$1` to `$3` of [`fetch_for_refs`].
pub(crate) const ASKED: &str =
    "unnest($1::uuid[], $2::timestamptz[], $3::bytea[]) WITH ORDINALITY AS asked (repository_id, since, ref, nth)";
/// Like [`IS_PUSH_TO_REF`], for a row of [`ASKED`].
pub(crate) const IS_PUSH_TO_ASKED_REF: &str = "event_type = 'RepositoryPushed' AND created_at >= asked.since
    AND repository_ref = asked.repository_id::text || ' ' || left(convert_from(asked.ref, getdatabaseencoding()), 500)";

/// Runs a query over [`ASKED`] for the refs of these pushes. Returns each row with the index of its push.
pub(super) async fn fetch_for_refs(
    database: &Database,
    statement: &Statement,
    pushes: &[&BuildTarget],
    further: Params<'_>,
) -> Result<Vec<(usize, Row)>, DatabaseError> {
    if pushes.is_empty() {
        return Ok(Vec::new());
    }
    let repository_ids = Vec::from_iter(pushes.iter().map(|push| push.repository_id));
    let times = Vec::from_iter(pushes.iter().map(|push| push.pushed_at));
    let names = Vec::from_iter(pushes.iter().map(|push| push.ref_name.as_bytes()));
    let asked: Params<'_> = &[&repository_ids, &times, &names];
    let rows = fetch_planned(Plan::Indexed, database, statement, &[asked, further].concat()).await?;
    let index = |row: &Row| row.try_get::<_, i64>("nth").map(|nth| usize::try_from(nth - 1).unwrap_or_default());
    rows.into_iter().map(|row| Ok((index(&row)?, row))).collect()
}

/// The pushes and pull requests among these events that can be built.
pub(crate) async fn updates(database: &Database, event_ids: &[Uuid]) -> Result<Vec<Update>, DatabaseError> {
    let mut updates = Vec::new();
    let mut others = BTreeSet::from_iter(event_ids.iter().copied());
    inspect_pushes(database, event_ids, |event_id, pushed_at, push| {
        others.remove(&event_id);
        updates.extend(Update::of_push(event_id, pushed_at, push));
    })
    .await?;
    if !others.is_empty() {
        updates.extend(pull_request_changes::updates(database, &Vec::from_iter(others)).await?);
    }
    Ok(updates)
}

/// Passes the pushes among these events to `inspect`, each with its id and its time.
pub(crate) async fn inspect_pushes(
    database: &Database,
    event_ids: &[Uuid],
    mut inspect: impl FnMut(Uuid, Timestamp, PushEvent),
) -> Result<(), DatabaseError> {
    inspect_payloads(database, event_ids, |event_id, event| {
        // An application can publish anything under this type.
        if event.event_type == EVENT_TYPE
            && let Ok(push) = serde_json::from_slice(event.payload)
        {
            inspect(event_id, event.created_at, push);
        }
    })
    .await
}
