//! The retry policy: decides the next step from an attempt's result and the delivery's history. Time and jitter are
//! parameters.
//!
//! A *rejection* concerns the message, and [`Policy::max_attempts`] of them dead-letter it. A *transient failure*
//! concerns the network or the receiver's availability. It counts only if other deliveries succeeded meanwhile, so an
//! outage of any length dead-letters nothing.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantNames};

use crate::model::delivery_options::Conflict;
use crate::model::endpoint::{Endpoint, PAGERDUTY};

/// The longest wait that a `Retry-After` can ask for.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// Delays after successive rejections. Together they outlast a receiver's restart.
const REJECTION_DELAYS_S: [u64; 4] = [5, 30, 120, 300];

/// Delays after transient failures grow from one second to this.
const TRANSIENT_DELAY_MAX_S: u64 = 60;

/// Delays after successive rejections at an endpoint with an owner. Together they take about a day. The fourth attempt
/// comes just after a minute, when the owner is notified.
const OWNED_REJECTION_DELAYS_S: [u64; 10] = [5, 25, 60, 300, 1_800, 3_600, 7_200, 14_400, 28_800, 36_000];

/// An endpoint with an owner gets at least this many retries within its `disable_after_s`, because only a failed request
/// disables it.
const RETRIES_BEFORE_DISABLING: u32 = 4;

/// The minimum range of the jitter, if `retry_max_delay` allows it.
const SPREAD_MIN: Duration = Duration::from_secs(1);

/// How many retries of a delivery can be quick.
pub(crate) const QUICK_RETRIES: u32 = 3;

/// The shortest quick wait. It doubles with each retry, and jitter adds up to as much again.
const QUICK_DELAY: Duration = Duration::from_millis(50);

/// The delays between attempts, before `retry_max_delay` and jitter.
#[derive(Clone, Copy)]
pub(crate) struct Schedule {
    rejection_delays_s: &'static [u64],
    transient_delay_max_s: u64,
    /// See [`super::waiting`]. The failures of an endpoint with an owner cause no page.
    pub(super) has_fresh_attempt: bool,
}

impl Schedule {
    pub(super) const GENERAL: Self = Self {
        rejection_delays_s: &REJECTION_DELAYS_S,
        transient_delay_max_s: TRANSIENT_DELAY_MAX_S,
        has_fresh_attempt: true,
    };
    pub(super) const OWNED: Self =
        Self { rejection_delays_s: &OWNED_REJECTION_DELAYS_S, transient_delay_max_s: 36_000, has_fresh_attempt: false };

    /// The wait after the last attempt that `head` includes.
    pub(super) fn wait(&self, head: &Head, was_rejected: bool) -> Duration {
        if was_rejected {
            let index = (head.strikes as usize).clamp(1, self.rejection_delays_s.len()) - 1;
            return Duration::from_secs(self.rejection_delays_s[index]);
        }
        let failures = head.attempts.saturating_sub(head.strikes).saturating_sub(1);
        Duration::from_secs(1u64.checked_shl(failures).unwrap_or(u64::MAX).min(self.transient_delay_max_s))
    }
}

/// The longest wait between attempts or probes at an endpoint with an owner. `None` if it has no owner.
pub(crate) fn owned_delay_max(endpoint: &Endpoint) -> Option<Duration> {
    endpoint.owner.as_ref()?;
    let disable_after = endpoint.disable_after_s.map(|seconds| Duration::from_secs(seconds.unsigned_abs().into()));
    let share = disable_after.map_or(Duration::MAX, |time| (time / RETRIES_BEFORE_DISABLING).max(SPREAD_MIN));
    Some(Policy::of(endpoint).retry_max_delay.min(share))
}

/// The limits of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Rejections allowed before dead-lettering.
    pub max_attempts: u32,
    /// Counted transient failures allowed before dead-lettering.
    pub max_unanswered: u32,
    /// Counts every transient failure, even if no other delivery succeeds.
    pub count_every_silence: bool,
    /// A delivery first attempted longer ago than this is dead-lettered at its next failure, if others succeed.
    pub max_age: Duration,
    /// The longest delay between attempts, unless `Retry-After` asks for more.
    pub retry_max_delay: Duration,
    /// The meaning of a 409 response.
    pub conflict: Conflict,
}

impl Policy {
    pub(crate) fn of(endpoint: &Endpoint) -> Self {
        Self {
            max_attempts: endpoint.max_attempts.unsigned_abs(),
            max_unanswered: endpoint.max_unanswered.unsigned_abs(),
            count_every_silence: endpoint.count_every_silence,
            max_age: Duration::from_secs(endpoint.max_age_s.unsigned_abs().into()),
            retry_max_delay: Duration::from_millis(endpoint.retry_max_delay_ms.unsigned_abs().into()),
            conflict: endpoint.conflict,
        }
    }
}

/// The attempt history of the first pending delivery in a lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// Requests made.
    pub attempts: u32,
    /// Rejected attempts.
    pub strikes: u32,
    /// Counted transient failures.
    pub unanswered: u32,
    /// The receiver may have accepted an earlier attempt unseen.
    pub may_have_arrived: bool,
    /// The time since the first attempt.
    pub age: Duration,
    /// Whether another delivery to the endpoint succeeded since this one's last attempt.
    pub others_got_through: bool,
}

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptResponse {
    /// An HTTP status and the `Retry-After` delay.
    Status(u16, Option<Duration>),
    /// No request was made, because the stored URL or a header is not valid in HTTP.
    Unsendable,
    /// There was no readable response.
    Silence {
        /// Whether the request may have reached the receiver.
        sent: bool,
    },
}

impl AttemptResponse {
    /// Whether the receiver may have accepted the request although the attempt failed. Its response can be lost, or
    /// replaced by a gateway's error. Any other status is the receiver's own answer, or shows that it was not reached.
    pub fn may_hide_success(self) -> bool {
        match self {
            Self::Silence { sent } => sent,
            Self::Status(status, _) => matches!(status, 502 | 504 | 520 | 524),
            Self::Unsendable => false,
        }
    }
}

/// The classification of an attempt, stored in `outbox_attempts.outcome`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum AttemptOutcome {
    /// 2xx.
    Success,
    /// A 409 that indicates a duplicate.
    Conflict,
    /// The receiver rejected the delivery.
    Strike,
    /// No response.
    Unanswered,
    /// 408, 429, 502 to 504, 520 to 524, or 530: the receiver or a gateway is busy or unavailable.
    Busy,
    /// 410: the receiver accepts no more webhooks.
    Gone,
    /// No request was made.
    NotSent,
}

impl AttemptOutcome {
    /// The value stored in the database.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Why a delivery was dead-lettered, stored in `outbox_dlq.reason`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, Display, EnumString, IntoStaticStr, VariantNames, Serialize, Deserialize,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum DeadLetterReason {
    /// Too many rejections.
    MaxAttempts,
    /// Too many transient failures while other deliveries succeeded.
    MaxUnanswered,
    /// Retried for too long while other deliveries succeeded.
    MaxAge,
    /// Its row or body is missing.
    RowMissing,
    /// Three workers crashed while handling it.
    CrashedWorker,
    /// It was pending after a restore, and its ref had a newer push.
    Outdated,
}

/// The next step for the delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// It was delivered.
    Published,
    /// Retry after this delay.
    Retry(Duration),
    /// Move it to the dead-letter queue.
    Dead(DeadLetterReason),
    /// Pause the endpoint until an operator resumes it.
    PauseEndpoint,
}

/// The retry policy's decision on one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// The classification of the attempt.
    pub outcome: AttemptOutcome,
    /// The updated history. `age` and `others_got_through` are unchanged.
    pub head: Head,
    /// The next step for the delivery.
    pub next: Next,
}

/// Applies the policy to one attempt. `jitter` returns a random number in `0.0..1.0` and is called only for a retry.
pub fn evaluate(policy: &Policy, head: Head, answer: AttemptResponse, jitter: impl FnOnce() -> f64) -> Verdict {
    evaluate_as(classify(policy, &head, answer), policy, Schedule::GENERAL, head, answer, jitter)
}

/// [`evaluate`] with the statuses that mean something else at this endpoint.
pub(crate) fn evaluate_for(
    endpoint: &Endpoint,
    head: Head,
    answer: AttemptResponse,
    jitter: impl FnOnce() -> f64,
) -> Verdict {
    let (policy, schedule) = limits_of(endpoint);
    let policy = &policy;
    match answer {
        AttemptResponse::Status(status, _) if endpoint.accept_statuses.contains(&status.into()) => {
            evaluate_as(AttemptOutcome::Success, policy, schedule, head, answer, jitter)
        }
        // A page must outlast an outage of its receiver. PagerDuty asks clients to retry every 5xx and never a 400.
        AttemptResponse::Status(500..=599, _)
            if endpoint.format == PAGERDUTY || endpoint.purpose().duty.carries_alerts() =>
        {
            evaluate_as(AttemptOutcome::Busy, policy, schedule, head, answer, jitter)
        }
        AttemptResponse::Status(400, _) if endpoint.format == PAGERDUTY => {
            evaluate(&Policy { max_attempts: 1, ..*policy }, head, answer, jitter)
        }
        _ => evaluate_as(classify(policy, &head, answer), policy, schedule, head, answer, jitter),
    }
}

/// Like [`evaluate_for`], for a response that is known to mean that the receiver is unavailable.
pub(crate) fn evaluate_unavailable(
    endpoint: &Endpoint,
    head: Head,
    answer: AttemptResponse,
    jitter: impl FnOnce() -> f64,
) -> Verdict {
    let (policy, schedule) = limits_of(endpoint);
    evaluate_as(AttemptOutcome::Busy, &policy, schedule, head, answer, jitter)
}

pub(crate) fn limits_of(endpoint: &Endpoint) -> (Policy, Schedule) {
    match owned_delay_max(endpoint) {
        Some(retry_max_delay) => (Policy { retry_max_delay, ..Policy::of(endpoint) }, Schedule::OWNED),
        None => (Policy::of(endpoint), Schedule::GENERAL),
    }
}

/// A shorter wait for an endpoint that was healthy a moment ago, if the failure looks like a single lost request.
///
/// Quick retries replace the first steps of the backoff instead of adding to them, which spares an endpoint that went down.
pub(crate) fn quick_delay(
    policy: &Policy,
    verdict: &Verdict,
    answer: AttemptResponse,
    jitter: impl FnOnce() -> f64,
) -> Option<Duration> {
    let Next::Retry(usual) = verdict.next else { return None };
    let is_transient = match answer {
        AttemptResponse::Silence { sent } => sent,
        AttemptResponse::Status(404 | 429, _) | AttemptResponse::Status(_, Some(_)) | AttemptResponse::Unsendable => {
            false
        }
        AttemptResponse::Status(_, None) => verdict.outcome == AttemptOutcome::Busy,
    };
    let earlier_attempts = verdict.head.attempts.saturating_sub(1);
    // Where every failure counts towards a dead letter, quick retries would use up the allowance.
    (is_transient && earlier_attempts < QUICK_RETRIES && !policy.count_every_silence)
        .then(|| (QUICK_DELAY * 2u32.pow(earlier_attempts)).mul_f64(1.0 + jitter()).min(usual))
}

fn evaluate_as(
    outcome: AttemptOutcome,
    policy: &Policy,
    schedule: Schedule,
    head: Head,
    answer: AttemptResponse,
    jitter: impl FnOnce() -> f64,
) -> Verdict {
    let head = Head { attempts: head.attempts + 1, ..head };
    match outcome {
        AttemptOutcome::Success | AttemptOutcome::Conflict => Verdict { outcome, head, next: Next::Published },
        AttemptOutcome::Gone => Verdict { outcome, head, next: Next::PauseEndpoint },
        AttemptOutcome::Strike => evaluate_rejection(policy, schedule, head, answer, jitter),
        AttemptOutcome::Unanswered | AttemptOutcome::Busy | AttemptOutcome::NotSent => {
            evaluate_transient(policy, schedule, head, answer, outcome, jitter)
        }
    }
}

fn classify(policy: &Policy, head: &Head, answer: AttemptResponse) -> AttemptOutcome {
    match answer {
        AttemptResponse::Silence { .. } => AttemptOutcome::Unanswered,
        AttemptResponse::Status(200..=299, _) => AttemptOutcome::Success,
        AttemptResponse::Status(409, _) => match policy.conflict {
            Conflict::Success => AttemptOutcome::Conflict,
            Conflict::Auto if head.may_have_arrived => AttemptOutcome::Conflict,
            Conflict::Auto | Conflict::Strike => AttemptOutcome::Strike,
        },
        AttemptResponse::Status(410, _) => AttemptOutcome::Gone,
        AttemptResponse::Status(408 | 429 | 502..=504 | 520..=524 | 530, _) => AttemptOutcome::Busy,
        AttemptResponse::Status(..) | AttemptResponse::Unsendable => AttemptOutcome::Strike,
    }
}

fn evaluate_rejection(
    policy: &Policy,
    schedule: Schedule,
    head: Head,
    answer: AttemptResponse,
    jitter: impl FnOnce() -> f64,
) -> Verdict {
    let head = Head { strikes: head.strikes + 1, ..head };
    let next = if head.strikes >= policy.max_attempts {
        Next::Dead(DeadLetterReason::MaxAttempts)
    } else if too_old(policy, &head) {
        Next::Dead(DeadLetterReason::MaxAge)
    } else {
        Next::Retry(delay(policy, schedule.wait(&head, true), answer, jitter()))
    };
    Verdict { outcome: AttemptOutcome::Strike, head, next }
}

fn evaluate_transient(
    policy: &Policy,
    schedule: Schedule,
    head: Head,
    answer: AttemptResponse,
    outcome: AttemptOutcome,
    jitter: impl FnOnce() -> f64,
) -> Verdict {
    let counts = policy.count_every_silence || head.others_got_through;
    let head = Head {
        unanswered: head.unanswered + u32::from(counts),
        may_have_arrived: head.may_have_arrived || answer.may_hide_success(),
        ..head
    };
    let next = if head.unanswered >= policy.max_unanswered {
        Next::Dead(DeadLetterReason::MaxUnanswered)
    } else if too_old(policy, &head) {
        Next::Dead(DeadLetterReason::MaxAge)
    } else {
        Next::Retry(delay(policy, schedule.wait(&head, false), answer, jitter()))
    };
    Verdict { outcome, head, next }
}

/// Age counts only while other deliveries succeed, so that nothing expires during an outage.
fn too_old(policy: &Policy, head: &Head) -> bool {
    head.others_got_through && head.age > policy.max_age
}

/// The last quarter of the delay is jitter, so that deliveries that failed together do not retry together.
/// `Retry-After` is a lower bound, with up to a tenth added as jitter. See [`SPREAD_MIN`] for short delays.
pub(super) fn delay(policy: &Policy, wanted: Duration, answer: AttemptResponse, jitter: f64) -> Duration {
    let jitter = jitter.clamp(0.0, 1.0);
    let wanted = wanted.min(policy.retry_max_delay);
    let fixed = wanted.mul_f64(0.75);
    let spread = (wanted - fixed).max(SPREAD_MIN).min(policy.retry_max_delay - fixed);
    let own = fixed + spread.mul_f64(jitter);
    let AttemptResponse::Status(_, Some(requested)) = answer else { return own };
    let requested = requested.min(RETRY_AFTER_MAX);
    own.max(requested + requested.mul_f64(0.1).max(SPREAD_MIN).mul_f64(jitter))
}

/// Parses `Retry-After`: seconds, or an HTTP date relative to the Unix time `now_s`. Returns `None` for a value that is
/// malformed, not positive, or in the past.
pub fn parse_retry_after(value: &[u8], now_s: i64) -> Option<Duration> {
    let text = std::str::from_utf8(value).ok()?.trim();
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) {
        let seconds = text.parse::<u64>().unwrap_or(u64::MAX).min(RETRY_AFTER_MAX.as_secs());
        return (seconds > 0).then(|| Duration::from_secs(seconds));
    }
    let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
    let ahead = u64::try_from(date.as_second().checked_sub(now_s)?).ok()?;
    (ahead > 0).then(|| Duration::from_secs(ahead).min(RETRY_AFTER_MAX))
}

#[cfg(test)]
#[path = "retry_test.rs"]
mod tests;
