//! Searches the commits of the default branch for its last build, however long ago that was.

use surehook_core::model::builds::UsualBuilds;
use surehook_core::model::builds::sample::{
    LATEST_COMMITS_MAX, LISTED_COMMITS_MAX, SampledHead, is_conclusive, probed_depths,
};
use surehook_core::model::builds::stops::MISSES_TO_STOP;

use super::Sampler;
use crate::builds::reader::ReadError;

/// The lists of older commits that follow the first one.
const OLDER_LISTS_MAX: usize = 4;
/// Of the commits for which the forge lists a run, the newest that are read.
const COMMITS_WITH_RUNS_MAX: usize = 3;
/// The commits after a last run in which the deletion of its file is searched.
const DELETING_COMMITS_MAX: usize = 5;

/// Whether a commit has some kind of run. `None` if it has none, and that may be normal.
pub(super) type RunTest<'t> = &'t (dyn Fn(&UsualBuilds, &SampledHead) -> Option<bool> + Sync);

impl Sampler<'_> {
    /// Reads ever older commits, until they show what is usual.
    pub(super) async fn search_build(&mut self) -> Result<(), ReadError> {
        // In a repository without any run, this saves a request for each older commit.
        self.read_statuses(0).await?;
        if !is_conclusive(&self.heads, &self.run.glob) {
            Box::pin(self.read_latest_runs()).await?;
        }

        for older_lists in 0..=OLDER_LISTS_MAX {
            if older_lists > 0 && !self.list_older_commits().await? {
                break;
            }
            if self.read_until_conclusive(probed_depths(&self.heads)).await? {
                break;
            }

            // The probes can all have hit commits within pushes, or ones whose runs are deleted.
            let has_run = |head: &SampledHead| self.latest_runs().is_some_and(|runs| runs.has_push_of(&head.commit));
            let with_runs = (0..self.heads.len()).filter(|depth| has_run(&self.heads[*depth]));
            if self.read_until_conclusive(with_runs.take(COMMITS_WITH_RUNS_MAX).collect()).await? {
                break;
            }
        }
        Ok(())
    }

    /// If only unknown services have reported the newest build, reads whether a known CI server is usual.
    pub(super) async fn search_usual_ci(&mut self) -> Result<(), ReadError> {
        let Some(newest) = self.last_build().filter(|depth| self.may_have_only_bystanders(&self.heads[*depth])) else {
            return Ok(());
        };

        // Each probe is a cost for every repository whose CI server is unknown.
        let oldest = self.heads.len() - 1;
        for depth in [newest + 1, newest + LATEST_COMMITS_MAX, oldest].map(|depth| depth.min(oldest)) {
            self.read_statuses(depth).await?;
            if !self.known.has_known_build(&self.heads[depth]) {
                continue;
            }

            // A survey starts the alert's record with as many.
            let last = self.read_last_run(depth, &|known, commit| Some(known.has_known_build(commit))).await?;
            for depth in last..self.heads.len().min(last + LATEST_COMMITS_MAX) {
                self.read_statuses(depth).await?;
            }
            break;
        }
        Ok(())
    }

    /// The position of the newest built commit that has been read.
    pub(super) fn last_build(&self) -> Option<usize> {
        self.heads.iter().position(|commit| commit.is_built(&self.run.glob))
    }

    /// The position of the newest commit that passes a test, which the one at `last` does.
    pub(super) async fn read_last_run(&mut self, mut last: usize, test: RunTest<'_>) -> Result<usize, ReadError> {
        let mut newer = self.heads[..last].iter().rposition(|commit| !commit.is_unread).unwrap_or(0);
        while last - newer > 1 {
            let middle = newer.midpoint(last);
            self.read_statuses(middle).await?;
            if test(&self.known, &self.heads[middle]) == Some(true) {
                last = middle;
            } else {
                newer = middle;
            }
        }

        // A commit within a push has no run either, so one miss does not show the end.
        let mut misses = 0;
        for depth in (0..last).rev() {
            self.read_statuses(depth).await?;
            match test(&self.known, &self.heads[depth]) {
                Some(true) => {
                    last = depth;
                    misses = 0;
                }
                Some(false) => misses += 1,
                None => {}
            }
            if misses == MISSES_TO_STOP {
                break;
            }
        }
        Ok(last)
    }

    /// Reads the deletions that follow the commit at this position. Returns whether a CI file is among them.
    pub(super) async fn read_retirement(&mut self, last_run: usize) -> Result<bool, ReadError> {
        let Some((client, source)) = &self.forge else { return Ok(false) };
        for commit in self.heads[..last_run].iter_mut().rev().take(DELETING_COMMITS_MAX) {
            commit.removed_paths = client.removed_paths(source.upstream_id, &source.name, &commit.commit).await?;
            if !commit.deleted_ci_files().is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the search can end.
    async fn read_until_conclusive(&mut self, depths: Vec<usize>) -> Result<bool, ReadError> {
        let is_done = |sampler: &Self| is_conclusive(&sampler.heads, &sampler.run.glob) || sampler.heads[0].is_partial;
        for depth in depths {
            if !is_done(self) {
                self.read_statuses(depth).await?;
            }
        }
        Ok(is_done(self))
    }

    /// Adds the next list of the forge. Returns false at the end of the history.
    async fn list_older_commits(&mut self) -> Result<bool, ReadError> {
        // A list that merged branches have shortened still has more than the latest commits.
        let oldest = self.heads.last().filter(|_| self.heads.len() > LATEST_COMMITS_MAX);
        let (Some((client, source)), Some(oldest)) = (&self.forge, oldest) else { return Ok(false) };

        let listed = client.first_parents(source.upstream_id, &source.name, &oldest.commit, LISTED_COMMITS_MAX).await?;
        let older =
            Vec::from_iter(listed.into_iter().skip(1).map(|commit| self.head_of_commit(&oldest.branch, commit)));
        let has_older = !older.is_empty();
        self.heads.extend(older);
        Ok(has_older)
    }
}
