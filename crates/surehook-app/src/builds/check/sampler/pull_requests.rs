//! Reads the heads of the open pull requests, and of a few others that show what is usual.

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::UsualBuilds;
use surehook_core::model::builds::demand::{DeliveredChange, Demand};
use surehook_core::model::builds::sample::{SampledHead, is_conclusive};
use surehook_core::model::builds::triggers::TriggerEvent;
use surehook_core::model::message::{Message, Setting};
use surehook_forge::{ChangeSet, ListedPull};

use super::Sampler;
use super::ages::PushPeriod;
use crate::builds::reader::ReadError;
use crate::builds::survey::head_of;

/// The open pull requests that are read to find out whether any is built, and the most others.
const SAMPLED_PULLS_MAX: usize = 3;
/// The most others if a head may have only bystanders. A survey starts the alert's record with as many.
const RECORDED_PULLS_MAX: usize = 8;
/// A pull request that has not changed for longer may predate the CI server.
const PULL_REQUEST_AGE_MAX: SignedDuration = SignedDuration::from_hours(30 * 24);

impl Sampler<'_> {
    /// Whether an open pull request keeps the repository from being dormant.
    pub(super) async fn has_recent_pull_request(&self) -> Result<bool, ReadError> {
        let Some((client, source)) = &self.forge else { return Ok(true) };
        let listed = client.latest_pull_requests(source.upstream_id, &source.name).await?;
        let since = self.run.active_since();
        let is_open = |pull: &ListedPull| pull.state.as_ref().is_some_and(|state| state.is_open);
        Ok(listed.pulls.iter().any(|pull| is_open(pull) && pull.updated_at >= since))
    }

    pub(super) async fn read_pull_requests(&mut self) -> Result<(), ReadError> {
        let listed = self.list_pull_requests().await?;
        let (open, others): (Vec<ListedPull>, Vec<ListedPull>) =
            listed.into_iter().partition(|pull| self.needs_build(pull));
        let first = self.heads.len();

        for pull in open.iter().take(SAMPLED_PULLS_MAX) {
            self.add_pull_request(pull).await?;
        }
        let mut others = others.iter().take(RECORDED_PULLS_MAX);
        for _ in 0..SAMPLED_PULLS_MAX {
            if (open.is_empty() && self.has_build()) || is_conclusive(&self.heads[first..], &self.run.glob) {
                break;
            }
            let Some(pull) = others.next() else { break };
            self.add_pull_request(pull).await?;
        }

        // Without any status so far, the repository has no CI, and the rest would only cost requests.
        if self.heads.iter().any(|head| !head.reports.is_empty()) {
            for pull in open.iter().skip(SAMPLED_PULLS_MAX) {
                self.add_pull_request(pull).await?;
            }
        }

        for (index, pull) in others.enumerate() {
            let has_known_ci = self.heads.iter().any(|head| self.known.has_known_build(head));
            if !self.has_doubtful_build(&open) || (index > 0 && !has_known_ci) {
                break;
            }
            self.add_pull_request(pull).await?;
        }
        self.mark_bystanders();

        let usual = self.known.with(&self.heads);
        for pull in &open {
            let Some(index) = self.position_of(pull) else { continue };
            self.heads[index].result_within = self.run.result_within;
            self.heads[index].due_at = Box::pin(self.read_unbuilt_pull_request(pull, index, &usual)).await?;
        }
        Ok(())
    }

    /// Whether one of them may have only bystanders.
    fn has_doubtful_build(&self, open: &[ListedPull]) -> bool {
        let mut indexes = open.iter().filter_map(|pull| self.position_of(pull));
        indexes.any(|index| self.may_have_only_bystanders(&self.heads[index]))
    }

    fn position_of(&self, pull: &ListedPull) -> Option<usize> {
        self.heads.iter().position(|head| head.pull_request == Some(pull.number))
    }

    /// The latest change first. It has all that can need a build.
    async fn list_pull_requests(&mut self) -> Result<Vec<ListedPull>, ReadError> {
        let Some((client, source)) = &self.forge else { return Ok(Vec::new()) };
        let latest = client.latest_pull_requests(source.upstream_id, &source.name).await?;
        let since = self.run.clock.as_of - PULL_REQUEST_AGE_MAX;

        if latest.incomplete_until == Some(Timestamp::MAX) {
            self.note_refusal(Message::from("the forge refuses to list the pull requests").about(Setting::Token));
        } else if latest.incomplete_until >= Some(since) {
            return Ok(client.pull_requests_of(source.upstream_id, &source.name, Some(since)).await?);
        }
        Ok(latest.pulls)
    }

    async fn add_pull_request(&mut self, pull: &ListedPull) -> Result<(), ReadError> {
        let Some((client, _)) = &self.forge else { return Ok(()) };
        let Some(commit) = head_of(pull) else { return Ok(()) };
        let head = SampledHead {
            branch: pull.branch.clone().unwrap_or_default(),
            pull_request: Some(pull.number),
            pull_request_ref: Some(client.pull_request_ref(pull.number)),
            is_from_fork: pull.facts.is_from_fork,
            commit: commit.into(),
            title: pull.title.clone(),
            person: pull.author.clone().unwrap_or_default(),
            changed_at: pull.updated_at,
            url: self.repository.web_url.as_ref().map(|url| client.pull_request_url(url, pull.number)),
            is_unread: true,
            ..SampledHead::default()
        };
        self.heads.push(head);
        self.read_head(self.heads.len() - 1, Some(pull.number)).await
    }

    /// Reads what can excuse one that lacks a build, and returns its deadline. `None` if it cannot be a finding. It asks
    /// the forge, because the mirror lacks the commits of forks.
    async fn read_unbuilt_pull_request(
        &mut self,
        pull: &ListedPull,
        index: usize,
        usual: &UsualBuilds,
    ) -> Result<Option<Timestamp>, ReadError> {
        if self.built_in_forks.contains(&pull.number) {
            return Ok(None);
        }
        if self.latest_runs().is_none() && self.lacks_usual_build(index, usual) {
            Box::pin(self.read_latest_runs()).await?;
        }
        let Some((client, source)) = self.forge.as_ref().filter(|_| self.lacks_usual_build(index, usual)) else {
            return Ok(None);
        };

        let commit = client.first_parents(source.upstream_id, &source.name, &self.heads[index].commit, 1).await?.pop();
        let committed_at = commit.as_ref().map(|commit| commit.committed_at);
        let from = committed_at.max(pull.created_at).unwrap_or(pull.updated_at).min(pull.updated_at);
        if self.may_have_deleted_results(from).await? {
            return Ok(None);
        }

        let head = &mut self.heads[index];
        head.has_skip_marker = self.run.honors_skip_markers && commit.is_some_and(|commit| commit.has_skip_marker);
        if self.run.policy.expects_only_usual() && !head.has_skip_marker {
            let change = ChangeSet::PullRequest(pull.number);
            head.paths = client.changed_paths(source.upstream_id, &source.name, change).await?;
            if let Some(target) = pull.facts.base_branch.clone() {
                let event =
                    TriggerEvent::PullRequest { target, stack_base: pull.stack_base.clone(), is_new_head: true };
                Box::pin(self.read_triggers(index, event)).await?;
            }
        }

        let branch = pull.branch.as_deref().filter(|_| !pull.facts.is_from_fork);
        Ok(Some(self.due_at(PushPeriod { from, until: pull.updated_at }, branch).await?))
    }

    fn needs_build(&self, pull: &ListedPull) -> bool {
        pull.state.as_ref().is_some_and(|state| state.is_open && !state.is_draft)
            && self.run.clock.as_of.duration_since(pull.updated_at) <= PULL_REQUEST_AGE_MAX
            && !(pull.facts.has_skip_marker && self.run.honors_skip_markers)
            && matches!(self.run.rules.demand(DeliveredChange::PullRequest(&pull.facts)), Demand::Build { .. })
    }
}
