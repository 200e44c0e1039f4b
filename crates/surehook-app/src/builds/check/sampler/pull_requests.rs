//! Reads the heads of the open pull requests, and of a few others that show what is usual.

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::sample::{SampledHead, is_conclusive};
use surehook_core::model::endpoints::filter::{DeliveredChange, Demand};
use surehook_forge::{ChangeSet, ListedPull};

use super::Sampler;
use crate::builds::reader::ReadError;
use crate::builds::survey::head_of;

/// The open pull requests that are read to find out whether any is built, and the most others.
const SAMPLED_PULLS_MAX: usize = 3;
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
        for pull in others.iter().take(SAMPLED_PULLS_MAX) {
            if (open.is_empty() && self.has_build()) || is_conclusive(&self.heads[first..], &self.run.glob) {
                break;
            }
            self.add_pull_request(pull).await?;
        }

        // Without any status so far, the repository has no CI, and the rest would only cost requests.
        if self.heads.iter().any(|head| !head.reports.is_empty()) {
            for pull in open.iter().skip(SAMPLED_PULLS_MAX) {
                self.add_pull_request(pull).await?;
            }
        }

        if self.has_unbuilt_pull_request(&open) {
            Box::pin(self.read_latest_runs()).await?;
        }
        self.read_unbuilt_pull_requests(&open).await
    }

    /// Whether one of them lacks a build that is usual.
    fn has_unbuilt_pull_request(&self, open: &[ListedPull]) -> bool {
        let usual = self.known.with(&self.heads);
        let is_open = |head: &&SampledHead| open.iter().any(|pull| head.pull_request == Some(pull.number));
        self.heads.iter().filter(is_open).any(|head| !head.is_built(&self.run.glob) && usual.expect_more_of(head))
    }

    /// The latest change first. It has all that can need a build.
    async fn list_pull_requests(&mut self) -> Result<Vec<ListedPull>, ReadError> {
        let Some((client, source)) = &self.forge else { return Ok(Vec::new()) };
        let latest = client.latest_pull_requests(source.upstream_id, &source.name).await?;
        let since = self.run.clock.as_of - PULL_REQUEST_AGE_MAX;

        if latest.incomplete_until == Some(Timestamp::MAX) {
            self.note_refusal("the forge refuses to list the pull requests".into());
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
            commit: commit.into(),
            title: pull.title.clone(),
            person: pull.author.clone().unwrap_or_default(),
            changed_at: pull.updated_at,
            url: self.repository.web_url.as_ref().map(|url| client.pull_request_url(url, pull.number)),
            is_unread: true,
            ..SampledHead::default()
        };
        self.heads.push(head);
        self.read_head(self.heads.len() - 1, pull.facts.is_from_fork.then_some(pull.number)).await
    }

    /// Reads what can excuse those that lack a build. It asks the forge, because the mirror lacks the commits of forks.
    async fn read_unbuilt_pull_requests(&mut self, open: &[ListedPull]) -> Result<(), ReadError> {
        let Some((client, source)) = &self.forge else { return Ok(()) };
        let usual = self.known.with(&self.heads);
        for pull in open {
            let Some(due_at) = self.due_at(pull.updated_at) else { continue };
            let Some(head) = self.heads.iter_mut().find(|head| head.pull_request == Some(pull.number)) else {
                continue;
            };
            if head.is_built(&self.run.glob) || !usual.expect_more_of(head) {
                continue;
            }

            if self.run.honors_skip_markers {
                let commits = client.first_parents(source.upstream_id, &source.name, &head.commit, 1).await?;
                head.has_skip_marker = commits.iter().any(|commit| commit.has_skip_marker);
            }
            if self.run.expects_only_usual && !head.has_skip_marker {
                let change = ChangeSet::PullRequest(pull.number);
                head.paths = client.changed_paths(source.upstream_id, &source.name, change).await?;
            }
            head.due_at = Some(due_at);
        }
        Ok(())
    }

    fn needs_build(&self, pull: &ListedPull) -> bool {
        pull.state.as_ref().is_some_and(|state| state.is_open && !state.is_draft)
            && self.run.clock.as_of.duration_since(pull.updated_at) <= PULL_REQUEST_AGE_MAX
            && !(pull.facts.has_skip_marker && self.run.honors_skip_markers)
            && matches!(self.run.rules.demand(DeliveredChange::PullRequest(&pull.facts)), Demand::Build { .. })
    }
}
