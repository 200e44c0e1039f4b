//! The first steps for one problem: those of its kind, adapted to its cause.
//!
//! For example, `circuit_open` says to restore the receiver. If the outbound proxy refused the connection, the receiver
//! was never contacted, so the steps name the proxy instead.

use uuid::Uuid;

use super::{Cause, Kind, Member, Problem};
use crate::model::wording::short_id;

/// The step after a failure of the outbound proxy.
pub const PROXY_FIX: &str = "Check the address and credentials in outbound.proxy, and that the proxy allows CONNECT \
    to the receiver's host and port. To bypass the proxy, add the host to outbound.no_proxy.";

const EXPLAIN: &str = "Show the receiver's response: surehook delivery explain DELIVERY";
const CHECK_RESOLVER: &str = "If several hosts are affected, check this server's DNS resolver.";
const STILL_WORKING: &str = "The receiver may still be working on a webhook that timed out. \
    If it needs longer: surehook endpoint set {name} --timeout 10m";
const REPLAY_LATER: &str =
    "If surehook has given up by then, replay the dead letters: surehook dlq replay --endpoint {name}";
const UNSUBSCRIBE: &str = "If the receiver responds with 404 to events that it does not handle, list only the types \
    that it does: surehook endpoint set {name} --event-type TYPE";
/// A change of the event types does not affect the deliveries that are already queued.
const STOP_WAITING: &str = "Then let the queued ones become dead letters, so that later deliveries continue: \
    surehook endpoint set {name} --not-found reject";

/// What the steps depend on, besides the kind of the problem and the name of its subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AdviceFacts {
    pub cause: Cause,
    /// Replaces `DELIVERY` in the commands.
    pub delivery_id: Option<Uuid>,
}

impl AdviceFacts {
    /// The facts of a problem with this cause. Its first member has the latest failure.
    pub fn new(cause: Cause, first_member: Option<&Member>) -> Self {
        match first_member {
            Some(member) => Self { cause: member.cause.or(cause), delivery_id: member.delivery_id },
            None => Self { cause, delivery_id: None },
        }
    }
}

impl Problem {
    /// The first steps to take.
    pub fn advice(&self) -> Vec<String> {
        self.kind.advice_for(&self.name, self.advice_facts())
    }

    pub fn advice_facts(&self) -> AdviceFacts {
        AdviceFacts::new(self.cause, self.members.first())
    }
}

impl Kind {
    /// The first steps for any problem of this kind, for the subject called `name`.
    pub fn advice(self, name: &str) -> Vec<String> {
        self.advice_for(name, AdviceFacts::default())
    }

    /// Like [`Self::advice`], for one problem.
    pub fn advice_for(self, name: &str, facts: AdviceFacts) -> Vec<String> {
        let delivery = facts.delivery_id.map_or("DELIVERY".to_owned(), short_id);
        let fill_in = |step: &str| step.replace("DELIVERY", &delivery).replace("{name}", name);

        let mut steps = self.steps(facts.cause);
        // The first step of these kinds only leads to the delivery. It has no response if it was not sent.
        let is_about_delivery = matches!(self, Self::DeadLetters | Self::EndpointFailing);
        if is_about_delivery && facts.delivery_id.is_some() && !matches!(facts.cause, Cause::Proxy | Cause::Restored) {
            steps[0] = EXPLAIN;
        }
        steps.into_iter().map(fill_in).collect()
    }

    fn steps(self, cause: Cause) -> Vec<&'static str> {
        use Kind::{AlertEndpointFailing, CircuitOpen, DeadLetters, EndpointFailing, OldestPending};

        match (cause, self) {
            (Cause::Proxy, AlertEndpointFailing | CircuitOpen | EndpointFailing | OldestPending) => vec![
                "Show the last error: surehook endpoint show {name}",
                PROXY_FIX,
                "Then try again: surehook endpoint retry {name}",
            ],
            (Cause::Proxy, DeadLetters) => vec![PROXY_FIX, "Then replay them: surehook dlq replay --endpoint {name}"],
            (Cause::Proxy, _) => [&[PROXY_FIX], self.remedy()].concat(),
            (Cause::DatabaseCopy, _) => vec![
                "If this database replaces the original, stop that and run: surehook restore --resume",
                "If it is for staging or a test: surehook restore --paused",
            ],
            (Cause::Restored, DeadLetters) => vec![
                "List them: surehook dlq list --endpoint {name}",
                "After a restore, only the newest push of each ref is sent. If that is enough: \
                 surehook dlq dismiss --endpoint {name} --reason outdated",
                "The earlier ones would arrive after it, so a receiver that deploys would deploy an old commit. \
                 To send them to any other receiver: surehook dlq replay --endpoint {name} --reason outdated --force",
            ],
            (Cause::Timeout, CircuitOpen | DeadLetters | EndpointFailing | OldestPending) => {
                // It precedes the step that sends the webhook again.
                let mut steps = self.remedy().to_vec();
                steps.insert(1, STILL_WORKING);
                steps
            }
            (Cause::Dns, CircuitOpen | EndpointFailing) => [self.remedy(), &[CHECK_RESOLVER]].concat(),
            (Cause::Http(404), CircuitOpen | EndpointFailing | OldestPending) => {
                [self.remedy(), &[UNSUBSCRIBE, STOP_WAITING]].concat()
            }
            (Cause::Http(404), DeadLetters) => [self.remedy(), &[UNSUBSCRIBE]].concat(),
            // Native receivers and templates get no update about the dead letters that follow.
            (Cause::Http(_), EndpointFailing) => [self.remedy(), &[REPLAY_LATER]].concat(),
            _ => self.remedy().to_vec(),
        }
    }
}

/// The steps for deliveries that wait behind a 404, in case the endpoint's URL is correct.
pub fn unhandled_event_steps(endpoint: &str) -> [String; 2] {
    [UNSUBSCRIBE, STOP_WAITING].map(|step| step.replace("{name}", endpoint))
}
