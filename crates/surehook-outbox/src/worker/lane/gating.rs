//! Asks the [`Gate`](crate::worker::Gate) of an endpoint whose `send` is gated, and reports each request to it.

use std::pin::pin;
use std::time::{Duration, Instant};

use surehook_runtime::error::error_chain;
use surehook_runtime::supervision::log_throttle::LogThrottle;
use tokio::time::{sleep, timeout};

use super::sending::{NotSent, Turn};
use super::{LaneRun, RENEW_EVERY};
use crate::model::delivery::Delivery;
use crate::model::retry::Head;
use crate::model::wait_reason::WaitReason;
use crate::store::lanes::record::Release;
use crate::worker::assess::QUERY_TIMEOUT;
use crate::worker::settings_checks::SettingsState;
use crate::worker::{Admitted, GatedRequest, Passage, RequestEnd};

const ASK_AGAIN_AFTER: Release = Release::After(Duration::from_secs(2));
/// A gate runs dozens of statements while it waits for a decision, and each can take a second.
const ADMISSION_TIME_MAX: Duration = Duration::from_secs(120);
/// The lane is released after this many admissions in a row that were outdated before their request.
const ADMISSIONS_MAX: usize = 3;
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_secs(2);
const CONFIRMATION_POLL: Duration = Duration::from_millis(20);
const RECORD_END_AGAIN_AFTER: Duration = Duration::from_millis(250);

impl LaneRun {
    /// Succeeds only if the gate has admitted and recorded the request, and the claim is still valid. The caller then
    /// makes the request at once.
    pub(super) async fn pass_gate(
        &self,
        delivery: &Delivery,
        head: Head,
        turn: Turn,
    ) -> Result<Box<dyn Admitted>, NotSent> {
        for _ in 0..ADMISSIONS_MAX {
            let mut admitted = self.ask_gate(delivery, head, turn).await?;
            if !self.wait_for_valid_claim().await {
                break;
            }

            let release = match self.assessment(delivery).bounded("record a request", admitted.start()).await {
                Some(true) => {
                    if self.wait_for_valid_claim().await {
                        return Ok(admitted);
                    }
                    Release::Now
                }
                Some(false) => continue,
                // Only the database's response may have been lost.
                None => ASK_AGAIN_AFTER,
            };
            self.leave_gate(&*admitted, RequestEnd::NotStarted).await;
            return Err(NotSent::Postponed(release));
        }
        Err(NotSent::Postponed(Release::Now))
    }

    /// Records the end of a request, and waits for the database if necessary, as the recorder would for the attempt.
    /// Without that record, the request counts as abandoned, and the next one waits for its time-out.
    pub(super) async fn leave_gate(&self, admitted: &dyn Admitted, end: RequestEnd) {
        let record = async {
            let mut log = LogThrottle::default();
            while let Err(error) = admitted.end(&self.shared.database, end).await {
                if log.record_failure() {
                    tracing::warn!(endpoint = %self.target.name, error = %error_chain(&error), "cannot record the end of a request");
                }
                if error.is_data_error() {
                    return;
                }
                sleep(RECORD_END_AGAIN_AFTER).await;
            }
        };
        let give_up = async {
            self.shared.stops.immediate.cancelled().await;
            sleep(QUERY_TIMEOUT).await;
        };
        tokio::select! {
            () = record => {}
            () = give_up => {}
        }
    }

    /// On a slow database, there are gaps between the heartbeats and checks that confirm a claim. Releasing the lane in
    /// one of them would repeat the whole admission.
    async fn wait_for_valid_claim(&self) -> bool {
        let started = Instant::now();
        while !self.is_claim_valid() {
            if self.settings_state() == SettingsState::Changed || started.elapsed() > CONFIRMATION_WAIT_MAX {
                return false;
            }
            sleep(CONFIRMATION_POLL).await;
        }
        true
    }

    async fn ask_gate(&self, delivery: &Delivery, head: Head, turn: Turn) -> Result<Box<dyn Admitted>, NotSent> {
        let Some(gate) = &self.shared.settings.gate else {
            return Err(NotSent::Waiting(WaitReason::NoGate, ASK_AGAIN_AFTER));
        };
        let Delivery { event_id, delivery_id, .. } = *delivery;
        let request = GatedRequest {
            endpoint_id: self.target.endpoint_id,
            event_id,
            delivery_id,
            timeout: self.target.timeout(),
        };

        let assessment = self.assessment(delivery);
        let admit = gate.admit(&self.shared.database, &request);
        let admit = assessment.bounded_by(ADMISSION_TIME_MAX, "ask whether a delivery may be sent", admit);
        let admit = self.keep_lease_during(admit, delivery, head, turn);
        match self.shared.stops.of(&self.target).run_until_cancelled(admit).await {
            Some(Some(Passage::Send(admitted))) => Ok(admitted),
            Some(Some(Passage::Wait(reason))) => Err(NotSent::Waiting(reason, ASK_AGAIN_AFTER)),
            Some(Some(Passage::Withhold)) => Err(NotSent::Withheld),
            Some(None) => Err(NotSent::Postponed(ASK_AGAIN_AFTER)),
            None => Err(NotSent::Postponed(Release::Now)),
        }
    }

    /// The lease must still cover the request after the admission, and a claim leaves only a few seconds for that.
    async fn keep_lease_during(
        &self,
        admit: impl Future<Output = Option<Passage>>,
        delivery: &Delivery,
        head: Head,
        turn: Turn,
    ) -> Option<Passage> {
        let mut admit = pin!(admit);
        loop {
            if let Ok(passage) = timeout(RENEW_EVERY, admit.as_mut()).await {
                return passage;
            }

            // A lease that expires counts as a crash, so the release must have time to be recorded.
            if self.lease.lease_ends() < Instant::now() + RENEW_EVERY + QUERY_TIMEOUT {
                tracing::warn!(endpoint = %self.target.name, "cannot ask whether a delivery may be sent before its lease ends");
                return None;
            }
            // Out of turn, the failed attempt of the lane's first delivery is not reported yet.
            if matches!(turn, Turn::Head) {
                self.renew_lease(delivery, head);
            }
        }
    }
}
