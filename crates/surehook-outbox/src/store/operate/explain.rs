//! Reads the state of a delivery together with that of its lane and endpoint.

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use super::blocker::IS_LOCKED;
use super::deliveries::{Attempt, COLUMNS, Delivery, attempts, from_row};
use crate::model::endpoint::EndpointState;
use crate::store::{Database, DatabaseError, Plan, read_row};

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
    let sql = format!(
        "SELECT {COLUMNS}, ep.format,
                ep.state AS endpoint_state, ep.state_reason AS endpoint_state_reason, ep.max_attempts, l.owner, l.leased_until, w.node,
                l.attempts AS head_attempts, l.strikes AS head_strikes, l.last_error AS head_last_error,
                l.ready_at IS NULL AS idle, nullif(l.ready_at, 'infinity') AS ready_at, greatest(s.seq - l.done_seq - 1, 0) AS ahead,
                (SELECT d.delivery_id FROM outbox_deliveries AS d
                  WHERE d.lane_id = l.lane_id AND d.seq = l.done_seq + 1 LIMIT 1) AS head_delivery_id,
                CASE WHEN {IS_LOCKED} THEN l.xmax::text END AS locker, clock_timestamp() AS as_of
           FROM pg_snapshot_xmax(pg_current_snapshot()) AS recent, unnest($1::uuid[]) AS id,
                LATERAL (SELECT delivery_id, event_id, aggregate_id, aggregate_name, event_type, webhook_name,
                                endpoint_id, endpoint_name, webhook_url, status, attempts, last_error, created_at,
                                published_at, next_attempt_at, is_head, replay, lane_id, seq
                           FROM outbox_status WHERE delivery_id = id ORDER BY created_at DESC, seq DESC LIMIT 1) AS s,
                LATERAL (SELECT xmax, lane_id, endpoint_id, done_seq, ready_at, owner, leased_until,
                                attempts, strikes, last_error
                           FROM outbox_lanes WHERE lane_id = s.lane_id OFFSET 0) AS l
                LEFT JOIN outbox_workers AS w ON w.worker_id = l.owner,
                LATERAL (SELECT format, state, state_reason, max_attempts FROM endpoints
                          WHERE endpoint_id = l.endpoint_id OFFSET 0) AS ep"
    );
    let summary = |row: &Row| Ok(read_row!(row => Summary { format, locker; facts: explanation(row)? }));
    Plan::Indexed.query(database, &sql, &[&delivery_ids]).await?.iter().map(summary).collect()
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
        (None, None) => LaneStatus::Blocked,
    };
    let head: Option<Uuid> = row.try_get("head_delivery_id")?;
    let head_delivery_id = head.filter(|head| *head != delivery.delivery_id);
    Ok(read_row!(row => Explanation {
        endpoint_state, endpoint_state_reason, ahead, head_attempts, head_strikes, max_attempts, head_last_error;
        delivery, lane, head_delivery_id, as_of, attempts: Vec::new(),
    }))
}
