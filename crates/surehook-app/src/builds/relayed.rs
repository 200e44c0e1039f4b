//! Records what a relayed event means for builds.

use serde_json::Value;
use surehook_core::model::forges::ForgeKind;
use surehook_forge::hooks::{build_change, built_commit};
use surehook_outbox::store::publishing::enqueue::NewEvent;
use surehook_runtime::{DatabaseError, Sql};

use super::sql::{pull_request_changes, status_reads};

/// Stores the change of a pull request, or requests a read of the commit whose build an event reports on. Call it in the
/// transaction that stores the event. It ignores the events of a repository that has no mirror yet.
///
/// `outline` is that of the event's payload.
pub(crate) async fn note_relayed(
    client: &impl Sql,
    event: &NewEvent<'_>,
    outline: &Value,
) -> Result<(), DatabaseError> {
    let ["surehook", "relay", kind, name, ..] = Vec::from_iter(event.event_type.split('.'))[..] else { return Ok(()) };
    let Ok(kind) = kind.parse::<ForgeKind>() else { return Ok(()) };
    let Some((event_id, repository_id)) = event.event_id.zip(event.aggregate_id.parse().ok()) else { return Ok(()) };
    if let Some(change) = build_change(kind, name, outline) {
        pull_request_changes::insert(client, event_id, repository_id, &change).await?;
    } else if let Some(sha) = built_commit(kind, name, outline) {
        status_reads::request(client, repository_id, &sha).await?;
    }
    Ok(())
}
