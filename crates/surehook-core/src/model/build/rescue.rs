//! Decides what happens to an overdue build whose webhooks were withheld. Sending them is a *rescue*.

use jiff::SignedDuration;

use super::{Ending, ExpectationState, QUEUE_WAIT_MAX};

/// A newer push can come one deadline later, and then has two of its own.
const WAITED_DEADLINES_MAX: i64 = 3;

/// The state of the webhooks that one event has at one endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebhookState {
    Withheld,
    /// One is pending, or the deadline check may not have read its last attempt.
    Unsettled,
    /// They were sent, have failed or have expired, or there are none.
    Other,
}

/// What the later updates of a build's ref mean for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Successor {
    /// None of them has a build that an older webhook could cancel.
    None,
    /// The build of one is still expected, and will cover this one.
    Awaited,
    /// One has replaced this update, without covering it.
    Decided,
}

impl Successor {
    /// For a later update whose build has this state.
    pub fn of(state: ExpectationState, ending: Option<Ending>) -> Self {
        match (state, ending) {
            (ExpectationState::Expected, _) => Self::Awaited,
            (ExpectationState::Dismissed, Some(Ending::Declined | Ending::SkipRequested | Ending::Filtered)) => {
                Self::None
            }
            _ => Self::Decided,
        }
    }
}

/// The facts about a build that has no status at its deadline, and is not queued.
#[derive(Clone, Copy, Debug)]
pub struct OverdueBuild {
    pub webhooks: WebhookState,
    pub successor: Successor,
    /// The last read of its statuses failed.
    pub is_unreadable: bool,
    /// Its repository has not been fetched since the deadline, so a newer push may be unknown.
    pub awaits_poll: bool,
    /// It is a tag, and a build of its commit is only assumed to be another ref's. A rescue could release it twice.
    pub may_be_released: bool,
    /// The time since its webhooks were withheld.
    pub age: SignedDuration,
    /// The deadline for a first status.
    pub within_s: i32,
}

/// The outcome of [`OverdueBuild::decide`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RescueDecision {
    Send,
    Wait,
    Miss,
}

impl OverdueBuild {
    pub fn decide(self) -> RescueDecision {
        // A receiver that stays down has its own alert.
        if self.webhooks == WebhookState::Unsettled {
            return RescueDecision::Wait;
        }
        if self.successor == Successor::Awaited || self.is_unreadable || self.awaits_poll {
            // Otherwise a ref that gets a push within every deadline would never alert.
            let wait_max = QUEUE_WAIT_MAX + SignedDuration::from_secs(WAITED_DEADLINES_MAX * i64::from(self.within_s));
            return if self.age < wait_max { RescueDecision::Wait } else { RescueDecision::Miss };
        }
        if self.webhooks == WebhookState::Withheld && self.successor == Successor::None && !self.may_be_released {
            RescueDecision::Send
        } else {
            RescueDecision::Miss
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RescueDecision::{Miss, Send, Wait};
    use super::*;

    #[test]
    fn only_the_newest_withheld_webhook_is_sent_and_only_its_retries_wait_without_limit() {
        let lost = OverdueBuild {
            webhooks: WebhookState::Withheld,
            successor: Successor::None,
            is_unreadable: false,
            awaits_poll: false,
            may_be_released: false,
            age: SignedDuration::from_mins(5),
            within_s: 300,
        };
        let old = OverdueBuild { age: SignedDuration::from_hours(3), ..lost };
        for (build, expected) in [
            (lost, Send),
            (old, Send),
            (OverdueBuild { webhooks: WebhookState::Unsettled, ..old }, Wait),
            (OverdueBuild { webhooks: WebhookState::Other, ..lost }, Miss),
            (OverdueBuild { successor: Successor::Awaited, ..lost }, Wait),
            (OverdueBuild { successor: Successor::Awaited, ..old }, Miss),
            (OverdueBuild { successor: Successor::Decided, ..lost }, Miss),
            (OverdueBuild { is_unreadable: true, ..lost }, Wait),
            (OverdueBuild { may_be_released: true, ..lost }, Miss),
        ] {
            assert_eq!(build.decide(), expected, "{build:?}");
        }
    }
}
