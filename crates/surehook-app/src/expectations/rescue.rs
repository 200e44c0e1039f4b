//! Sends the withheld webhooks of a build that has not started, and withdraws them if they are no longer needed.

use jiff::Timestamp;
use surehook_core::model::build::rescue::{OverdueBuild, RescueDecision, Successor, WebhookState};
use surehook_core::model::build::{Coverage, ExpectationState};
use surehook_outbox::internal::endpoints::{BuildDeadline, SendMode};
use surehook_outbox::internal::event_webhooks::{self, EventWebhook};
use surehook_outbox::store::operate::{DeliveryStatus, ReplaySettings, Replayed};
use surehook_outbox::{Database, DatabaseError};
use surehook_store::build_checks::BuildCheck;
use surehook_store::build_rescues;
use surehook_store::expected_builds::ExpectedBuild;
use surehook_store::remotes::polls;

use super::redelivery::use_current_name;

/// The rescues of one run of the deadline check.
pub(super) struct Rescues<'a> {
    pub(super) database: &'a Database,
    pub(super) check: &'a BuildCheck,
}

impl Rescues<'_> {
    /// Handles a build that is about to become missing. It does so only after [`RescueDecision::Miss`].
    pub(super) async fn attempt(
        &self,
        build: &ExpectedBuild,
        deadline: &BuildDeadline,
        coverage: Coverage<'_>,
        due_at: Option<Timestamp>,
    ) -> Result<RescueDecision, DatabaseError> {
        // With `always`, the webhook was withheld before the option changed.
        let may_send = deadline.send != SendMode::Never && !build.is_sent;
        let has_started = build.expectation.started_at.or(coverage.started_at).is_some();
        if !may_send || has_started {
            return Ok(RescueDecision::Miss);
        }
        let webhooks = event_webhooks::list(self.database, build.endpoint_id, build.push.event_id).await?;
        let facts = build_rescues::facts(self.database, build).await?;
        let awaits_poll = facts.fetched_at.is_some() && facts.fetched_at < due_at;
        if awaits_poll && facts.can_request_poll {
            polls::request(&self.database.session().await?, build.push.repository_id).await?;
        }
        let is_tag = build.push.ref_name.starts_with("refs/tags/");
        let overdue = OverdueBuild {
            webhooks: state_of(&webhooks, self.check.checked_at),
            successor: successor(self.database, build, self.check.checked_at).await?,
            is_unreadable: facts.is_unreadable,
            awaits_poll,
            may_be_released: is_tag && coverage.assumed_for.is_some() && !facts.is_commit_rescued,
            age: self.check.alive_at.duration_since(build.delivered_at),
            within_s: deadline.within_s,
        };
        match overdue.decide() {
            RescueDecision::Send => self.send(build, deadline, &webhooks).await,
            decision => Ok(decision),
        }
    }

    /// Handles a rescue that has not been delivered. A late one could repeat a build, or cancel a newer one.
    pub(super) async fn review(&self, build: &ExpectedBuild, mode: SendMode) -> Result<(), DatabaseError> {
        let webhooks = event_webhooks::list(self.database, build.endpoint_id, build.push.event_id).await?;
        let is_needed = mode != SendMode::Never
            && build.expectation.state == ExpectationState::Expected
            && successor(self.database, build, self.check.checked_at).await? == Successor::None;
        match state_of(&webhooks, self.check.checked_at) {
            WebhookState::Unsettled | WebhookState::Other if is_needed => Ok(()),
            WebhookState::Unsettled => {
                let delivery_ids = Vec::from_iter(webhooks.iter().map(|webhook| webhook.delivery_id));
                event_webhooks::withdraw(&self.database.session().await?, &delivery_ids).await
            }
            WebhookState::Withheld | WebhookState::Other => build_rescues::forget(self.database, build).await,
        }
    }

    /// One transaction records the rescue and queues its webhooks, so a crash neither loses nor repeats it.
    async fn send(
        &self,
        build: &ExpectedBuild,
        deadline: &BuildDeadline,
        webhooks: &[EventWebhook],
    ) -> Result<RescueDecision, DatabaseError> {
        use_current_name(self.database, build).await?;
        let mut session = self.database.session().await?;
        let transaction = session.transaction().await?;
        if !build_rescues::start(&transaction, build).await? {
            return Ok(RescueDecision::Wait);
        }
        for webhook in webhooks {
            match event_webhooks::redeliver_in(&transaction, webhook.delivery_id, &ReplaySettings::default()).await? {
                Replayed::Appended { .. } => {}
                Replayed::AlreadyReplaying => return Ok(RescueDecision::Wait),
                _ => return Ok(RescueDecision::Miss),
            }
        }
        transaction.commit().await?;
        drop(session);
        crate::wake_workers(self.database).await;
        let endpoint = deadline.name.as_str();
        let repository = build.repository.as_str();
        let commit = build.push.commit_sha.as_str();
        tracing::info!(endpoint, repository, commit, "a build has not started; sending its webhook");
        Ok(RescueDecision::Send)
    }
}

/// The newest later update of the ref that needs a build. Attempts before `read_until` have their expected builds.
pub(super) async fn successor(
    database: &Database,
    build: &ExpectedBuild,
    read_until: Timestamp,
) -> Result<Successor, DatabaseError> {
    for (event_id, known) in build_rescues::later_updates(database, build).await? {
        match known {
            Some(Successor::None) => {}
            Some(successor) => return Ok(successor),
            None => {
                let webhooks = event_webhooks::list(database, build.endpoint_id, event_id).await?;
                if state_of(&webhooks, read_until) == WebhookState::Unsettled {
                    return Ok(Successor::Awaited);
                }
            }
        }
    }
    Ok(Successor::None)
}

fn state_of(webhooks: &[EventWebhook], read_until: Timestamp) -> WebhookState {
    let is_unsettled =
        |webhook: &EventWebhook| webhook.status == DeliveryStatus::Pending || webhook.ended_at >= Some(read_until);
    if webhooks.iter().any(is_unsettled) {
        WebhookState::Unsettled
    } else if !webhooks.is_empty() && webhooks.iter().all(|webhook| webhook.is_withheld) {
        WebhookState::Withheld
    } else {
        WebhookState::Other
    }
}
