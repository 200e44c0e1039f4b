//! Delivers an event to a temporary endpoint, in a transaction that the caller rolls back. No other process sees it.

use http::Request;
use http_body_util::Full;
use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};
use surehook_webhook::Secret;
use uuid::Uuid;

use crate::model::delivery::Delivery;
use crate::model::endpoint::{EndpointChange, NATIVE};
use crate::model::scope::Selector;
use crate::model::target::Target;
use crate::store::endpoints::endpoint_rows;
use crate::store::lanes::claim::{self, Quota, Reading};
use crate::store::lanes::claim_statements;

/// Endpoints receive an event type with this prefix only if they name it.
pub const EVENT_TYPE: &str = "surehook.self_check";

/// An endpoint that exists only in one transaction.
#[derive(Debug)]
pub struct TemporaryEndpoint {
    endpoint_id: Uuid,
    version: Timestamp,
}

/// A delivery as a worker holds it after a claim.
#[derive(Debug)]
pub struct RehearsedDelivery {
    target: Target,
    delivery: Delivery,
}

impl TemporaryEndpoint {
    /// Adds an endpoint and a lane for the events of one aggregate, which must be new.
    pub async fn add(
        transaction: &Transaction<'_>,
        aggregate_id: Uuid,
        secret: &Secret,
    ) -> Result<Self, DatabaseError> {
        let change = EndpointChange {
            url: Some("http://localhost/".into()),
            allow_private: Some(true),
            scopes: Some(vec![Selector::Aggregate(aggregate_id.to_string())]),
            event_types: Some(Some(vec![EVENT_TYPE.into()])),
            secret: Some(secret.expose_text().into()),
            ..EndpointChange::default()
        };
        let stored = endpoint_rows::add(transaction, &format!("self-check-{aggregate_id}"), NATIVE, change).await;
        let stored = stored.map_err(|error| {
            DatabaseError::Unsuitable(format!(
                "cannot add an endpoint: {}",
                surehook_runtime::error::error_chain(&error)
            ))
        })?;
        // A rollback does not return a number to its sequence, so the lane gets a negative id. A new lane reads the jobs.
        statement!(
            ADD_LANE = "
            WITH key AS (
                INSERT INTO outbox_lane_keys (endpoint_id, ordering_key, lane_id)
                SELECT $1::uuid, $2::text, -1 - (hashtextextended($2, 0) & 9223372036854775807)
                 WHERE NOT EXISTS (SELECT FROM outbox_jobs
                                    WHERE endpoint_id = $1 AND kind = 'backfill' AND state = 'running')
                RETURNING lane_id, endpoint_id, ordering_key
            )
            INSERT INTO outbox_lanes (lane_id, endpoint_id, ordering_key) OVERRIDING SYSTEM VALUE
            SELECT lane_id, endpoint_id, ordering_key FROM key"
        );
        transaction.run(&ADD_LANE, &[&stored.endpoint_id, &aggregate_id.to_string()]).await?;
        Ok(Self { endpoint_id: stored.endpoint_id, version: stored.updated_at })
    }

    /// Claims the endpoint's delivery with a worker's statement, decrypts its secret, and records an attempt.
    pub async fn claim(&self, transaction: &Transaction<'_>) -> Result<RehearsedDelivery, DatabaseError> {
        statement!(
            PLAN_AS_WORKER = "
            SET LOCAL plan_cache_mode = force_generic_plan; SET LOCAL enable_seqscan = off;
            SET LOCAL enable_bitmapscan = off"
        );
        transaction.run_batch(&PLAN_AS_WORKER).await?;
        let Self { endpoint_id, version } = *self;
        let quota = Quota { endpoint_id, version, lanes: 1, after: Timestamp::UNIX_EPOCH };
        let reading = Reading { deliveries_max: 1, not_before: version, only_native: false };
        let claimed = claim::claim_of(transaction, endpoint_id, None, &[quota], reading, false, i64::MAX).await?;
        let missing = || DatabaseError::Unsuitable("the event has no delivery that can be claimed".into());
        let lane = claimed.lanes.into_iter().next().ok_or_else(missing)?;
        let delivery = lane.deliveries.into_iter().next().ok_or_else(missing)?;
        let row = transaction.fetch_one(&claim_statements::READ_TARGET, &[&endpoint_id]).await?;
        let target = claim::target(transaction, &row)?;
        statement!(
            RECORD_ATTEMPT = "
            INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, started_at, duration_ms,
                                         created_at)
            VALUES ($1, $2, 1, $3, 'success', 'published', now(), 0, now())"
        );
        transaction.run(&RECORD_ATTEMPT, &[&lane.lane_id, &delivery.seq, &delivery.delivery_id]).await?;
        Ok(RehearsedDelivery { target, delivery })
    }
}

impl RehearsedDelivery {
    /// The signed request that a worker would send. `now` is database time.
    pub fn request(&self, now: Timestamp) -> Result<Request<Full<bytes::Bytes>>, String> {
        let body = self.delivery.body.clone().ok_or("the delivery has no body")?;
        self.target.route()?.request(&self.delivery, body, now.as_second())
    }
}
