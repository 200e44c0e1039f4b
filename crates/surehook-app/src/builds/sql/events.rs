//! Reads pushes and the changes of pull requests from their stored events.

use std::collections::BTreeSet;

use jiff::Timestamp;
use surehook_core::model::builds::Update;
use surehook_core::model::pushes::payload::{EVENT_TYPE, PushEvent};
use surehook_outbox::store::operate::bodies::inspect_payloads;
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::pull_request_changes;

/// Whether a row of `surehook_push_events` is a push to the ref `$3` of the repository `$1`, from the time `$2` on.
/// It is a range of the index `outbox_events_by_repository_ref`.
pub(crate) const IS_PUSH_TO_REF: &str = "event_type = 'RepositoryPushed' AND created_at >= $2
    AND repository_ref = $1::uuid::text || ' ' || left(convert_from($3::bytea, getdatabaseencoding()), 500)";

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
