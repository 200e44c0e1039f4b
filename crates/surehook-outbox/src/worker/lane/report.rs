//! Turns the result of a lane's delivery into a report for the recorder.

use std::time::Duration;

use uuid::Uuid;

use super::{LaneRun, Step, jitter};
use crate::http::{Details, Sent};
use crate::model::delivery::Delivery;
use crate::model::delivery_options::OnDead;
use crate::model::end_reason::EndReason;
use crate::model::failure::FailureCause;
use crate::model::retry::{AttemptOutcome, DeadLetterReason, Head, Next, Verdict};
use crate::model::wait_reason::WaitReason;
use crate::store::lanes::claim;
use crate::store::lanes::failing_lanes::OrdinaryDelivery;
use crate::store::lanes::record::{Attempt, DeadLetter, Ends, LaneState, Release};
use crate::store::operate::DeadLetterState;
use crate::worker::ObservedAttempt;
use crate::worker::assess::Assessment;
use crate::worker::reports::Report;

/// A request, and the verdict on it.
pub(super) struct Attempted {
    pub(super) verdict: Verdict,
    pub(super) sent: Sent,
    details: Details,
    /// A later delivery of the lane should be tried.
    pub(super) may_be_overtaken: bool,
}

impl LaneRun {
    pub(super) fn assessment<'a>(&'a self, delivery: &'a Delivery) -> Assessment<'a> {
        Assessment {
            shared: &self.shared,
            target: &self.target,
            lane_id: self.lane.lane_id,
            delivery,
            previous_was_new: self.previous_was_new,
        }
    }

    /// Judges a request, and adds it to the endpoint's limits and to the metrics.
    pub(super) async fn assess(&self, delivery: &Delivery, head: Head, mut sent: Sent, details: Details) -> Attempted {
        let assessment = self.assessment(delivery);
        let mut verdict = assessment.evaluate(head, &mut sent, &details, jitter).await;

        assessment.update_limiter(&verdict, &sent);
        self.shared.results.note(&self.shared.clock, &self.target, verdict.outcome, &sent, &details);
        if let Some(observer) = &self.shared.settings.observer {
            observer(&ObservedAttempt { outcome: verdict.outcome, duration: sent.duration });
        }

        let mut may_be_overtaken = false;
        if head.attempts > 0
            && let Some(failed) = Box::pin(assessment.failed_retry(head, &verdict, &sent)).await
        {
            verdict = failed.revise(verdict, jitter());
            may_be_overtaken = failed.may_be_overtaken(&verdict);
        }
        Attempted { verdict, sent, details, may_be_overtaken }
    }

    /// Reports an attempt and returns whether the lane continues.
    pub(super) fn conclude(&self, delivery: Delivery, attempted: Attempted) -> Step {
        let Attempted { verdict, sent, details, .. } = attempted;
        let seq = delivery.seq;
        let (ends, stays) = self.consequences(&verdict);

        let succeeded = ends == Some(Ends::Published);
        let cause = (sent.status_code.is_none() && !succeeded).then_some(details.cause);
        let mut report = Report {
            succeeded,
            attempts: vec![Attempt {
                lane_id: self.lane.lane_id,
                seq,
                attempt: verdict.head.attempts,
                delivery_id: delivery.delivery_id,
                outcome: verdict.outcome,
                ends,
                status_code: sent.status_code,
                error: if succeeded { None } else { sent.error.clone() },
                cause,
                cause_code: cause.and(details.code),
                response_headers: details.stored_headers,
                response_body: sent.response_body,
                started_at: self.shared.clock.at(sent.started),
                duration: sent.duration,
            }],
            ..Report::default()
        };

        if succeeded && delivery.replay {
            report.replays_ended.push((self.lane.lane_id, delivery.delivery_id, DeadLetterState::Delivered));
        }
        if verdict.next == Next::PauseEndpoint {
            let message = "it answered 410 Gone; resume it when it accepts webhooks again".into();
            report.pauses.push((self.lane.lane_id, self.target.endpoint_id, message));
        }
        if let Next::Dead(reason) = verdict.next {
            report.dead.push(DeadLetter {
                lane_id: self.lane.lane_id,
                seq,
                delivery,
                reason,
                attempts: verdict.head.attempts,
                last_status_code: sent.status_code,
                last_error: sent.error.clone(),
                may_have_arrived: verdict.head.may_have_arrived,
            });
        }

        if stays.is_some() {
            self.report(seq - 1, verdict.head, sent.error, report, stays);
            return Step::Released;
        }
        self.advance(seq, report)
    }

    /// How the delivery ends, if it does, and when the lane is due again, if the delivery stays at its head.
    fn consequences(&self, verdict: &Verdict) -> (Option<Ends>, Option<Release>) {
        match verdict.next {
            Next::Published => (Some(Ends::Published), None),
            // The URL changed during this attempt, so the new one has not been tried yet.
            Next::Retry(_) if self.shared.limiter.has_moved(self.target.endpoint_id, &self.target.url) => {
                (None, Some(Release::Now))
            }
            Next::Retry(delay) => (None, Some(Release::After(delay))),
            Next::PauseEndpoint => (None, Some(Release::Now)),
            // A blocking dead letter stays at the head until an operator replays or skips it.
            Next::Dead(_) if self.target.on_dead == OnDead::Block => (Some(Ends::Failed), Some(Release::Blocked)),
            Next::Dead(_) => (Some(Ends::Failed), None),
        }
    }

    /// Reports a finished delivery. After the last known one, the same report releases the lane.
    fn advance(&self, seq: i64, report: Report) -> Step {
        let is_last = seq >= self.lease.last_seq();
        self.report(seq, Head::default(), None, report, is_last.then_some(Release::Now));
        if is_last { Step::Released } else { Step::Continue }
    }

    /// Skips a delivery because of the endpoint's `send`.
    pub(super) fn withhold(&self, delivery: &Delivery, head: Head, reason: EndReason) -> Step {
        // This may have been the probe, and the next request can be weeks away.
        self.shared.limiter.close_circuit(self.target.endpoint_id);
        let mut report = Report::default();
        self.add_withheld(&mut report, delivery.seq, delivery.delivery_id, head, reason);
        if delivery.replay {
            report.replays_ended.push((self.lane.lane_id, delivery.delivery_id, DeadLetterState::Dismissed));
        }
        self.advance(delivery.seq, report)
    }

    /// Skips deliveries that have just moved to the front of the lane. Returns the new number of the last.
    pub(super) fn withhold_all(&self, moved: &[OrdinaryDelivery]) -> i64 {
        let mut report = Report::default();
        let mut seq = self.lane.done_seq;
        for delivery in moved {
            seq += 1;
            self.add_withheld(&mut report, seq, delivery.delivery_id, Head::default(), EndReason::LeftToForge);
        }
        self.report(seq, Head::default(), None, report, None);
        seq
    }

    fn add_withheld(&self, report: &mut Report, seq: i64, delivery_id: Uuid, head: Head, reason: EndReason) {
        let attempt = self.unsent_attempt(seq, delivery_id, head, Ends::Skipped, reason.stored_error());
        report.attempts.push(Attempt { cause_code: Some(reason.as_str()), ..attempt });
    }

    fn unsent_attempt(&self, seq: i64, delivery_id: Uuid, head: Head, ends: Ends, message: &str) -> Attempt {
        Attempt {
            lane_id: self.lane.lane_id,
            seq,
            attempt: head.attempts + 1,
            delivery_id,
            outcome: AttemptOutcome::NotSent,
            ends: Some(ends),
            status_code: None,
            error: Some(message.to_owned()),
            cause: None,
            cause_code: None,
            response_headers: None,
            response_body: None,
            started_at: self.shared.clock.now(),
            duration: Duration::ZERO,
        }
    }

    /// Dead-letters a delivery without making a request.
    pub(super) fn dead_letter_unsent(
        &self,
        delivery: Delivery,
        seq: i64,
        head: Head,
        reason: DeadLetterReason,
        message: &str,
    ) -> Step {
        tracing::error!(
            endpoint = %self.target.name, delivery_id = %delivery.delivery_id, event_id = %delivery.event_id,
            lane_id = self.lane.lane_id, seq, reason = reason.as_str(), "delivery dead-lettered: {message}"
        );

        let attempt = self.unsent_attempt(seq, delivery.delivery_id, head, Ends::Failed, message);
        let report = Report {
            attempts: vec![Attempt { cause: Some(FailureCause::NotSent), ..attempt }],
            dead: vec![DeadLetter {
                lane_id: self.lane.lane_id,
                seq,
                delivery,
                reason,
                attempts: head.attempts,
                last_status_code: None,
                last_error: Some(message.to_owned()),
                may_have_arrived: head.may_have_arrived,
            }],
            ..Report::default()
        };

        if self.target.on_dead == OnDead::Block {
            self.report(seq - 1, head, Some(message.to_owned()), report, Some(Release::Blocked));
            return Step::Released;
        }
        self.advance(seq, report)
    }

    /// Has the recorder extend the lease. `delivery` must be the first of the lane.
    pub(super) fn renew_lease(&self, delivery: &Delivery, head: Head) {
        self.report(delivery.seq - 1, head, None, Report::default(), None);
    }

    /// Releases the lane without an attempt, if this worker still holds it.
    pub(super) fn release_unless_lost(&self, done_seq: i64, head: Head, release: Release) {
        if !self.lease.is_lost() {
            self.report(done_seq, head, None, Report::default(), Some(release));
        }
    }

    /// Releases the lane without an attempt, and records why its head waits.
    pub(super) fn postpone(&self, done_seq: i64, head: Head, reason: WaitReason, release: Release) {
        let last_error = Some(reason.description().to_owned());
        let lane = self.lane_state(done_seq, head, Some(release));
        self.send_report(LaneState { last_error, wait_reason: Some(reason), ..lane }, Report::default());
    }

    fn report(&self, done_seq: i64, head: Head, last_error: Option<String>, report: Report, release: Option<Release>) {
        let first_tried_at = match report.attempts.first() {
            Some(attempt) if head.attempts > 0 => Some(attempt.started_at),
            _ => None,
        };
        self.send_report(LaneState { first_tried_at, last_error, ..self.lane_state(done_seq, head, release) }, report);
    }

    fn lane_state(&self, done_seq: i64, head: Head, release: Option<Release>) -> LaneState {
        LaneState {
            lane_id: self.lane.lane_id,
            epoch: self.lane.epoch,
            done_seq,
            head,
            first_tried_at: None,
            last_error: None,
            wait_reason: None,
            release,
            lease: claim::lease(self.target.timeout(), self.shared.settings.deliveries_per_read),
        }
    }

    fn send_report(&self, lane: LaneState, mut report: Report) {
        report.endpoint_id = self.target.endpoint_id;
        report.lane = Some(lane);
        report.charges = vec![self.shared.unrecorded.charge(&self.unrecorded, report.content_bytes())];
        self.reports.send(report);
    }
}
