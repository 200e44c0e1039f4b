//! Compares one pull request, and commits its state together with its missing event.

use jiff::{SignedDuration, Timestamp};
use surehook_capture::payload::relayed::Relayed;
use surehook_capture::routing::EventRouter;
use surehook_core::model::forges::comparison::{
    PullAction, PullComparison, PullSelection, PullSource, PullState, PullVerdict, RecordedPull,
};
use surehook_forge::{PullDetails, parse_outline};
use surehook_outbox::model::routing::{Decision, Event, Subscription};
use surehook_outbox::store::publishing::routing::{Decisions, Router};
use surehook_runtime::{DatabaseError, Transaction};
use surehook_store::forges::comparisons::ComparedRepository;
use surehook_store::forges::pull_requests::{self, PullKey};
use surehook_store::forges::silence;
use uuid::Uuid;

use super::Comparer;
use crate::builds::ReadError;
use crate::builds::sql::pull_request_changes;
use crate::forges::relay_target::{RelayedEvent, Target};

/// A pull request that may differ from what was relayed.
pub(super) struct Candidate<'a> {
    pub(super) key: PullKey,
    pub(super) repository: &'a ComparedRepository,
    /// The time of its last known change, by the forge's clock.
    pub(super) updated_at: Timestamp,
    pub(super) recorded: Option<RecordedPull>,
    /// It belongs to the first record of the open pull requests.
    pub(super) is_baseline: bool,
    /// The new head whose webhook has already had its time.
    pub(super) seen_head: Option<&'a str>,
}

impl Candidate<'_> {
    /// Whether it is open with a head that neither a webhook nor an earlier read has shown.
    fn has_new_head(&self, current: &PullState) -> bool {
        let recorded_head = self.recorded.as_ref().map(|recorded| recorded.state.head.as_str());
        current.is_open && ![recorded_head, self.seen_head].contains(&Some(current.head.as_str()))
    }
}

pub(super) enum Compared {
    Done,
    /// Its webhook may be in flight, or has just arrived.
    Later,
    /// It has this new head, whose age is unknown. GitLab dates at most one push a minute. Gitea shows a head before it
    /// dates the push, and before it has copied the commit from a fork.
    NewHead(String),
}

/// The event to commit with a state.
enum MissingEvent {
    None,
    Built { action: PullAction, endpoint_ids: Vec<Uuid>, body: String },
    Unbuildable(&'static str),
}

impl Comparer<'_> {
    pub(super) async fn compare(&self, candidate: &Candidate<'_>, skew: SignedDuration) -> Result<Compared, ReadError> {
        let Candidate { key, repository, recorded, .. } = candidate;
        let pull = self.client.pull_request(key.upstream_id, &repository.name, key.number).await?;
        let verdict = pull.as_ref().map_or(PullVerdict::Unchanged, |pull| self.decide(candidate, pull, skew));
        let updated_at = pull.as_ref().map_or(candidate.updated_at, |pull| pull.state.updated_at);
        let is_recent = self.is_recent(updated_at);
        let event = match (&verdict, &pull) {
            (PullVerdict::Send(..), Some(pull)) if candidate.has_new_head(&pull.state) => {
                return Ok(Compared::NewHead(pull.state.head.clone()));
            }
            (PullVerdict::Send(..), _) if is_recent => return Ok(Compared::Later),
            (PullVerdict::Send(action, endpoint_ids), Some(pull)) => {
                let previous_head = recorded.as_ref().map(|recorded| recorded.state.head.as_str());
                match self.client.pull_request_event(pull, *action, previous_head).await? {
                    Ok(body) => MissingEvent::Built {
                        action: *action,
                        endpoint_ids: endpoint_ids.clone(),
                        body: body.to_string(),
                    },
                    Err(reason) => MissingEvent::Unbuildable(reason),
                }
            }
            _ => MissingEvent::None,
        };

        let mut session = self.app.database.session().await?;
        let transaction = session.transaction().await?;
        if pull_requests::lock(&transaction, *key).await? != *recorded {
            return Ok(Compared::Later);
        }
        if let Some(pull) = pull.as_ref().filter(|_| verdict != PullVerdict::Unchanged) {
            self.record(&transaction, candidate, pull, &event, skew).await?;
        }
        // Gitea moves a pull request whose target branch is merged and deleted, and sends no webhook for that.
        if let Some(pull) = pull.as_ref().filter(|pull| pull.state.is_open && !is_recent)
            && let Some(branch) = &pull.base_branch
        {
            pull_request_changes::retarget(&transaction, repository.repository_id, key.number, branch).await?;
        }
        pull_requests::set_absent(&transaction, *key, pull.is_none()).await?;
        // Times are in whole seconds, so a recent one may yet cover another change.
        pull_requests::set_compared(&transaction, *key, (!is_recent).then_some(updated_at)).await?;
        transaction.commit().await?;
        drop(session);
        if let MissingEvent::Built { action, .. } = event {
            tracing::info!(repository = repository.name, number = key.number, %action, "pull request event reconstructed");
            self.app.wake_workers().await;
        }
        Ok(if is_recent { Compared::Later } else { Compared::Done })
    }

    fn decide(&self, candidate: &Candidate<'_>, pull: &PullDetails, skew: SignedDuration) -> PullVerdict {
        let repository = candidate.repository;
        let selections = repository.endpoint_ids.iter().filter_map(|endpoint_id| {
            Some(PullSelection { endpoint_id: *endpoint_id, since: *self.run.selections.get(endpoint_id)? })
        });
        let comparison = PullComparison {
            recorded: candidate.recorded.as_ref(),
            current: &pull.state,
            created_at: pull.created_at.saturating_sub(skew).unwrap_or(pull.created_at),
            changed_at: changed_at(pull, skew),
            baseline_at: self.run.baseline_at.filter(|at| !candidate.is_baseline && repository.created_at < *at),
            selections: &Vec::from_iter(selections),
        };
        comparison.decide()
    }

    async fn record(
        &self,
        transaction: &Transaction<'_>,
        candidate: &Candidate<'_>,
        pull: &PullDetails,
        event: &MissingEvent,
        skew: SignedDuration,
    ) -> Result<(), DatabaseError> {
        let Candidate { key, repository, .. } = *candidate;
        let state = &pull.state;
        let (source, error) = match event {
            MissingEvent::None => return pull_requests::save(transaction, key, state, PullSource::Unsent, None).await,
            MissingEvent::Unbuildable(reason) => (PullSource::Unsent, Some(*reason)),
            MissingEvent::Built { action, endpoint_ids, body } => {
                let PullKey { upstream_id, number, .. } = key;
                let target = Target {
                    upstream_id,
                    repository_id: Some(repository.repository_id),
                    name: repository.name.clone(),
                };
                let relayed = Relayed::reconstructed(self.forge.settings.kind, *action);
                let id = format!("pull request {upstream_id} {number} {action} {} {}", state.head, state.updated_at);
                let router = OnlyEndpoints(endpoint_ids);
                let body = body.as_bytes();
                let event = RelayedEvent { name: &id, relayed, body, outline: &parse_outline(body) };
                target.enqueue(transaction, &router, self.forge, event).await?;
                (PullSource::Reconstructed, None)
            }
        };
        pull_requests::save(transaction, key, state, source, error).await?;
        silence::record_compared(transaction, repository.repository_id, changed_at(pull, skew)).await
    }
}

/// By the database's clock.
fn changed_at(pull: &PullDetails, skew: SignedDuration) -> Timestamp {
    pull.state.updated_at.saturating_sub(skew).unwrap_or(pull.state.updated_at)
}

/// Routes an event as usual, but only to these endpoints.
struct OnlyEndpoints<'e>(&'e [Uuid]);

impl Router for OnlyEndpoints<'_> {
    fn formats(&self) -> Vec<&str> {
        EventRouter.formats()
    }

    fn route<'a>(
        &'a self,
        transaction: &'a Transaction<'_>,
        events: &'a [Event<'a>],
        subscriptions: &'a [Subscription],
        _bytes_max: usize,
    ) -> Decisions<'a> {
        Box::pin(async move {
            let mut routed = EventRouter.route(transaction, events, subscriptions, usize::MAX).await?;
            for (decision, subscription) in
                routed.iter_mut().flat_map(|decisions| decisions.iter_mut().zip(subscriptions))
            {
                if !self.0.contains(&subscription.endpoint_id) {
                    *decision = Decision::Skip("the endpoint is newer than this change of the pull request".into());
                }
            }
            Ok(routed)
        })
    }
}
