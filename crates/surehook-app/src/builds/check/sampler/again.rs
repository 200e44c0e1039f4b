//! Reads a kept head again: whether it still needs a build, and the statuses of its commit and of the later ones.

use surehook_core::model::builds::demand::{DeliveredChange, Demand, PullRequestFacts};
use surehook_core::model::builds::sample::SampledHead;
use surehook_core::model::builds::{Ending, ExpectationState};

use super::Sampler;
use crate::builds::reader::ReadError;
use crate::builds::sql::facts;
use crate::builds::sql::unbuilt_heads::{FoundHead, HeadChange, KeptHead};

/// What has become of the ref of a head.
enum RefState {
    /// The sampler has its commits, from the present head down to the one that was found.
    Open {
        has_conflict: bool,
    },
    Ended(Ending),
    /// Its latest commits do not include the one that was found.
    Replaced,
    Unknown,
}

impl Sampler<'_> {
    /// `None` if nothing is known now.
    pub(super) async fn read_kept(&mut self, head: &KeptHead) -> Result<Option<HeadChange>, ReadError> {
        let found = &head.found;
        if !self.run.rules.filter.paths.is_empty() && found.started_at.is_none() {
            return Ok(Some(HeadChange::Superseded));
        }

        let ref_state = match found.pull_request {
            Some(number) => self.list_pull_request_since(found, number).await?,
            None => self.list_branch_since(found).await?,
        };
        let has_conflict = match ref_state {
            RefState::Open { has_conflict } => has_conflict,
            RefState::Ended(ending) => return Ok(Some(HeadChange::Ended(ending))),
            RefState::Replaced => return Ok(Some(HeadChange::Superseded)),
            RefState::Unknown => return Ok(None),
        };

        Box::pin(self.read_chain(found)).await?;
        let is_undecided = head.state == ExpectationState::Expected;
        if is_undecided && !self.has_build() {
            Box::pin(self.read_latest_runs()).await?;
        }

        let progress = self.known.progress_of(&self.heads, &found.facts, &self.run.policy, self.run.clock.as_of);
        let Some((state, status)) = progress else { return Ok(None) };
        if status.is_none() && !self.built_in_forks.is_empty() {
            return Ok(Some(HeadChange::Ended(Ending::BuiltInFork)));
        }
        // The forge itself shows a conflict that keeps a build from starting.
        let is_explained = is_undecided && has_conflict && status.is_none();
        Ok(Some(HeadChange::Judged { state, status, may_alert: found.may_alert && !is_explained }))
    }

    async fn list_branch_since(&mut self, found: &FoundHead) -> Result<RefState, ReadError> {
        if let Demand::NoBuild(ending) = self.run.rules.demand(DeliveredChange::PushTo(&found.ref_name)) {
            return Ok(RefState::Ended(ending));
        }
        let listed = self.default_branch().await?.filter(|(_, commits)| !commits.is_empty());
        let Some((branch, mut commits)) = listed else { return Ok(RefState::Unknown) };
        let Some(depth) = commits.iter().position(|commit| commit.id == found.commit_sha) else {
            return Ok(RefState::Replaced);
        };

        commits.truncate(depth + 1);
        self.heads = Vec::from_iter(commits.into_iter().map(|commit| self.head_of_commit(&branch, commit)));
        Ok(RefState::Open { has_conflict: false })
    }

    async fn list_pull_request_since(&mut self, found: &FoundHead, number: i64) -> Result<RefState, ReadError> {
        let Some((client, source)) = &self.forge else { return Ok(RefState::Ended(Ending::Unfollowed)) };
        let pull = client.pull_request(source.upstream_id, &source.name, number).await?;
        let Some(pull) = pull.filter(|pull| pull.state.is_open) else { return Ok(RefState::Ended(Ending::Closed)) };
        if pull.state.is_draft {
            return Ok(RefState::Ended(Ending::Draft));
        }

        let facts = PullRequestFacts {
            is_from_fork: found.facts.is_from_fork,
            base_branch: pull.base_branch.clone(),
            ..PullRequestFacts::default()
        };
        if let Demand::NoBuild(ending) = self.run.rules.demand(DeliveredChange::PullRequest(&facts)) {
            return Ok(RefState::Ended(ending));
        }

        let mut commits = vec![pull.state.head.clone(), found.commit_sha.clone()];
        commits.dedup();
        let head = |commit| SampledHead { pull_request: Some(number), commit, ..SampledHead::default() };
        self.heads = Vec::from_iter(commits.into_iter().map(head));
        Ok(RefState::Open { has_conflict: pull.has_blocking_conflict() })
    }

    /// Asks the forge about the present head and the commits that were found. Those in between have the statuses that
    /// were stored for their own pushes.
    async fn read_chain(&mut self, found: &FoundHead) -> Result<(), ReadError> {
        let commits = Vec::from_iter(self.heads.iter().map(|head| head.commit.as_str()));
        let mut stored = facts::statuses_of(self.run.database, found.repository_id, &commits).await?;

        for index in 0..self.heads.len() {
            let head = &mut self.heads[index];
            head.reports = stored.remove(&head.commit).unwrap_or_default();
            if index == 0 || head.commit == found.head_sha || head.commit == found.commit_sha {
                self.read_head(index, found.pull_request).await?;
            }
        }

        self.known.restore(&self.heads[0], &found.facts);
        self.mark_bystanders();
        Ok(())
    }
}
