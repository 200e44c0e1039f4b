//! The measurements behind per-endpoint metrics.

use super::{DatabaseError, Sql, read_row};

/// The current state of one endpoint.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EndpointGauges {
    /// The endpoint's name.
    pub name: String,
    /// Whether it is paused.
    pub is_paused: bool,
    /// Pending deliveries, without published events that await fan-out.
    pub pending: i64,
    /// The age of the oldest, among the 100 lanes due first and the 100 due last; 0 if there is none.
    pub oldest_pending_age_s: i64,
    /// Dead letters awaiting replay or dismissal.
    pub dead_letters: i64,
    /// The Unix time of the last successful delivery; 0 if there was none.
    pub last_success_s: i64,
}

const GAUGES: &str = "
    SELECT e.name, e.state = 'paused' AS is_paused,
           (SELECT coalesce(sum(l.last_seq - l.done_seq), 0)::bigint FROM outbox_lanes AS l
             WHERE l.endpoint_id = e.endpoint_id AND l.ready_at IS NOT NULL) AS pending,
           (SELECT greatest(extract(epoch FROM clock_timestamp() - outbox_oldest_head(array_agg(lane_id), array_agg(done_seq))), 0)::bigint
              FROM ((SELECT lane_id, done_seq FROM outbox_lanes
                      WHERE endpoint_id = e.endpoint_id AND ready_at IS NOT NULL ORDER BY ready_at LIMIT 100)
                    UNION
                    (SELECT lane_id, done_seq FROM outbox_lanes
                      WHERE endpoint_id = e.endpoint_id AND ready_at IS NOT NULL ORDER BY ready_at DESC LIMIT 100)) AS l
           ) AS oldest_pending_age_s,
           (SELECT count(*) FROM outbox_dlq AS q WHERE q.endpoint_id = e.endpoint_id AND q.state = 'dead') AS dead_letters,
           coalesce(extract(epoch FROM s.last_success_at), 0)::bigint AS last_success_s
      FROM (SELECT endpoint_id, name, state FROM endpoints
             WHERE state <> 'removed' ORDER BY created_at, endpoint_id LIMIT $1) AS e
      LEFT JOIN endpoint_successes AS s USING (endpoint_id)";

/// Measures the `limit` oldest endpoints, so that a new one never displaces another, and counts the rest.
pub async fn read(client: &impl Sql, limit: u16) -> Result<(Vec<EndpointGauges>, i64), DatabaseError> {
    let limit = i64::from(limit);
    let mut endpoints = Vec::new();
    for row in client.query(GAUGES, &[&limit]).await? {
        endpoints.push(read_row!(row => EndpointGauges {
            name, is_paused, pending, oldest_pending_age_s, dead_letters, last_success_s,
        }));
    }
    let omitted = "SELECT greatest(count(*) - $1, 0) FROM endpoints WHERE state <> 'removed'";
    Ok((endpoints, client.query_one(omitted, &[&limit]).await?.try_get(0)?))
}
