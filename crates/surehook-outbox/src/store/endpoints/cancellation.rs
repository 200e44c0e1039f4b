//! Cancels the pending deliveries of removed endpoints.

use surehook_runtime::{DatabaseError, RunStatement as _, Session, statement};
use uuid::Uuid;

/// The result of [`cancel_removed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cancelled {
    /// The number of cancelled deliveries.
    pub deliveries: i64,
    /// False if some lanes were skipped because they were locked.
    pub all: bool,
}

/// Cancels the pending deliveries of all removed endpoints, or `of` one. Skips locked lanes. May be repeated.
pub(crate) async fn cancel_removed(session: &Session, of: Option<Uuid>) -> Result<Cancelled, DatabaseError> {
    statement!(CANCEL_DELIVERIES = include_str!("sql/cancellation.sql"));
    let deliveries: i64 = session.fetch_one(&CANCEL_DELIVERIES, &[&of]).await?.get(0);
    // Cancelled replays become dead letters again.
    statement!(
        CANCEL_REPLAYS = "
        UPDATE outbox_dlq AS q SET state = 'dead', updated_at = now() FROM endpoints AS e
         WHERE e.endpoint_id = q.endpoint_id AND e.state = 'removed' AND q.state = 'replaying'"
    );
    session.run(&CANCEL_REPLAYS, &[]).await?;
    statement!(
        HAS_UNCANCELLED_LANES = "
        SELECT EXISTS (SELECT FROM endpoints AS e JOIN outbox_lanes AS l ON l.endpoint_id = e.endpoint_id
                        WHERE e.state = 'removed' AND l.ready_at IS NOT NULL
                          AND ($1::uuid IS NULL OR e.endpoint_id = $1))"
    );
    Ok(Cancelled { deliveries, all: !session.fetch_one(&HAS_UNCANCELLED_LANES, &[&of]).await?.get::<_, bool>(0) })
}
