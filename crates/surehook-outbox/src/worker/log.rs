//! Logs delivery attempts.

use crate::http::Sent;
use crate::model::delivery::Delivery;
use crate::model::retry::{Next, Verdict};

/// Logs one line, at a level that reflects whether an operator must act.
pub(super) fn log(endpoint: &str, delivery: &Delivery, verdict: &Verdict, sent: &Sent) {
    let event_id = delivery.event_id;
    let delivery_id = delivery.delivery_id;
    let attempt = verdict.head.attempts;
    let status = sent.status_code;
    let duration_ms = sent.duration.as_millis();
    let error = sent.error.as_deref().unwrap_or("");
    match verdict.next {
        Next::Published => {
            tracing::debug!(%endpoint, %event_id, %delivery_id, attempt, status, duration_ms, "delivered");
        }
        Next::Retry(delay) => {
            let retry_in_ms = delay.as_millis();
            tracing::warn!(%endpoint, %event_id, %delivery_id, attempt, status, duration_ms, retry_in_ms, error, "delivery failed; retrying");
        }
        Next::PauseEndpoint => {
            tracing::error!(%endpoint, %event_id, %delivery_id, attempt, "paused the endpoint because it returned 410 Gone");
        }
        Next::Dead(reason) => {
            let reason = reason.as_str();
            tracing::error!(%endpoint, %event_id, %delivery_id, attempt, status, reason, error, "delivery dead-lettered: see `surehook dlq list`");
        }
    }
}
