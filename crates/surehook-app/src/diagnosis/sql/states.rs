//! Reads the state of a delivery together with that of its lane and endpoint.

use jiff::Timestamp;
use surehook_outbox::model::endpoint::EndpointState;
use surehook_outbox::model::wait_reason::WaitReason;
use surehook_outbox::store::operate::blocker::IS_LOCKED;
use surehook_outbox::store::operate::deliveries::{Attempt, COLUMNS, Delivery, VIEW_COLUMNS, attempts, from_row};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

/// The state of a lane.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[serde(tag = "lane", rename_all = "snake_case")]
pub enum LaneStatus {
    /// It has no work.
    Idle,
    /// A worker holds it.
    Leased {
        /// The worker's id.
        owner: Uuid,
        /// The worker's host, if it is still registered.
        node: Option<String>,
        /// When the lease expires.
        until: Timestamp,
    },
    /// The worker did not release it in time. The next claim takes it over.
    LeaseExpired {
        /// The worker's id.
        owner: Uuid,
        /// When this state began.
        since: Timestamp,
    },
    /// Any worker may take it now.
    Due {
        /// When this state began.
        since: Timestamp,
    },
    /// Its head is waiting for a retry.
    BackingOff {
        /// When the retry is due.
        until: Timestamp,
    },
    /// A dead letter at its head blocks it until an operator acts.
    Blocked,
    /// The database was restored, and its repository has not been captured since.
    Parked,
}

/// The facts that explain a delivery's status.
#[derive(Clone, Debug, serde::Serialize)]
pub struct Explanation {
    /// The delivery.
    pub delivery: Delivery,
    /// Whether its endpoint is active, paused or removed.
    pub endpoint_state: EndpointState,
    /// Why it is paused.
    pub endpoint_state_reason: Option<String>,
    /// The state of its lane.
    #[serde(flatten)]
    pub lane: LaneStatus,
    /// The number of deliveries ahead of it in the lane.
    pub ahead: i64,
    /// The delivery at the head of its lane, if that is another one.
    pub head_delivery_id: Option<Uuid>,
    /// Requests made so far for the head.
    pub head_attempts: i32,
    /// Rejected attempts of the head.
    pub head_strikes: i32,
    /// The number of rejected attempts after which a delivery is dead-lettered.
    pub max_attempts: i32,
    /// The head's last error.
    pub head_last_error: Option<String>,
    /// Why a worker last postponed the head without a request, unless a request has followed.
    pub head_wait_reason: Option<WaitReason>,
    /// The attempts at this delivery, oldest first.
    pub attempts: Vec<Attempt>,
    /// The database time of this snapshot.
    pub as_of: Timestamp,
}

/// An explanation without its attempts.
#[derive(Clone, Debug)]
pub struct Summary {
    /// The state of the delivery, its lane and its endpoint.
    pub facts: Explanation,
    /// The endpoint's format.
    pub format: String,
    /// The id of the open transaction that has locked the lane.
    pub locker: Option<String>,
}

/// Explains a delivery. Returns `None` if the id is unknown or expired.
pub async fn explain(database: &Database, delivery_id: Uuid) -> Result<Option<Explanation>, DatabaseError> {
    let Some(Summary { facts, .. }) = summaries(database, &[delivery_id]).await?.pop() else { return Ok(None) };
    Ok(Some(Explanation { attempts: attempts(database, delivery_id).await?, ..facts }))
}

/// Reads any number of deliveries with one query. Unknown and expired ids are left out.
pub async fn summaries(database: &Database, delivery_ids: &[Uuid]) -> Result<Vec<Summary>, DatabaseError> {
    statement!(READ_SUMMARIES = include_str!("states_summaries.sql"), COLUMNS, IS_LOCKED, VIEW_COLUMNS);
    let summary = |row: &Row| Ok(read_row!(row => Summary { format, locker; facts: explanation(row)? }));
    fetch_planned(Plan::Indexed, database, &READ_SUMMARIES, &[&delivery_ids]).await?.iter().map(summary).collect()
}

fn explanation(row: &Row) -> Result<Explanation, DatabaseError> {
    let delivery = from_row(row)?;
    let as_of: Timestamp = row.try_get("as_of")?;
    let leased: Option<(Uuid, Timestamp)> = row.try_get::<_, Option<Uuid>>("owner")?.zip(row.try_get("leased_until")?);
    let ready_at: Option<Timestamp> = row.try_get("ready_at")?;
    let lane = match (leased, ready_at) {
        _ if row.try_get("idle")? => LaneStatus::Idle,
        (Some((owner, until)), _) if until > as_of => LaneStatus::Leased { owner, node: row.try_get("node")?, until },
        (Some((owner, since)), _) => LaneStatus::LeaseExpired { owner, since },
        (None, Some(until)) if until > as_of => LaneStatus::BackingOff { until },
        (None, Some(since)) => LaneStatus::Due { since },
        (None, None) if row.try_get("is_parked")? => LaneStatus::Parked,
        (None, None) => LaneStatus::Blocked,
    };
    let head: Option<Uuid> = row.try_get("head_delivery_id")?;
    let head_delivery_id = head.filter(|head| *head != delivery.delivery_id);
    Ok(read_row!(row => Explanation {
        endpoint_state, endpoint_state_reason, ahead, head_attempts, head_strikes, max_attempts, head_last_error,
        head_wait_reason;
        delivery, lane, head_delivery_id, as_of, attempts: Vec::new(),
    }))
}
