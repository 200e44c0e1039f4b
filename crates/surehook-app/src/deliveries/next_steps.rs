//! Diagnoses a delivery or dead letter: why it waits, why it failed, and which steps apply in its current state.

use serde::{Deserialize, Serialize};
use surehook_core::model::alerts::problem::advice::unhandled_event_steps;
use surehook_core::model::outcome::delivery::{DeliveryFacts, LaneState, Wait};
use surehook_core::model::outcome::failure::CauseKind;
use surehook_core::model::outcome::text::failure::SIGNATURE_FIX;
use surehook_core::model::outcome::{DeliveryOutcome, text};
use surehook_outbox::model::end_reason::EndReason;
use surehook_outbox::model::endpoint::EndpointState;
use surehook_outbox::model::subject::subject_of;
use surehook_outbox::store::operate::dead_letters::find_dead_letter;
use surehook_outbox::store::operate::{self, Attempt, DeadLetter, DeadLetterReason, DeadLetterState, Replayed};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::diagnosis::Action;
use crate::diagnosis::cause::{Cause, may_reject_signature};
use crate::diagnosis::waiting::Waiting;
use crate::outcomes::DeliveryReading;
use crate::wording::{count, when};
use crate::{App, AppError, deployments, endpoints};

/// The reason for a delivery's status, and the next steps.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Diagnosis {
    /// The status in plain words.
    pub summary: String,
    /// Set for a pending delivery.
    pub waiting: Option<Waiting>,
    /// The last failure of this delivery, or of the one that it is queued behind.
    pub cause: Option<Cause>,
    /// Other facts that affect the next step.
    pub notes: Vec<String>,
    /// Suggested steps: fixes first, then alternatives for the delivery itself.
    pub actions: Vec<Action>,
}

impl Diagnosis {
    fn new(summary: impl Into<String>) -> Self {
        Self { summary: summary.into(), waiting: None, cause: None, notes: Vec::new(), actions: Vec::new() }
    }

    /// All sentences in reading order, each with a label.
    pub fn statements(&self) -> Vec<(&'static str, String)> {
        let mut statements = vec![("status", self.summary.clone())];
        statements.extend(self.waiting.iter().map(|waiting| ("waiting", waiting.message.clone())));
        if let Some(Cause { message, error, fix, .. }) = self.cause.clone() {
            statements.extend([("cause", message), ("error", error), ("fix", fix)]);
        }
        statements.extend(self.notes.iter().map(|note| ("note", note.clone())));
        statements
    }

    async fn suggest_fixes(&mut self, app: &App, facts: &DeliveryFacts, made: &[Attempt]) -> Result<(), AppError> {
        if let Some(cause) = self.cause.as_ref().filter(|_| facts.endpoint_state != EndpointState::Removed) {
            self.actions.extend(cause.actions(&facts.delivery.endpoint_name, &facts.delivery.webhook_url));
            // A hook may deploy on any request.
            if !deployments::sql::deploying(&app.database, &[facts.delivery.endpoint_id]).await?.is_empty() {
                self.actions.retain(|action| !matches!(action, Action::TestEndpoint { .. }));
            }
            if let Some(status) = cause.status_code.filter(|_| cause.kind == CauseKind::Redirect && app.actor.is_admin)
            {
                let endpoint = endpoints::find(app, &facts.delivery.endpoint_name).await?;
                self.notes.extend(endpoints::accept_redirect_advice(&endpoint, status));
            }
        }
        if self.cause.as_ref().is_some_and(|cause| cause.status_code == Some(403)) {
            let response = made.last().and_then(|attempt| attempt.response_body.as_deref());
            if response.is_some_and(may_reject_signature) {
                self.notes.push(format!("The receiver itself may have rejected the signature. {SIGNATURE_FIX}"));
            } else {
                self.actions.retain(|action| !matches!(action, Action::SetSecret { .. }));
            }
        }
        // The redirect's target has neither the URL's credentials nor its template, so adopting it would drop them.
        if let Some(position) = self.actions.iter().position(|action| matches!(action, Action::SetUrl { .. })) {
            let endpoint = endpoints::show(app, &facts.delivery.endpoint_name).await?.endpoint;
            if endpoint.record.options.basic_auth || endpoint.template.path.is_some() {
                self.actions.remove(position);
            }
        }
        Ok(())
    }
}

pub(super) async fn of_delivery(
    app: &App,
    DeliveryReading { facts, outcome }: &DeliveryReading,
    made: &[Attempt],
) -> Result<Diagnosis, AppError> {
    let delivery = &facts.delivery;
    let attempts = count(delivery.attempts, "attempt", "attempts");
    let mut cause = last_failure(app, delivery.delivery_id).await?;
    let summary = match &outcome.delivery {
        DeliveryOutcome::Absent(absence) => absence.reason().to_owned(),
        DeliveryOutcome::Pending(wait) => return of_pending(app, facts, wait, made).await,
        DeliveryOutcome::Dead { .. } => match dead_letter(app, delivery.delivery_id).await? {
            Some(letter) => return of_dead_letter(app, &letter, Some(facts), made).await,
            None => format!("Became a dead letter after {attempts}. The dead letter has expired."),
        },
        DeliveryOutcome::Delivered { at } => {
            // A timeout still matters after a success, because it explains a duplicate.
            cause = cause.filter(|cause| cause.kind == CauseKind::Timeout);
            format!("Delivered {} after {attempts}.", when(*at, facts.as_of))
        }
        DeliveryOutcome::Ended(EndReason::LeftToForge | EndReason::WithheldByGate) => match &outcome.deployment {
            Some(deployment) => {
                format!("Withheld: {}.", text::deployment_detail(deployment, &outcome.delivery, facts.as_of))
            }
            None => "Withheld, because the CI server gets this event from the forge.".into(),
        },
        DeliveryOutcome::Ended(EndReason::StaleAlert) => {
            "Skipped, because its alert was resolved before it could be delivered.".into()
        }
        DeliveryOutcome::Ended(EndReason::ForeignEvent) => {
            "Skipped, because it is neither an event of the endpoint's owner nor in its scopes.".into()
        }
        DeliveryOutcome::Ended(EndReason::Operator) => "Skipped by an operator. It will not be sent.".into(),
        DeliveryOutcome::Cancelled => "Cancelled because its endpoint was removed.".into(),
    };
    Ok(Diagnosis { cause, ..Diagnosis::new(summary) })
}

async fn of_pending(app: &App, facts: &DeliveryFacts, wait: &Wait, made: &[Attempt]) -> Result<Diagnosis, AppError> {
    let progress = match (facts.ahead, facts.head_attempts) {
        (0, 0) => "not sent yet".into(),
        (0, attempts) => count(attempts, "failed attempt", "failed attempts"),
        (ahead, _) => format!("behind {}", count(ahead, "earlier delivery", "earlier deliveries")),
    };
    let mut diagnosis =
        Diagnosis::new(format!("Pending: queued {}, {progress}.", when(facts.delivery.created_at, facts.as_of)));
    diagnosis.cause = wait.failure.clone().map(Cause::new);
    if let Some(head) = facts.head_delivery_id {
        diagnosis.notes.push(format!("Deliveries are sent in order. The one being tried first is {head}."));
        diagnosis.actions.push(Action::Explain { delivery_id: head });
    } else if facts.endpoint_state != EndpointState::Removed {
        diagnosis.notes.extend(super::attempts_left::note(app, facts, made).await?);
    }

    diagnosis.suggest_fixes(app, facts, made).await?;
    let is_not_found = diagnosis.cause.as_ref().is_some_and(|cause| cause.status_code == Some(404));
    if is_not_found && app.actor.is_admin && facts.endpoint_state != EndpointState::Removed {
        diagnosis.notes.extend(unhandled_event_steps(&facts.delivery.endpoint_name));
    }

    diagnosis.waiting = Some(Waiting::new(&wait.obstacle, facts.as_of));
    diagnosis.actions.extend(diagnosis.waiting.iter().flat_map(|waiting| waiting.actions(facts)));
    Ok(diagnosis)
}

/// `facts` is `None` if the dead letter has outlived its delivery.
pub(super) async fn of_dead_letter(
    app: &App,
    letter: &DeadLetter,
    facts: Option<&DeliveryFacts>,
    made: &[Attempt],
) -> Result<Diagnosis, AppError> {
    let delivery_id = letter.replaced_by.unwrap_or(letter.delivery_id);
    let replayed =
        |summary: &str| Diagnosis { actions: vec![Action::Explain { delivery_id }], ..Diagnosis::new(summary) };
    let state = match letter.state {
        DeadLetterState::Delivered => return Ok(Diagnosis::new("A replay was delivered.")),
        DeadLetterState::Replaying => return Ok(replayed("A replay is pending.")),
        DeadLetterState::Replaced => return Ok(replayed(&format!("Replayed under the new id {delivery_id}."))),
        DeadLetterState::Dead => "It is no longer retried automatically.",
        DeadLetterState::Dismissed => "It was dismissed.",
    };
    let attempts = count(letter.attempts, "attempt", "attempts");
    let mut diagnosis =
        Diagnosis::new(format!("Became a dead letter after {attempts} ({}). {state}", reason_label(letter.reason)));
    diagnosis.cause = last_failure(app, letter.delivery_id).await?;
    if let Some(facts) = facts {
        diagnosis.suggest_fixes(app, facts, made).await?;
        if facts.delivery.webhook_url != letter.url && !letter.url.ends_with(crate::views::mask::HIDDEN) {
            diagnosis.notes.push(format!("The endpoint's URL has since changed to {}", facts.delivery.webhook_url));
            diagnosis.actions.retain(|action| !matches!(action, Action::SetUrl { .. }));
        }
        if facts.endpoint_state == EndpointState::Paused {
            diagnosis.notes.push("The endpoint is paused, so a replay will wait.".into());
            diagnosis.actions.push(Action::ResumeEndpoint { endpoint: facts.delivery.endpoint_name.clone() });
        }
    }
    let needs_rollback = Box::pin(deployments::needs_rollback(&app.database, delivery_id)).await?;
    match operate::replay_refusal(&app.database, delivery_id, Some(subject_of)).await? {
        None | Some(Replayed::Outdated { .. }) if needs_rollback => {
            diagnosis.notes.push(deployments::rollback_hint(delivery_id));
        }
        None => diagnosis.actions.push(Action::Replay { delivery_id, force: false }),
        Some(Replayed::Outdated { by, published, subject }) => {
            let newer = describe_newer(&subject, by, published);
            diagnosis.notes.push(format!("{newer}."));
            diagnosis.actions.push(Action::Replay { delivery_id, force: true });
        }
        Some(Replayed::EndpointRemoved) => {
            diagnosis.notes.push("It cannot be replayed: its endpoint was removed.".into());
        }
        Some(_) => diagnosis.notes.push("It cannot be replayed: its body is no longer stored.".into()),
    }
    if facts.is_some_and(|facts| facts.lane == LaneState::Blocked && facts.delivery.is_head) {
        diagnosis.notes.push("It blocks later deliveries until it is replayed or skipped.".into());
        diagnosis.actions.push(Action::Skip { delivery_id });
    } else if letter.state == DeadLetterState::Dead {
        diagnosis.actions.push(Action::Dismiss { delivery_id });
    }
    Ok(diagnosis)
}

fn reason_label(reason: DeadLetterReason) -> &'static str {
    match reason {
        DeadLetterReason::MaxAttempts => "attempt limit reached",
        DeadLetterReason::MaxUnanswered => "too many timeouts or connection failures",
        DeadLetterReason::MaxAge => "retry period expired",
        DeadLetterReason::RowMissing => "stored data is missing",
        DeadLetterReason::CrashedWorker => "workers crashed while sending it",
        DeadLetterReason::Outdated => "outdated after a restore",
    }
}

async fn last_failure(app: &App, delivery_id: uuid::Uuid) -> Result<Option<Cause>, AppError> {
    let mut failures = crate::diagnosis::sql::causes::last_failures(&app.database, &[delivery_id]).await?;
    Ok(failures.remove(&delivery_id).map(Cause::new))
}

/// Describes the newer delivery of [`Replayed::Outdated`].
pub(crate) fn describe_newer(subject: &str, by: Uuid, is_published: bool) -> String {
    if by.is_nil() {
        return format!("A newer event for {subject} may have been delivered (that history has expired)");
    }
    let state = if is_published { "was delivered" } else { "is pending or was withheld" };
    format!("A newer event for {subject} {state} (delivery {by})")
}

/// A dead letter without its body.
pub(crate) async fn dead_letter(app: &App, id: Uuid) -> Result<Option<DeadLetter>, AppError> {
    Ok(find_dead_letter(&app.database.session().await?, id).await?)
}
