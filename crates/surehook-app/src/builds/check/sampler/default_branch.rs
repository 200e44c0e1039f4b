//! Reads the head of the default branch, and as many of its first parents as its verdict needs.

use std::path::Path;

use jiff::Timestamp;
use surehook_capture::repository::{heads, pull_request};
use surehook_core::model::builds::is_only_documentation;
use surehook_core::model::builds::sample::{BranchCommit, HeadVerdict, SampledHead, is_conclusive};
use surehook_forge::ChangeSet;

use super::{Gap, Sampler};
use crate::builds::heads::read_repository;
use crate::builds::reader::ReadError;
use crate::builds::survey::SAMPLED_HEADS_MAX;

/// Stands for the default branch, whatever its name.
const UNNAMED_BRANCH: &str = "HEAD";

impl Sampler<'_> {
    pub(super) async fn read_default_branch(&mut self) -> Result<(), ReadError> {
        let Some((branch, commits)) = self.default_branch().await? else { return Ok(()) };
        let chain = Vec::from_iter(commits.into_iter().map(|commit| self.head_of_commit(&branch, commit)));
        for commit in &chain {
            self.add_head(commit.clone()).await?;
            if is_conclusive(&self.heads, &self.run.glob) || self.heads[0].is_partial {
                break;
            }
        }

        let Some(due_at) = self.deadline_of_unbuilt_head() else { return Ok(()) };
        if self.run.expects_only_usual {
            Box::pin(self.read_excuses(&chain)).await?;
        }
        self.heads[0].due_at = Some(due_at);
        Ok(())
    }

    /// Its name and its latest commits: from the disk, or else from the forge.
    async fn default_branch(&mut self) -> Result<Option<(String, Vec<BranchCommit>)>, ReadError> {
        if self.forge.is_none() || !self.repository.is_outdated {
            let read = |git_dir: &Path, id| heads::default_branch(git_dir, id, SAMPLED_HEADS_MAX);
            if let Some(found) = read_repository(self.run.database, self.repository.repository_id, read).await? {
                return Ok(Some(found));
            }
        }

        let Some((client, source)) = &self.forge else {
            self.gap = Some(Gap::NoFiles);
            return Ok(None);
        };
        let commits = client.first_parents(source.upstream_id, &source.name, UNNAMED_BRANCH, SAMPLED_HEADS_MAX).await?;
        let branch = self.repository.default_branch.as_deref().unwrap_or(UNNAMED_BRANCH);
        Ok(Some((branch.to_owned(), commits)))
    }

    fn head_of_commit(&self, branch: &str, commit: BranchCommit) -> SampledHead {
        SampledHead {
            branch: branch.to_owned(),
            url: self.repository.web_url.as_ref().map(|url| format!("{url}/commit/{}", commit.id)),
            commit: commit.id,
            title: commit.title,
            person: commit.committer,
            changed_at: commit.committed_at,
            has_skip_marker: commit.has_skip_marker,
            ..SampledHead::default()
        }
    }

    /// `None` if the head cannot be a finding, whichever files it changes.
    fn deadline_of_unbuilt_head(&self) -> Option<Timestamp> {
        let head = self.heads.first()?;
        let is_selected = self.run.rules.filter.refs.check(&format!("refs/heads/{}", head.branch)).is_ok();
        if !is_selected || head.is_built(&self.run.glob) || !self.known.with(&self.heads).expect_more_of(head) {
            return None;
        }

        // A commit can be much older than its push.
        self.due_at(head.changed_at.max(self.repository.active_at.unwrap_or(Timestamp::MIN)))
    }

    /// Reads the files of the commits since the last build, until one of them is not excused.
    async fn read_excuses(&mut self, chain: &[SampledHead]) -> Result<(), ReadError> {
        let usual = self.known.with(&self.heads);
        let unbuilt = self.heads.iter().take_while(|head| !head.is_built(&self.run.glob)).count();
        for index in 0..unbuilt {
            self.heads[index].paths = self.changed_paths(chain, index).await?;

            // Another service may build documentation that this endpoint's CI server skips.
            let commit = &self.heads[index];
            match usual.judge(commit) {
                HeadVerdict::Excused => {}
                HeadVerdict::Missing if commit.is_documentation() => {}
                HeadVerdict::Missing | HeadVerdict::Unproven => return Ok(()),
            }
        }

        if self.heads.iter().any(SampledHead::is_documentation) {
            self.read_earlier_documentation(chain, unbuilt).await?;
        }
        Ok(())
    }

    /// Reads the commits from `start` on that can be a precedent for documentation, as a survey would.
    async fn read_earlier_documentation(&mut self, chain: &[SampledHead], start: usize) -> Result<(), ReadError> {
        for index in start..chain.len().saturating_sub(1) {
            let paths = self.changed_paths(chain, index).await?;
            if !is_only_documentation(paths.iter().flatten()) {
                continue;
            }

            // The precedent needs the statuses of its parent too.
            while self.heads.len() <= index + 1 {
                self.add_head(chain[self.heads.len()].clone()).await?;
            }
            self.heads[index].paths = paths;
        }
        Ok(())
    }

    /// The files that one commit of the chain changes: from the disk, or else from the forge.
    async fn changed_paths(&self, chain: &[SampledHead], index: usize) -> Result<Option<Vec<String>>, ReadError> {
        let commit = chain[index].commit.clone();
        let parent = chain.get(index + 1).map(|parent| parent.commit.clone());
        let read = move |git_dir: &Path, id| pull_request::read(git_dir, id, &commit, parent.as_deref())?.paths;
        if let Some(paths) = read_repository(self.run.database, self.repository.repository_id, read).await? {
            return Ok(Some(paths));
        }

        let Some((client, source)) = &self.forge else { return Ok(None) };
        Ok(client.changed_paths(source.upstream_id, &source.name, ChangeSet::Commit(&chain[index].commit)).await?)
    }
}
