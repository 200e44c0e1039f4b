//! The only place where a worker starts a request.
//!
//! A request is made from one stored row, found by its whole key, and from one current version of the endpoint's
//! settings. Otherwise it is not sent:
//!
//! | Fault | Remedy | If that fails |
//! |---|---|---|
//! | The read lacks the body or the event | Headers and body are loaded together | A dead letter |
//! | The path belongs to another URL | It is rendered again | A dead letter |
//! | The settings have changed, or are unconfirmed | The lane is claimed again | It waits |
//!
//! An endpoint with a gate also gets no request that the gate has not admitted.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use surehook_runtime::crash::point;

use super::{LaneRun, jitter};
use crate::http::{Details, Sent};
use crate::model::delivery::Delivery;
use crate::model::endpoint_url::subscriber_name;
use crate::model::retry::{self, AttemptResponse, DeadLetterReason, Head, Next};
use crate::model::target::request::{CheckedRequest, Obstacle, PathState};
use crate::model::wait_reason::WaitReason;
use crate::store::lanes::record::Release;
use crate::store::operate::new_paths::{PathUpdate, update_path};
use crate::worker::bodies::{SharedBody, can_be_interrupted};
use crate::worker::settings_checks::SettingsState;
use crate::worker::signals::is_awaited;
use crate::worker::uploads::{self, Upload};
use crate::worker::{RequestEnd, Shared};

/// The pause of a lane whose path could not be rendered now.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// Whether a delivery is the first of its lane.
#[derive(Clone, Copy)]
pub(super) enum Turn {
    Head,
    OutOfTurn,
}

/// Why no attempt is counted for a delivery.
pub(super) enum NotSent {
    /// It stays pending.
    Postponed(Release),
    /// It stays pending, and its lane shows this reason.
    Waiting(WaitReason, Release),
    /// The endpoint's gate does not want it.
    Withheld,
    /// It cannot be sent.
    Dead(DeadLetterReason, String),
}

impl From<Obstacle> for NotSent {
    fn from(obstacle: Obstacle) -> Self {
        match obstacle {
            Obstacle::MissingBody => Self::Dead(DeadLetterReason::RowMissing, "its body is missing".into()),
            Obstacle::FailedRendering(error) => Self::Dead(DeadLetterReason::MaxAttempts, error),
            Obstacle::OutdatedPath => Self::Waiting(WaitReason::OutdatedPath, Release::After(RETRY_AFTER)),
            // The next claim has the current settings.
            Obstacle::OutdatedSettings => Self::Postponed(Release::Now),
        }
    }
}

impl LaneRun {
    /// Makes one attempt. The rare steps are boxed, so that they do not enlarge the task of every lane.
    pub(super) async fn send(
        &mut self,
        delivery: &mut Delivery,
        head: &mut Head,
        turn: Turn,
    ) -> Result<(Sent, Details), NotSent> {
        // The request is counted before the check, so that a stop either awaits it or prevents it.
        let awaited = is_awaited(&self.target, self.is_failing(*head)).then(|| self.shared.stops.awaited.token());
        if !self.shared.serves(&self.target) {
            return Err(NotSent::Postponed(Release::Now));
        }

        let mut loaded = None;
        if delivery.is_incomplete() {
            let body = Box::pin(self.load_body(delivery, *head, turn)).await.map_err(NotSent::Postponed)?;
            let Some(stored) = body.stored() else {
                let lacking = if delivery.body.is_none() { "body" } else { "event" };
                return Err(NotSent::Dead(DeadLetterReason::RowMissing, format!("its {lacking} is missing")));
            };
            stored.clone().fill(delivery);
            loaded = Some(body);
        }

        let is_loaded = loaded.is_some();
        let result = self.send_complete(delivery, head, turn, &mut loaded, awaited.is_some()).await;
        if is_loaded {
            // The body must not outlive its reservation. A dead letter copies it inside the database.
            delivery.body = None;
        }
        result
    }

    /// After a restart, only the lane remembers that the endpoint does not respond.
    fn is_failing(&self, head: Head) -> bool {
        let limiter = &self.shared.limiter;
        let endpoint_id = self.target.endpoint_id;
        limiter.is_failing(endpoint_id) || (head.unanswered > 0 && !limiter.has_succeeded(endpoint_id))
    }

    async fn send_complete(
        &mut self,
        delivery: &mut Delivery,
        head: &mut Head,
        turn: Turn,
        loaded: &mut Option<SharedBody>,
        is_awaited: bool,
    ) -> Result<(Sent, Details), NotSent> {
        let target = Arc::clone(&self.target);
        if target.path_state(delivery) != PathState::Current {
            Box::pin(self.render_path(delivery)).await?;
        }

        // An upload takes the only reference to a loaded body, so that its memory is freed once it is written.
        let mut upload = None;
        let mut body = delivery.body.clone();
        if can_be_interrupted(&target)
            && let Some(memory) = loaded.take()
        {
            delivery.body = None;
            (upload, body) = body.map(|bytes| Upload::new(memory, bytes)).unzip();
        }
        let request = CheckedRequest::new(&target, delivery, body)?;

        if !self.may_send().await {
            let is_database_slow = self.shared.settings.pulse.failures().iter().any(|failure| failure.is_slow);
            if is_database_slow {
                return Err(NotSent::Waiting(WaitReason::SlowDatabase, Release::Now));
            }
            return Err(NotSent::Postponed(Release::Now));
        }
        point("send.ready");
        if target.purpose().duty.deploys() {
            return Box::pin(self.attempt_through_gate(request, delivery, head, turn)).await;
        }

        let result = self.attempt(request, head, is_awaited, upload.as_ref()).await;
        if let Some(upload) = &upload {
            let has_response = result.as_ref().is_some_and(|(sent, _)| sent.status_code.is_some());
            self.shared.bodies.record_upload(target.endpoint_id, upload.was_late() && !has_response);
        }
        result.ok_or(NotSent::Postponed(Release::Now))
    }

    /// The gate is asked last, so that only the confirmation of the claim lies between its answer and the request.
    async fn attempt_through_gate(
        &mut self,
        request: CheckedRequest<'_>,
        delivery: &Delivery,
        head: &mut Head,
        turn: Turn,
    ) -> Result<(Sent, Details), NotSent> {
        let admitted = self.pass_gate(delivery, *head, turn).await?;

        // An abandoned request is not reported, because it may still be running.
        let (sent, details) = self.attempt(request, head, true, None).await.ok_or(NotSent::Postponed(Release::Now))?;
        let next = retry::evaluate_for(&self.target, *head, sent.answer, jitter).next;
        let end = if next == Next::Published { RequestEnd::Accepted } else { RequestEnd::Failed };
        self.leave_gate(&*admitted, end).await;
        Ok((sent, details))
    }

    /// A worker that has no renderer leaves the delivery as it is.
    async fn render_path(&self, delivery: &mut Delivery) -> Result<(), NotSent> {
        let shared = &self.shared;
        let Some(renderer) = shared.settings.path_renderer else { return Ok(()) };

        let mut updated = delivery.clone();
        let update = async {
            let _turn = shared.path_rendering.lock().await;
            update_path(&shared.database, renderer, &self.target, &mut updated).await
        };
        match self.assessment(delivery).bounded("render the path of a delivery", update).await {
            Some(PathUpdate::Current) => *delivery = updated,
            Some(PathUpdate::Failed(error)) => {
                let message = format!("the endpoint's URL has changed, and the new one cannot be rendered: {error}");
                return Err(NotSent::Dead(DeadLetterReason::MaxAttempts, message));
            }
            // The next claim has the current settings.
            Some(PathUpdate::SettingsChanged) => return Err(NotSent::Postponed(Release::Now)),
            None => return Err(NotSent::Postponed(Release::After(RETRY_AFTER))),
        }
        Ok(())
    }

    /// Waits for the rate limit. Returns whether the claim is still valid.
    async fn may_send(&mut self) -> bool {
        if let Some(at) = self.shared.limiter.pace(&self.target) {
            let stop = self.shared.stops.of(&self.target).clone();
            let pause = pin!(tokio::time::sleep_until(at.into()));
            tokio::select! {
                () = self.wait_for(pause) => {}
                () = stop.cancelled() => return false,
            }
        }

        if self.settings_state() == SettingsState::Unconfirmed {
            let check = Box::pin(self.shared.settings_checks.wait_for_check(self.claimed_settings()));
            self.shared.stops.of(&self.target).run_until_cancelled(check).await;
        }

        self.is_claim_valid()
    }

    /// Whether the settings are current, the lease covers another request, and the worker is not fenced.
    pub(super) fn is_claim_valid(&self) -> bool {
        self.settings_state() == SettingsState::Current
            && Instant::now() + self.target.timeout() < self.lease.lease_ends()
            && self.shared.fence.generation() == Some(self.generation)
    }

    /// Returns `None` if the request was abandoned, in which case it may have arrived.
    async fn attempt(
        &mut self,
        request: CheckedRequest<'_>,
        head: &mut Head,
        is_awaited: bool,
        upload: Option<&Upload>,
    ) -> Option<(Sent, Details)> {
        let started = Instant::now();
        let shared = Arc::clone(&self.shared);
        let resend_within = upload.map(|_| uploads::RESEND_WITHIN);
        let sending = pin!(AssertUnwindSafe(exchange(&shared, request, *head, resend_within)).catch_unwind());
        let must_end = async {
            tokio::select! {
                () = shared.stops.immediate.cancelled() => {}
                () = shared.stops.end_of_brief_wait(), if !is_awaited => {}
                Some(()) = OptionFuture::from(upload.map(Upload::until_it_must_yield)) => {}
            }
        };

        tokio::select! {
            biased;
            ended = self.wait_for(sending) => Some(ended.unwrap_or_else(|_| {
                let error = "internal error while sending (this is a bug; please report it)";
                (Sent::failed(AttemptResponse::Unsendable, error.into(), started), Details::default())
            })),
            () = must_end => {
                head.may_have_arrived = true;
                None
            }
        }
    }
}

async fn exchange(
    shared: &Shared,
    request: CheckedRequest<'_>,
    mut head: Head,
    resend_within: Option<Duration>,
) -> (Sent, Details) {
    let (target, delivery, body) = request.into_parts();
    if let Some(name) = subscriber_name(&target.url) {
        head.may_have_arrived |= delivery.replay;
        let sent = shared.settings.subscribers.call(name, delivery, body, &head, target.timeout()).await;
        return (sent, Details::default());
    }
    shared.sender.attempt(target, delivery, body, shared.clock.now().as_second(), resend_within).await
}
