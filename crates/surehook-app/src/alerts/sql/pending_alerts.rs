//! Reads the alerts that wait for a chat or a pager, and skips those that are no longer needed.

use surehook_outbox::model::end_reason::EndReason;
use surehook_outbox::store::lanes::unsent;
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, read_row, statement};
use uuid::Uuid;

/// A pending delivery of an alert, or of a further message about one.
#[derive(Clone, Debug, Default)]
pub struct PendingAlert {
    /// Its lane.
    pub lane_id: i64,
    /// The lane's epoch, which any claim of the lane changes.
    pub epoch: i64,
    /// Its position in the lane.
    pub seq: i64,
    /// The endpoint's format.
    pub format: String,
    /// The event's payload.
    pub payload: Vec<u8>,
    /// It is the head of its lane, its latest attempt has failed, and the endpoint is active.
    pub is_failing: bool,
    /// The receiver may have it already.
    pub may_have_arrived: bool,
}

/// The first pending alerts in each lane of an endpoint, by lane and position. Empty unless the endpoint has the format
/// of Slack or PagerDuty. Omits the lanes that a worker holds.
pub async fn list(transaction: &Transaction<'_>, endpoint_id: Uuid) -> Result<Vec<PendingAlert>, DatabaseError> {
    statement!(LIST_PENDING_ALERTS = include_str!("pending_alerts_list.sql"));
    let read = |row: &tokio_postgres::Row| {
        Ok(read_row!(row => PendingAlert { lane_id, epoch, seq, format, payload, is_failing, may_have_arrived }))
    };
    transaction.fetch_all(&LIST_PENDING_ALERTS, &[&endpoint_id]).await?.iter().map(read).collect()
}

/// Records alerts of one lane as skipped, at any ascending positions. The others keep their order and their attempts.
///
/// Returns false and changes nothing if the lane is locked, or has been claimed since [`list`].
pub async fn skip(transaction: &Transaction<'_>, alerts: &[&PendingAlert]) -> Result<bool, DatabaseError> {
    let Some(PendingAlert { lane_id, epoch, .. }) = alerts.first() else { return Ok(false) };
    let positions = Vec::from_iter(alerts.iter().map(|alert| alert.seq));
    unsent::skip(transaction, *lane_id, *epoch, &positions, EndReason::StaleAlert).await
}
