//! What is known about the receivers of endpoints, for the alerts about them.

use jiff::Timestamp;
use uuid::Uuid;

use super::{DatabaseError, Sql, read_row};

/// The state of the receiver behind an endpoint.
#[derive(Clone, Debug)]
pub struct ReceiverState {
    /// The endpoint's id.
    pub endpoint_id: Uuid,
    /// The endpoint's name.
    pub name: String,
    /// The host and any port in the URL, in lower case. `None` if the URL is not HTTP or HTTPS.
    pub host: Option<String>,
    /// When it last accepted a delivery.
    pub last_success_at: Option<Timestamp>,
    /// The endpoint is active, and has pending deliveries.
    pub has_work: bool,
}

/// The receivers of these endpoints, and of up to 1,000 others whose circuit is open. Omits endpoints with an owner.
pub async fn states(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<ReceiverState>, DatabaseError> {
    let sql = "
        WITH broken AS (SELECT DISTINCT endpoint_id FROM outbox_windows JOIN endpoints USING (endpoint_id)
                         WHERE opened_at IS NOT NULL AND owner IS NULL LIMIT 1000)
        SELECT e.endpoint_id, e.name, lower(substring(e.url FROM '^https?://(?:[^/@]*@)?([^/?#]+)')) AS host, s.last_success_at,
               e.state = 'active' AND EXISTS (SELECT FROM outbox_lanes AS l
                                               WHERE l.endpoint_id = e.endpoint_id AND l.ready_at IS NOT NULL) AS has_work
          FROM (SELECT unnest($1::uuid[]) AS endpoint_id UNION SELECT endpoint_id FROM broken) AS wanted
          JOIN endpoints AS e USING (endpoint_id)
          LEFT JOIN endpoint_successes AS s USING (endpoint_id)
         WHERE e.owner IS NULL";
    let read = |row: &tokio_postgres::Row| {
        Ok(read_row!(row => ReceiverState { endpoint_id, name, host, last_success_at, has_work }))
    };
    client.query(sql, &[&endpoint_ids]).await?.iter().map(read).collect()
}
