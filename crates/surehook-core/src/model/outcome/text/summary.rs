//! The sentence with which the explanation of a delivery or a dead letter begins.

use surehook_outbox::model::end_reason::EndReason;
use surehook_outbox::store::operate::{DeadLetter, DeadLetterReason, DeadLetterState};

use super::deployment;
use crate::model::outcome::delivery::DeliveryFacts;
use crate::model::outcome::{DeliveryOutcome, Outcome};
use crate::model::wording::{count, when};

/// A dead letter that is still stored has a summary [of its own](of_dead_letter).
pub fn of_delivery(outcome: &Outcome, facts: &DeliveryFacts) -> String {
    let attempts = count(facts.delivery.attempts, "attempt", "attempts");
    let withholding = outcome.deployment.as_ref().and_then(deployment::reason);
    match &outcome.delivery {
        DeliveryOutcome::Absent(absence) => format!("Not sent: {}.", absence.reason()),
        DeliveryOutcome::Pending(wait) => {
            let progress = match (wait.ahead, wait.head_attempts) {
                (0, 0) => "not sent yet".into(),
                (0, attempts) => count(attempts, "failed attempt", "failed attempts"),
                (ahead, _) => format!("behind {}", count(ahead, "earlier delivery", "earlier deliveries")),
            };
            let verdict = withholding.map(|reason| format!(" The hook does not get it as it stands: {reason}."));
            let queued = when(facts.delivery.created_at, facts.as_of);
            format!("Pending: queued {queued}, {progress}.{}", verdict.unwrap_or_default())
        }
        DeliveryOutcome::Delivered { at } => format!("Delivered {} after {attempts}.", when(*at, facts.as_of)),
        DeliveryOutcome::Dead { .. } => format!("Became a dead letter after {attempts}. The dead letter has expired."),
        DeliveryOutcome::Ended(EndReason::LeftToForge | EndReason::WithheldByGate)
            if let Some(reason) = withholding =>
        {
            format!("Withheld: {reason}.")
        }
        DeliveryOutcome::Ended(reason) => ending(*reason).into(),
        DeliveryOutcome::Cancelled => "Cancelled because its endpoint was removed.".into(),
    }
}

pub fn of_dead_letter(letter: &DeadLetter) -> String {
    let state = match letter.state {
        DeadLetterState::Delivered => return "A replay was delivered.".into(),
        DeadLetterState::Replaying => return "A replay is pending.".into(),
        DeadLetterState::Replaced => {
            return format!("Replayed under the new id {}.", letter.replaced_by.unwrap_or(letter.delivery_id));
        }
        DeadLetterState::Dead => "It is no longer retried automatically.",
        DeadLetterState::Dismissed => "It was dismissed.",
    };
    let reason = match letter.reason {
        DeadLetterReason::MaxAttempts => "attempt limit reached",
        DeadLetterReason::MaxUnanswered => "too many timeouts or connection failures",
        DeadLetterReason::MaxAge => "retry period expired",
        DeadLetterReason::RowMissing => "stored data is missing",
        DeadLetterReason::CrashedWorker => "workers crashed while sending it",
        DeadLetterReason::Outdated => "outdated after a restore",
    };
    format!("Became a dead letter after {} ({reason}). {state}", count(letter.attempts, "attempt", "attempts"))
}

fn ending(reason: EndReason) -> &'static str {
    match reason {
        EndReason::LeftToForge => "Withheld, because the CI server gets this event from the forge.",
        EndReason::WithheldByGate => "Withheld, because the endpoint got only the newest update that was ready.",
        EndReason::StaleAlert => "Skipped, because its alert was resolved before it could be delivered.",
        EndReason::ForeignEvent => "Skipped, because it is neither an event of the endpoint's owner nor in its scopes.",
        EndReason::Operator => "Skipped by an operator. It will not be sent.",
    }
}
