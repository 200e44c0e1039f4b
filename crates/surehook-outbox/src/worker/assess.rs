//! Turns an attempt into a verdict, adding what the pure retry policy cannot know: whether a 409 answers a duplicate,
//! whether a 404 shows an outage, and whether the endpoint was healthy a moment ago. Also logs the verdict.

use std::time::Duration;

use surehook_runtime::error::error_chain;
use surehook_runtime::{DatabaseError, Session};

use super::Shared;
use super::concurrency::Feedback;
use super::limiter::CircuitChange;
use crate::http::{Details, Sent};
use crate::model::delivery::Delivery;
use crate::model::delivery_options::{Conflict, NotFound};
use crate::model::failure::FailureCause;
use crate::model::retry::{self, AttemptOutcome, AttemptResponse, Head, Next, Policy, Verdict};
use crate::model::target::Target;
use crate::model::target::route::stored_path;
use crate::model::waiting::FailedRetry;
use crate::store::endpoints::endpoint_failures::has_url_worked;
use crate::store::lanes::failing_lanes;
use crate::store::lanes::repeats::{self, Evidence};

/// The wait for one query. Two of them fit in the margin of a lease.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(4);
/// With retries at least this often, the last attempt is always fresh.
const FREQUENT_RETRIES: Duration = Duration::from_secs(2);

/// The circumstances of an attempt.
pub(super) struct Assessment<'a> {
    pub(super) shared: &'a Shared,
    pub(super) target: &'a Target,
    pub(super) lane_id: i64,
    pub(super) delivery: &'a Delivery,
    /// Under this claim, the receiver accepted the previous delivery as new.
    pub(super) previous_was_new: bool,
}

impl Assessment<'_> {
    /// Judges the attempt and adds the consequences to its error message.
    pub(super) async fn evaluate(
        &self,
        mut head: Head,
        sent: &mut Sent,
        details: &Details,
        jitter: fn() -> f64,
    ) -> Verdict {
        let target = self.target;
        head.may_have_arrived |= details.was_resent || details.is_duplicate;
        let mut verdict = retry::evaluate_for(target, head, sent.answer, jitter);

        // A 409 is a success if an earlier attempt, such as that of a dead worker, may have arrived.
        let is_unexplained_conflict = sent.status_code == Some(409)
            && verdict.outcome == AttemptOutcome::Strike
            && target.conflict == Conflict::Auto;
        if is_unexplained_conflict {
            // Boxed so that rare queries do not enlarge the task of every lane.
            if Box::pin(self.is_duplicate(verdict.next)).await {
                verdict = retry::evaluate_for(target, Head { may_have_arrived: true, ..head }, sent.answer, jitter);
            } else {
                annotate(sent, "no earlier arrival of this delivery is known");
            }
        }

        // A 404 that shows an outage is not a rejection of this delivery.
        let is_not_found = sent.status_code == Some(404) && verdict.outcome == AttemptOutcome::Strike;
        if is_not_found && Box::pin(self.is_outage(&head)).await {
            verdict = retry::evaluate_unavailable(target, head, sent.answer, jitter);
        }

        // The failure of an endpoint that was healthy a moment ago is retried sooner.
        if let Some(delay) = retry::quick_delay(&Policy::of(target), &verdict, sent.answer, jitter)
            && self.shared.limiter.was_healthy(target.endpoint_id, sent.started)
        {
            verdict.next = Next::Retry(delay);
        }

        if details.cause == FailureCause::Timeout {
            annotate(sent, "the receiver may still be working; if it needs longer, raise --timeout");
        }
        verdict
    }

    /// Reads the history of a delivery whose retry has failed, unless no rule depends on it.
    pub(super) async fn failed_retry(&self, before: Head, verdict: &Verdict, sent: &Sent) -> Option<FailedRetry> {
        let (policy, schedule) = retry::limits_of(self.target);
        let wait = match verdict.next {
            Next::Published | Next::PauseEndpoint => return None,
            Next::Retry(delay) => delay,
            Next::Dead(_) => policy.retry_max_delay,
        };
        if wait <= FREQUENT_RETRIES && sent.status_code != Some(404) {
            return None;
        }

        let query = async {
            let session = self.session().await?;
            let is_rejected = verdict.outcome == AttemptOutcome::Strike;
            let took = sent.started.elapsed();
            failing_lanes::history(&session, self.lane_id, self.delivery.seq, before.attempts, is_rejected, took).await
        };
        let history = self.bounded("read the earlier attempts of a delivery", query).await??;
        Some(FailedRetry { policy, schedule, before, answer: sent.answer, history })
    }

    /// Reports the attempt to the endpoint's concurrency limiter and circuit breaker.
    pub(super) fn update_limiter(&self, verdict: &Verdict, sent: &Sent) {
        let feedback = match verdict.outcome {
            AttemptOutcome::Success | AttemptOutcome::Conflict => Feedback::Success(sent.duration),
            AttemptOutcome::Unanswered => Feedback::NoResponse(sent.duration),
            // A 404 may concern one repository, so it must not slow down the others.
            AttemptOutcome::Busy if sent.status_code == Some(404) => Feedback::Rejection,
            AttemptOutcome::Busy => Feedback::Busy(sent.duration),
            AttemptOutcome::Strike | AttemptOutcome::Gone if matches!(sent.answer, AttemptResponse::Status(..)) => {
                Feedback::Rejection
            }
            // Nothing was sent.
            AttemptOutcome::Strike | AttemptOutcome::Gone | AttemptOutcome::NotSent => return,
        };

        let endpoint = &self.target.name;
        match self.shared.limiter.record(self.target, feedback) {
            None => {}
            Some(CircuitChange::Opened) => {
                let error = sent.error.as_deref().unwrap_or("");
                tracing::warn!(%endpoint, error, "circuit opened: the endpoint is unavailable; sending only probes until it responds");
            }
            Some(CircuitChange::Closed(open_for)) => {
                let open_s = open_for.as_secs();
                tracing::info!(%endpoint, open_s, "circuit closed: the endpoint is responding again; ramping up deliveries");
            }
        }
    }

    /// Whether a 404 may come from a proxy whose receiver is stopped.
    async fn is_outage(&self, head: &Head) -> bool {
        let endpoint_id = self.target.endpoint_id;
        let is_receiver_up = head.attempts > 0 && head.others_got_through;
        // The successes of other rendered paths say nothing about this one.
        let has_own_url = stored_path(self.delivery).is_some();
        if self.target.not_found == NotFound::Reject || is_receiver_up || has_own_url {
            return false;
        }
        if self.shared.limiter.has_succeeded(endpoint_id) {
            return true;
        }
        let query = async { has_url_worked(&self.session().await?, endpoint_id).await };
        self.bounded("check whether the URL has worked", query).await.unwrap_or(true)
    }

    /// `otherwise` is what happens if the 409 counts as a rejection.
    async fn is_duplicate(&self, otherwise: Next) -> bool {
        let query = async {
            repeats::evidence(&self.session().await?, self.lane_id, self.delivery, self.previous_was_new).await
        };
        match self.bounded("check whether a 409 response is a duplicate", query).await {
            Some(Evidence::MayHaveArrived) => true,
            // A busy receiver gets every retry first.
            Some(Evidence::PredatesRestore) => matches!(otherwise, Next::Dead(_)),
            Some(Evidence::None) | None => false,
        }
    }

    pub(super) async fn session(&self) -> Result<Session, DatabaseError> {
        self.shared.database.worker_session().await
    }

    /// A failure is only logged: the attempt must still be reported, and the next one queries again.
    pub(super) async fn bounded<T>(
        &self,
        purpose: &str,
        query: impl Future<Output = Result<T, DatabaseError>>,
    ) -> Option<T> {
        self.bounded_by(QUERY_TIMEOUT, purpose, query).await
    }

    /// Like [`Self::bounded`], with another time limit.
    pub(super) async fn bounded_by<T>(
        &self,
        limit: Duration,
        purpose: &str,
        query: impl Future<Output = Result<T, DatabaseError>>,
    ) -> Option<T> {
        let error = match tokio::time::timeout(limit, query).await {
            Ok(Ok(value)) => return Some(value),
            Ok(Err(error)) => error_chain(&error),
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::warn!(endpoint = %self.target.name, error, "cannot {purpose}");
        None
    }
}

pub(super) fn annotate(sent: &mut Sent, note: &str) {
    sent.error = sent.error.take().map(|error| format!("{error}; {note}"));
}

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
