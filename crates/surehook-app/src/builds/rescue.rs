//! Sends the withheld webhooks of a build that has not started, and withdraws them if they are no longer needed.

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::rescue::RescueObstacle;
use surehook_core::model::builds::verdict::{RescueFacts, RescueProof, WebhookState};
use surehook_core::model::builds::{BuildPolicy, ExpectationState};
use surehook_core::model::outcome::delivery::LaneState;
use surehook_outbox::model::end_reason::EndReason;
use surehook_outbox::store::operate::event_webhooks;
use surehook_outbox::store::operate::outdated::{rule, tags};
use surehook_outbox::store::operate::{DeliveryStatus, ReplaySettings, Replayed, redeliver};
use surehook_runtime::{Database, DatabaseError, Sql};
use surehook_store::forges::remotes::polls;

use super::evidence;
use super::redelivery::use_current_name;
use super::sql::deadline_checks::BuildCheck;
use super::sql::expected::{self, ExpectedBuild};
use super::sql::facts;
use super::sql::rescues::{self, RescueState};
use crate::deliveries::sql::webhooks::{self, EventWebhook};
use crate::outcomes::sql::deliveries;

/// A rescue starts only within this time after a poll and a read of the forge's statuses.
const EVIDENCE_AGE_MAX: SignedDuration = SignedDuration::from_secs(30);
/// Both are repeated this long before a retry, and at most this often.
const RETRY_LEAD: SignedDuration = SignedDuration::from_secs(10);
/// They are repeated this often while the time of the next attempt is unknown.
const UNSCHEDULED_INTERVAL: SignedDuration = SignedDuration::from_mins(2);

pub(super) fn may_be_rescued(build: &ExpectedBuild, policy: &BuildPolicy) -> bool {
    policy.may_rescue() && !build.is_sent
}

/// Whether the build is that of a tag which a higher version outdates.
pub(super) async fn has_higher_tag(client: &impl Sql, build: &ExpectedBuild) -> Result<bool, DatabaseError> {
    if !build.push.ref_name.starts_with("refs/tags/") {
        return Ok(false);
    }
    tags::has_higher_tag(client, build.endpoint_id, build.push.event_id).await
}

/// The rescues of one run of the deadline check.
pub(super) struct Rescues<'a> {
    pub(super) database: &'a Database,
    pub(super) check: &'a BuildCheck,
}

impl Rescues<'_> {
    /// The facts about a build that has been overdue since `due_at`. Requests the poll or read that they lack.
    pub(super) async fn facts(
        &self,
        build: &ExpectedBuild,
        policy: &BuildPolicy,
        due_at: Option<Timestamp>,
    ) -> Result<RescueFacts, DatabaseError> {
        let webhooks = webhooks::list(self.database, build.endpoint_id, build.push.event_id).await?;
        let webhooks = state_of(&webhooks, self.check.checked_at);
        if let Some(proof) = self.outdated(build).await? {
            return Ok(RescueFacts { webhooks, proof });
        }

        // A rescue needs proof that nothing builds the update, from evidence that is newer than the missed deadline.
        let state = rescues::state(self.database, build, policy.within_s()).await?;
        let fresh_since = due_at.max(self.ago(EVIDENCE_AGE_MAX));
        let proof = if webhooks != WebhookState::Withheld {
            RescueProof::Refuted(RescueObstacle::MayBeBuilt)
        } else if state.has_awaited_sibling {
            // The refs of one commit are rescued together, because the build of one could be mistaken for the other's.
            RescueProof::Pending(RescueObstacle::MayBeBuilt)
        } else if let Some(lack) = self.refresh(build, &state, fresh_since).await? {
            RescueProof::Pending(lack)
        } else {
            self.obstacle(build, policy, &state).await?.map_or(RescueProof::Complete, RescueProof::Refuted)
        };
        Ok(RescueFacts { webhooks, proof })
    }

    /// Handles a rescue that has not been delivered. A late one could repeat a build, or cancel a newer one.
    pub(super) async fn review(
        &self,
        build: &ExpectedBuild,
        policy: Option<&BuildPolicy>,
    ) -> Result<(), DatabaseError> {
        let webhooks = webhooks::list(self.database, build.endpoint_id, build.push.event_id).await?;

        // The rescue is needed for as long as its build is expected and nothing speaks against it.
        let mut is_needed = false;
        if let Some(policy) = policy.filter(|policy| may_be_rescued(build, policy))
            && build.expectation.state == ExpectationState::Expected
            && self.outdated(build).await?.is_none()
        {
            let state = rescues::state(self.database, build, policy.within_s()).await?;
            self.refresh_before_retry(build, &state).await?;
            is_needed = self.obstacle(build, policy, &state).await?.is_none();
        }

        // Withdraw the webhooks of an unneeded rescue. Its record is deleted only after they have settled.
        match state_of(&webhooks, self.check.checked_at) {
            WebhookState::Unsettled | WebhookState::Other if is_needed => Ok(()),
            WebhookState::Unsettled => {
                let delivery_ids = Vec::from_iter(webhooks.iter().map(|webhook| webhook.delivery_id));
                event_webhooks::withdraw(&self.database.session().await?, &delivery_ids).await
            }
            WebhookState::Withheld | WebhookState::Refused | WebhookState::Other => {
                rescues::forget(self.database, build).await
            }
        }
    }

    /// One transaction records the rescue and queues its webhooks, so a crash neither loses nor repeats it.
    /// Returns their new state.
    pub(super) async fn send(
        &self,
        build: &ExpectedBuild,
        policy: &BuildPolicy,
    ) -> Result<WebhookState, DatabaseError> {
        let webhooks = webhooks::list(self.database, build.endpoint_id, build.push.event_id).await?;
        // An operator may have just redelivered them.
        if state_of(&webhooks, self.check.checked_at) != WebhookState::Withheld {
            return Ok(WebhookState::Unsettled);
        }

        // The repository may have been renamed since the webhooks were withheld.
        use_current_name(self.database, build).await?;

        // Every early return rolls back, so either all webhooks are queued or none.
        let mut session = self.database.session().await?;
        let transaction = session.transaction().await?;
        if !rescues::start(&transaction, build).await? {
            return Ok(WebhookState::Unsettled);
        }
        for webhook in webhooks {
            match redeliver::redeliver_in(&transaction, webhook.delivery_id, &ReplaySettings::default()).await? {
                Replayed::Appended { .. } => {}
                Replayed::AlreadyReplaying => return Ok(WebhookState::Unsettled),
                _ => return Ok(WebhookState::Refused),
            }
        }
        transaction.commit().await?;
        drop(session);

        crate::wake_workers(self.database).await;
        let endpoint = policy.endpoint_name.as_str();
        let repository = build.repository.as_str();
        let commit = build.push.commit_sha.as_str();
        tracing::info!(endpoint, repository, commit, "a build has not started; sending its webhook");
        Ok(WebhookState::Unsettled)
    }

    /// `None` unless a newer event outdates the build's. That event's build can still cover it, or turn out to be unneeded.
    async fn outdated(&self, build: &ExpectedBuild) -> Result<Option<RescueProof>, DatabaseError> {
        let endpoint_id = build.endpoint_id;
        let session = self.database.session().await?;
        let Some(newer) = rule::outdating_event(&session, endpoint_id, build.push.event_id).await? else {
            let has_higher_tag = has_higher_tag(&session, build).await?;
            return Ok(has_higher_tag.then_some(RescueProof::Refuted(RescueObstacle::NewerTag)));
        };
        drop(session);

        // The outcome stays open until the newer event's build has started or ended.
        let is_awaited = match expected::find(self.database, endpoint_id, newer).await? {
            Some(newer) => newer.expectation.state == ExpectationState::Expected,
            None => {
                let webhooks = webhooks::list(self.database, endpoint_id, newer).await?;
                state_of(&webhooks, self.check.checked_at) == WebhookState::Unsettled
            }
        };

        let obstacle = RescueObstacle::Outdated;
        Ok(Some(if is_awaited { RescueProof::Pending(obstacle) } else { RescueProof::Refuted(obstacle) }))
    }

    async fn obstacle(
        &self,
        build: &ExpectedBuild,
        policy: &BuildPolicy,
        state: &RescueState,
    ) -> Result<Option<RescueObstacle>, DatabaseError> {
        let repository_id = build.push.repository_id;

        // The repository on disk shows which commits could have been built instead.
        let Some(mut evidence) = Box::pin(evidence::surroundings(self.database, build)).await? else {
            return Ok(Some(RescueObstacle::Unreadable));
        };

        // The database shows whether any of them was.
        evidence.statuses =
            facts::statuses_of(self.database, repository_id, &Vec::from_iter(evidence.commits())).await?;
        evidence.samples = facts::latest_statuses(self.database, repository_id).await?;
        evidence.has_unread_source = state.has_unread_source;
        evidence.sibling_rescued_at = state.sibling_rescued_at;

        Ok(evidence.obstacle(policy.context(), &policy.host))
    }

    /// Requests a poll, and a read of the statuses, unless they happened after `since`. Returns what is still lacking.
    async fn refresh(
        &self,
        build: &ExpectedBuild,
        state: &RescueState,
        since: Option<Timestamp>,
    ) -> Result<Option<RescueObstacle>, DatabaseError> {
        let needs_poll = state.fetched_at.is_some() && state.fetched_at < since;
        if needs_poll {
            if state.can_request_poll {
                polls::request(&self.database.session().await?, build.push.repository_id).await?;
            }
            return Ok(Some(RescueObstacle::Unfetched));
        }

        if build.is_on_forge && state.evidence_read_at < since {
            rescues::request_evidence(self.database, build).await?;
            return Ok(Some(RescueObstacle::Unreadable));
        }
        Ok(None)
    }

    /// Renews the evidence before the next attempt. While the CI server refuses a rescue, a person can run the build by
    /// hand or roll back.
    async fn refresh_before_retry(&self, build: &ExpectedBuild, state: &RescueState) -> Result<(), DatabaseError> {
        let Some(facts) = deliveries::read(self.database, &[build.delivery_id]).await?.pop() else { return Ok(()) };
        let age_max = match facts.lane {
            LaneState::Idle => return Ok(()),
            LaneState::BackingOff { until } if until.duration_since(facts.as_of) > RETRY_LEAD => return Ok(()),
            LaneState::BackingOff { .. } => RETRY_LEAD,
            _ => UNSCHEDULED_INTERVAL,
        };

        self.refresh(build, state, self.ago(age_max)).await?;
        Ok(())
    }

    fn ago(&self, age: SignedDuration) -> Option<Timestamp> {
        self.check.alive_at.checked_sub(age).ok()
    }
}

fn state_of(webhooks: &[EventWebhook], read_until: Timestamp) -> WebhookState {
    let is_unsettled =
        |webhook: &EventWebhook| webhook.status == DeliveryStatus::Pending || webhook.ended_at >= Some(read_until);
    if webhooks.iter().any(is_unsettled) {
        WebhookState::Unsettled
    } else if !webhooks.is_empty() && webhooks.iter().all(|webhook| webhook.end_reason == Some(EndReason::LeftToForge))
    {
        WebhookState::Withheld
    } else {
        WebhookState::Other
    }
}
