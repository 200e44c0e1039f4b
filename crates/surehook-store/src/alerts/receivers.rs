//! What is known about the receivers of endpoints, for the alerts about them.

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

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
    statement!(READ_STATES = include_str!("sql/receivers_states.sql"));
    let read = |row: &tokio_postgres::Row| {
        Ok(read_row!(row => ReceiverState { endpoint_id, name, host, last_success_at, has_work }))
    };
    client.fetch_all(&READ_STATES, &[&endpoint_ids]).await?.iter().map(read).collect()
}
