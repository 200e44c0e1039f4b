//! Dismisses dead letters that no longer need to be delivered.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, statement};
use uuid::Uuid;

use super::dead_letters::{DeadLetterFilter, DeadLetterSelection, DeadLetterState, MATCHES_FILTER, find_dead_letter};

/// The outcome of [`dismiss`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dismissed {
    /// The dead letter was dismissed.
    Done,
    /// Refused: it blocks its lane, so later deliveries would wait forever.
    StopsItsLane,
    /// Refused: it is not in the state `dead`.
    Settled(DeadLetterState),
    /// There is no such dead letter.
    Unknown,
}

/// Whether the dead letter `q` blocks its lane.
pub(super) const BLOCKS_LANE: &str = "
    EXISTS (SELECT FROM outbox_lanes AS l
             WHERE l.lane_id = q.lane_id AND l.ready_at = 'infinity' AND l.done_seq + 1 = q.seq)";

/// Whether there is a dead letter with this id that blocks its lane.
pub async fn blocks_lane(database: &Database, delivery_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(IS_BLOCKING = "SELECT FROM outbox_dlq AS q WHERE delivery_id = $1 AND {BLOCKS_LANE}", BLOCKS_LANE);
    Ok(database.session().await?.fetch_optional(&IS_BLOCKING, &[&delivery_id]).await?.is_some())
}

/// Dismisses a dead letter, so that it no longer raises an alert or delays retention. It can still be replayed until
/// retention removes it. Atomic and safe to repeat.
pub async fn dismiss(database: &Database, delivery_id: Uuid) -> Result<Dismissed, DatabaseError> {
    let session = database.session().await?;
    statement!(
        DISMISS_LETTER = "
        UPDATE outbox_dlq AS q SET state = 'dismissed', updated_at = clock_timestamp()
         WHERE delivery_id = $1 AND state = 'dead' AND NOT {BLOCKS_LANE}",
        BLOCKS_LANE
    );
    if session.run(&DISMISS_LETTER, &[&delivery_id]).await? == 1 {
        return Ok(Dismissed::Done);
    }
    Ok(match find_dead_letter(&session, delivery_id).await? {
        None => Dismissed::Unknown,
        Some(letter) if letter.state == DeadLetterState::Dead => Dismissed::StopsItsLane,
        Some(letter) => Dismissed::Settled(letter.state),
    })
}

/// Dismisses all matching dead letters; the filter's `state` and `limit` are ignored. Returns the number dismissed and
/// the number kept because they block their lanes.
pub async fn dismiss_many(database: &Database, filter: &DeadLetterFilter) -> Result<(i64, i64), DatabaseError> {
    dismiss_selected(database, &DeadLetterSelection::new(filter, None)).await
}

/// Like [`dismiss_many`], for a selection.
pub async fn dismiss_selected(
    database: &Database,
    selection: &DeadLetterSelection,
) -> Result<(i64, i64), DatabaseError> {
    statement!(
        DISMISS_SELECTED = "
        WITH chosen AS MATERIALIZED (
            SELECT delivery_id, {BLOCKS_LANE} AS stops FROM outbox_dlq AS q WHERE {MATCHES_FILTER}
             ORDER BY delivery_id FOR UPDATE
        ), dismissed AS (
            UPDATE outbox_dlq AS q SET state = 'dismissed', updated_at = clock_timestamp()
              FROM chosen AS c WHERE q.delivery_id = c.delivery_id AND NOT c.stops RETURNING 1
        )
        SELECT (SELECT count(*) FROM dismissed), (SELECT count(*) FROM chosen WHERE stops)",
        BLOCKS_LANE,
        MATCHES_FILTER
    );
    let row = database.session().await?.fetch_one(&DISMISS_SELECTED, &selection.unresolved().params()).await?;
    Ok((row.try_get(0)?, row.try_get(1)?))
}
