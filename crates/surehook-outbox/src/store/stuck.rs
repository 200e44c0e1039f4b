//! Finds the event of a delivery that fails or waits, so that an alert can name it.

use uuid::Uuid;

use super::{DatabaseError, Sql, read_row};

/// A push names its ref within this many bytes.
pub(super) const PAYLOAD_START_BYTES: i32 = 16 * 1024;

/// Selects one delivery of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stuck {
    /// The dead letter that failed last.
    LatestDeadLetter,
    /// The oldest delivery at the head of a lane, which may be blocked.
    OldestPending,
    /// The oldest of those that have failed at least once.
    OldestFailing,
}

/// The event of such a delivery.
#[derive(Clone, Debug)]
pub struct StuckEvent {
    /// The delivery's endpoint.
    pub endpoint_id: Uuid,
    /// The event's type.
    pub event_type: String,
    /// The name of its aggregate.
    pub aggregate_name: String,
    /// The first bytes of its payload, unless the event has expired.
    pub payload_start: Option<Vec<u8>>,
}

const DEAD: &str = "
    SELECT p.id AS endpoint_id, q.event_type, q.aggregate_name,
           (SELECT substr(payload, 1, $2) FROM outbox_events WHERE event_id = q.event_id LIMIT 1) AS payload_start
      FROM unnest($1::uuid[]) AS p (id)
     CROSS JOIN LATERAL (
               SELECT event_id, event_type, aggregate_name FROM outbox_dlq
                -- An equality would allow a scan of all dead letters by time.
                WHERE endpoint_id BETWEEN p.id AND p.id AND state = 'dead' ORDER BY endpoint_id DESC, failed_at DESC LIMIT 1) AS q";

/// Reads the same sample of lanes as the monitor: the 100 due first, and the 100 due last.
const PENDING: &str = "
    SELECT p.id AS endpoint_id, e.event_type, e.aggregate_name, e.payload_start
      FROM unnest($1::uuid[]) AS p (id)
     CROSS JOIN LATERAL (
               SELECT d.event_id, d.event_created_at
                 FROM ((SELECT lane_id, done_seq, last_error FROM outbox_lanes
                         WHERE endpoint_id = p.id AND ready_at IS NOT NULL ORDER BY ready_at LIMIT 100)
                        UNION
                       (SELECT lane_id, done_seq, last_error FROM outbox_lanes
                         WHERE endpoint_id = p.id AND ready_at IS NOT NULL ORDER BY ready_at DESC LIMIT 100)) AS l
                CROSS JOIN LATERAL (SELECT event_id, event_created_at, created_at FROM outbox_deliveries
                                     WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 LIMIT 1) AS d
                WHERE l.last_error IS NOT NULL OR NOT $3
                ORDER BY d.created_at, l.lane_id LIMIT 1) AS h
     CROSS JOIN LATERAL (
               SELECT event_type, aggregate_name, substr(payload, 1, $2) AS payload_start FROM outbox_events
                WHERE event_id = h.event_id AND created_at = h.event_created_at LIMIT 1) AS e";

/// Returns one event for each of these endpoints that has such a delivery.
pub async fn events(client: &impl Sql, endpoint_ids: &[Uuid], which: Stuck) -> Result<Vec<StuckEvent>, DatabaseError> {
    let rows = match which {
        Stuck::LatestDeadLetter => client.query(DEAD, &[&endpoint_ids, &PAYLOAD_START_BYTES]).await?,
        Stuck::OldestPending => client.query(PENDING, &[&endpoint_ids, &PAYLOAD_START_BYTES, &false]).await?,
        Stuck::OldestFailing => client.query(PENDING, &[&endpoint_ids, &PAYLOAD_START_BYTES, &true]).await?,
    };
    rows.iter()
        .map(|row| Ok(read_row!(row => StuckEvent { endpoint_id, event_type, aggregate_name, payload_start })))
        .collect()
}
