//! The state machine of one watchdog condition: when it opens and resolves, and which message is due. Pure.

use std::time::{Duration, Instant};

use uuid::Uuid;

/// The longest delay between attempts to send a message.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    Healthy,
    /// Carries a description of the problem.
    Failing(String),
    /// The check was inconclusive, so the state does not change.
    Unknown,
}

/// A message for the receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// Carries the latest description.
    Trigger(String),
    Resolve,
}

/// A message that is due: the same id at every attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Due {
    pub(super) message: Message,
    pub(super) message_id: Uuid,
    pub(super) began: Instant,
    /// An earlier attempt at this message may have arrived.
    pub(super) may_have_arrived: bool,
}

/// The outcome of an attempt to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SendOutcome {
    Accepted,
    /// It is invalid, and sending it again would not help.
    Rejected,
    /// The attempt failed and will be retried.
    Failed {
        /// Whether the message may have arrived anyway.
        uncertain: bool,
        /// The value of `Retry-After`.
        wait: Option<Duration>,
    },
}

/// The state of the incident at the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Remote {
    Resolved,
    Trigger,
    /// A message was sent but not acknowledged.
    Unknown,
}

#[derive(Debug)]
pub(super) struct Incident {
    /// How long checks must fail before the incident opens.
    pub(super) hold: Duration,
    failing_since: Option<Instant>,
    /// The start and description of the open incident.
    open: Option<(Instant, String)>,
    remote: Remote,
    /// The receiver has accepted a trigger, and no resolve since.
    is_acknowledged: bool,
    message_id: Uuid,
    may_have_arrived: bool,
    is_rejected: bool,
    failures: u32,
    next_try: Option<Instant>,
}

impl Incident {
    /// With `may_be_open`, the first healthy check resolves an incident that an earlier process may have left open.
    pub(super) fn new(hold: Duration, may_be_open: bool) -> Self {
        Self {
            hold,
            failing_since: None,
            open: None,
            remote: if may_be_open { Remote::Unknown } else { Remote::Resolved },
            is_acknowledged: false,
            message_id: Uuid::new_v4(),
            may_have_arrived: false,
            is_rejected: false,
            failures: 0,
            next_try: None,
        }
    }

    /// An incident that an earlier process triggered.
    pub(super) fn inherited() -> Self {
        Self { remote: Remote::Trigger, is_acknowledged: true, ..Self::new(Duration::ZERO, false) }
    }

    pub(super) fn is_acknowledged(&self) -> bool {
        self.is_acknowledged
    }

    /// Whether it is open here, or may be open at the receiver.
    pub(super) fn is_active(&self) -> bool {
        self.is_open() || self.remote != Remote::Resolved
    }

    pub(super) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Records a check that ran from `began` to `now`. An unresponsive database makes that interval long.
    pub(super) fn observe(&mut self, reading: Reading, began: Instant, now: Instant) {
        match reading {
            Reading::Unknown => {}
            Reading::Healthy => {
                self.failing_since = None;
                if self.open.take().is_some() {
                    self.start_message();
                }
            }
            Reading::Failing(details) => {
                let since = *self.failing_since.get_or_insert(began);
                match &mut self.open {
                    Some((_, old)) => *old = details,
                    None if now.saturating_duration_since(since) >= self.hold => {
                        self.open = Some((since, details));
                        self.start_message();
                    }
                    None => {}
                }
            }
        }
    }

    /// The message to send now, if any.
    pub(super) fn due(&self, now: Instant) -> Option<Due> {
        if self.is_rejected || self.next_try.is_some_and(|at| now < at) {
            return None;
        }
        let (message, began) = match (&self.open, self.remote) {
            (Some((began, details)), Remote::Resolved | Remote::Unknown) => (Message::Trigger(details.clone()), *began),
            // Resolve only after a healthy check.
            (None, Remote::Trigger | Remote::Unknown) if self.failing_since.is_none() => (Message::Resolve, now),
            _ => return None,
        };
        Some(Due { message, message_id: self.message_id, began, may_have_arrived: self.may_have_arrived })
    }

    /// Records the outcome of an attempt.
    pub(super) fn record(&mut self, message: &Message, outcome: SendOutcome, now: Instant) {
        match (outcome, message) {
            (SendOutcome::Accepted, Message::Trigger(_)) => {
                self.remote = Remote::Trigger;
                self.is_acknowledged = true;
            }
            (SendOutcome::Accepted, Message::Resolve) => {
                self.remote = Remote::Resolved;
                self.is_acknowledged = false;
            }
            (SendOutcome::Failed { uncertain: true, .. }, _) => {
                self.remote = Remote::Unknown;
                self.may_have_arrived = true;
            }
            (SendOutcome::Rejected, _) => {
                self.remote = Remote::Unknown;
                self.is_rejected = true;
            }
            (SendOutcome::Failed { uncertain: false, .. }, _) => {}
        }
        self.next_try = match outcome {
            SendOutcome::Accepted | SendOutcome::Rejected => {
                self.failures = 0;
                None
            }
            SendOutcome::Failed { wait, .. } => {
                self.failures += 1;
                let pause = Duration::from_secs(1 << self.failures.saturating_sub(1).min(6)).min(RETRY_MAX);
                Some(now + pause.max(wait.unwrap_or_default().min(RETRY_MAX)))
            }
        };
    }

    /// Starts a new message, with its own id and no delay.
    fn start_message(&mut self) {
        self.message_id = Uuid::new_v4();
        self.may_have_arrived = false;
        self.is_rejected = false;
        self.failures = 0;
        self.next_try = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    fn failing() -> Reading {
        Reading::Failing("unavailable".into())
    }

    fn message(incident: &Incident, now: Instant) -> Option<Message> {
        incident.due(now).map(|due| due.message)
    }

    #[test]
    fn triggers_once_after_the_hold_and_resolves_once() {
        let start = Instant::now();
        let mut incident = Incident::new(10 * S, false);
        incident.observe(failing(), start, start);
        incident.observe(failing(), start + 9 * S, start + 9 * S);
        assert_eq!(message(&incident, start + 9 * S), None);
        incident.observe(failing(), start + 10 * S, start + 10 * S);
        let due = incident.due(start + 10 * S).unwrap();
        assert_eq!((due.message.clone(), due.began), (Message::Trigger("unavailable".into()), start));
        incident.record(&due.message, SendOutcome::Accepted, start + 10 * S);
        incident.observe(failing(), start + 20 * S, start + 20 * S);
        assert_eq!(message(&incident, start + 20 * S), None, "once");
        incident.observe(Reading::Unknown, start + 21 * S, start + 21 * S);
        assert!(incident.is_open());
        incident.observe(Reading::Healthy, start + 22 * S, start + 22 * S);
        let resolve = incident.due(start + 22 * S).unwrap();
        assert_eq!(resolve.message, Message::Resolve);
        assert_ne!(resolve.message_id, due.message_id);
        incident.record(&resolve.message, SendOutcome::Accepted, start + 22 * S);
        assert_eq!(message(&incident, start + 99 * S), None);
    }

    #[test]
    fn a_brief_failure_sends_nothing() {
        let start = Instant::now();
        let mut incident = Incident::new(10 * S, false);
        incident.observe(failing(), start, start);
        incident.observe(Reading::Healthy, start + 9 * S, start + 9 * S);
        incident.observe(failing(), start + 11 * S, start + 11 * S);
        incident.observe(failing(), start + 20 * S, start + 20 * S);
        assert_eq!(message(&incident, start + 20 * S), None);
    }

    #[test]
    fn retries_a_trigger_and_resolves_only_if_it_may_have_arrived() {
        let start = Instant::now();
        let mut incident = Incident::new(Duration::ZERO, false);
        incident.observe(failing(), start, start);
        let first = incident.due(start).unwrap();
        let not_arrived = SendOutcome::Failed { uncertain: false, wait: None };
        incident.record(&first.message, not_arrived, start);
        assert_eq!(incident.due(start), None);
        assert_eq!(incident.due(start + S).unwrap().message_id, first.message_id);
        incident.record(&first.message, SendOutcome::Failed { uncertain: false, wait: Some(20 * S) }, start + S);
        assert_eq!(incident.due(start + 20 * S), None, "Retry-After applies");
        incident.observe(Reading::Healthy, start + 5 * S, start + 5 * S);
        assert_eq!(incident.due(start + 30 * S), None, "the trigger never arrived");

        // A trigger that may have arrived must be resolved.
        incident.observe(failing(), start + 40 * S, start + 40 * S);
        let due = incident.due(start + 40 * S).unwrap();
        incident.record(&due.message, SendOutcome::Failed { uncertain: true, wait: None }, start + 40 * S);
        incident.observe(Reading::Healthy, start + 41 * S, start + 41 * S);
        assert_eq!(message(&incident, start + 41 * S), Some(Message::Resolve));
    }

    #[test]
    fn triggers_again_after_an_unacknowledged_resolve() {
        let start = Instant::now();
        let mut incident = Incident::new(Duration::ZERO, false);
        incident.observe(failing(), start, start);
        incident.record(&Message::Trigger("unavailable".into()), SendOutcome::Accepted, start);
        incident.observe(Reading::Healthy, start + S, start + S);
        incident.record(&Message::Resolve, SendOutcome::Failed { uncertain: true, wait: None }, start + S);
        incident.observe(failing(), start + 2 * S, start + 2 * S);
        assert_eq!(message(&incident, start + 2 * S), Some(Message::Trigger("unavailable".into())));
    }

    #[test]
    fn the_first_healthy_check_resolves_an_inherited_incident() {
        let start = Instant::now();
        let mut incident = Incident::new(5 * S, true);
        incident.observe(failing(), start, start);
        assert_eq!(message(&incident, start), None);
        incident.observe(Reading::Healthy, start + S, start + S);
        assert_eq!(message(&incident, start + S), Some(Message::Resolve));
    }
}
