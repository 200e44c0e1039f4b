//! Reads the head of the default branch, and as many of its first parents as its verdict needs.

use std::path::Path;
use std::sync::atomic::Ordering;

use jiff::Timestamp;
use surehook_capture::repository::{heads, pull_request};
use surehook_core::model::builds::sample::{
    BranchCommit, HeadVerdict, LATEST_COMMITS_MAX, LISTED_COMMITS_MAX, SampledHead, teaching_depths,
};
use surehook_core::model::builds::triggers::TriggerEvent;
use surehook_forge::ChangeSet;

use super::ages::PushPeriod;
use super::{Gap, Sampler};
use crate::builds::CheckExtent;
use crate::builds::heads::read_repository;
use crate::builds::reader::ReadError;
use crate::lookup::links;

/// Stands for the default branch, whatever its name.
const UNNAMED_BRANCH: &str = "HEAD";
/// For one check. In an outage every head is unbuilt, and the search for their excuses would spend the rate limit.
const EXAMINED_COMMITS_MAX: usize = 200;

impl Sampler<'_> {
    pub(super) async fn read_default_branch(&mut self) -> Result<(), ReadError> {
        let Some((branch, commits)) = self.default_branch().await? else { return Ok(()) };
        self.heads = Vec::from_iter(commits.into_iter().map(|commit| self.head_of_commit(&branch, commit)));
        if self.heads.is_empty() {
            return Ok(());
        }

        Box::pin(self.search_build()).await?;
        Box::pin(self.search_usual_ci()).await?;
        self.list_workflows().await?;
        if !self.run.takes_pushes || self.run.rules.filter.refs.check(&format!("refs/heads/{branch}")).is_err() {
            return Ok(());
        }

        self.heads[0].result_within = self.run.result_within;
        self.heads[0].due_at = Box::pin(self.read_unbuilt_head()).await?;
        if self.run.policy.expects_only_usual() && self.run.extent != CheckExtent::Brief {
            Box::pin(self.search_stopped_workflows()).await?;
        }
        Ok(())
    }

    /// Reads what can excuse a head without a build, and returns its deadline. `None` if it cannot be a finding.
    async fn read_unbuilt_head(&mut self) -> Result<Option<Timestamp>, ReadError> {
        let usual = self.known.with(&self.heads);
        if self.lacks_usual_build(0, &usual) {
            Box::pin(self.read_latest_runs()).await?;
        }
        if !self.lacks_usual_build(0, &usual) || self.read_end_of_builds().await? {
            return Ok(None);
        }
        if self.run.policy.expects_only_usual() {
            Box::pin(self.read_excuses()).await?;
        }

        let head = &self.heads[0];
        let period = PushPeriod { from: head.changed_at, until: self.repository.active_at.unwrap_or(Timestamp::MIN) };
        Ok(Some(self.due_at(period, Some(&head.branch)).await?))
    }

    /// Reads the last build. Returns whether the CI was removed long ago, or the head's results may be deleted.
    async fn read_end_of_builds(&mut self) -> Result<bool, ReadError> {
        let Some(built) = self.last_build() else {
            // Any result of a parent is older than the head's would be, also one that the glob does not match.
            let has_older_result = self.heads[1..].iter().any(|parent| parent.was_built_by(Timestamp::MAX));
            return Ok(!has_older_result && self.may_have_deleted_results(self.heads[0].changed_at).await?);
        };
        let glob = &self.run.glob;
        let last_build = self.read_last_run(built, &|_, commit| Some(commit.is_built(glob))).await?;
        Ok(last_build >= LATEST_COMMITS_MAX && self.read_retirement(last_build).await?)
    }

    /// Its name and its latest commits: from the disk, or else from the forge.
    pub(super) async fn default_branch(&mut self) -> Result<Option<(String, Vec<BranchCommit>)>, ReadError> {
        if self.forge.is_none() || !self.repository.is_outdated {
            let read = |git_dir: &Path, id| heads::default_branch(git_dir, id, LISTED_COMMITS_MAX);
            if let Some(found) = read_repository(self.run.database, self.repository.repository_id, read).await? {
                return Ok(Some(found));
            }
        }

        let Some((client, source)) = &self.forge else {
            self.gap = Some(Gap::NoFiles);
            return Ok(None);
        };
        let commits =
            client.first_parents(source.upstream_id, &source.name, UNNAMED_BRANCH, LISTED_COMMITS_MAX).await?;
        let branch = self.repository.default_branch.as_deref().unwrap_or(UNNAMED_BRANCH);
        Ok(Some((branch.to_owned(), commits)))
    }

    pub(super) fn head_of_commit(&self, branch: &str, commit: BranchCommit) -> SampledHead {
        SampledHead {
            branch: branch.to_owned(),
            url: self.repository.web_url.as_ref().map(|url| links::commit_url(url, &commit.id)),
            commit: commit.id,
            title: commit.title,
            has_other_author: commit.author.as_ref().is_some_and(|author| *author != commit.committer),
            person: commit.committer,
            changed_at: commit.committed_at,
            has_skip_marker: commit.has_skip_marker && self.run.honors_skip_markers,
            is_unread: true,
            ..SampledHead::default()
        }
    }

    /// Reads the files of the commits since the last build, until one of them is not excused.
    async fn read_excuses(&mut self) -> Result<(), ReadError> {
        let unbuilt = self.heads.iter().take_while(|head| !head.is_unread && !head.is_built(&self.run.glob)).count();
        for depth in 0..unbuilt {
            self.read_paths(depth).await?;
            Box::pin(self.read_triggers(depth, TriggerEvent::Branch(self.heads[depth].branch.clone()))).await?;
            self.read_similar_commits(depth).await?;

            // Another service may build documentation that this endpoint's CI server skips.
            match self.verdict(depth) {
                HeadVerdict::Excused => {}
                HeadVerdict::Missing if self.heads[depth].is_documentation() => {}
                HeadVerdict::Missing | HeadVerdict::Unproven => return Ok(()),
            }
        }

        if self.heads[..unbuilt].iter().any(SampledHead::is_documentation) {
            self.read_earlier_documentation(unbuilt).await?;
            // With a precedent, documentation needs a learned excuse too.
            for depth in 0..unbuilt {
                self.read_similar_commits(depth).await?;
            }
        }
        Ok(())
    }

    fn verdict(&self, depth: usize) -> HeadVerdict {
        self.known.with_history(&self.heads, &self.run.glob).judge(&self.heads[depth])
    }

    /// Reads earlier changes of the same areas by the same committer, until they excuse an unbuilt commit or cannot.
    async fn read_similar_commits(&mut self, depth: usize) -> Result<(), ReadError> {
        let keys = self.heads[depth].keys().keys;
        for earlier in teaching_depths(&self.heads, &self.heads[depth].person, &self.run.glob) {
            if keys.is_empty() || self.verdict(depth) != HeadVerdict::Missing {
                break;
            }
            if self.run.examined_commits.fetch_add(1, Ordering::Relaxed) >= EXAMINED_COMMITS_MAX {
                break;
            }

            self.read_paths(earlier).await?;
            let earlier_keys = self.heads[earlier].keys().keys;
            if earlier_keys.is_disjoint(&keys) {
                continue;
            }

            self.read_statuses(earlier).await?;
            if !self.heads[earlier].is_built(&self.run.glob) {
                // A miss counts only after a later build.
                self.read_statuses(earlier - 1).await?;
            } else if earlier_keys.is_subset(&keys) {
                break;
            }
        }
        Ok(())
    }

    /// Reads the commits from `start` on that can be a precedent for documentation, as a survey would.
    async fn read_earlier_documentation(&mut self, start: usize) -> Result<(), ReadError> {
        let oldest = self.heads.len().min(LATEST_COMMITS_MAX) - 1;
        for depth in start..oldest {
            self.read_paths(depth).await?;
            if self.heads[depth].is_documentation() {
                // The precedent needs the statuses of its parent too.
                self.read_statuses(depth).await?;
                self.read_statuses(depth + 1).await?;
            }
        }
        Ok(())
    }

    /// Reads the files that one commit changes: from the disk, or else from the forge.
    pub(super) async fn read_paths(&mut self, depth: usize) -> Result<(), ReadError> {
        let parent = self.heads.get(depth + 1).map(|parent| parent.commit.clone());
        let head = &mut self.heads[depth];
        if head.paths.is_none() {
            let commit = head.commit.clone();
            let read = move |git_dir: &Path, id| pull_request::read(git_dir, id, &commit, parent.as_deref())?.paths;
            head.paths = read_repository(self.run.database, self.repository.repository_id, read).await?;
        }

        if head.paths.is_none()
            && let Some((client, source)) = &self.forge
        {
            let change = ChangeSet::Commit(&head.commit);
            head.paths = client.changed_paths(source.upstream_id, &source.name, change).await?;
        }
        Ok(())
    }
}
