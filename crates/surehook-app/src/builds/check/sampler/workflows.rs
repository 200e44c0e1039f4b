//! Reads the triggers of the workflows, which ones are disabled, and the commits that can show that one has stopped
//! while others still run.
//!
//! The alert's rule needs 23 builds. They are read only if an older commit has a workflow that the newest ones lack.

use std::collections::BTreeSet;

use surehook_core::model::builds::UsualBuilds;
use surehook_core::model::builds::actions::ActionsOutlook;
use surehook_core::model::builds::sample::{LATEST_COMMITS_MAX, SampledHead};
use surehook_core::model::builds::stops::{MISSES_TO_STOP, REGULAR_RUNS};
use surehook_core::model::builds::triggers::{TriggerEvent, TriggerInput};
use surehook_runtime::DatabaseError;

use super::Sampler;
use crate::builds::check::CheckRun;
use crate::builds::reader::ReadError;
use crate::builds::sql::records;
use crate::builds::triggers;

/// The workflows of one older commit whose ends are searched.
const SUSPECTS_MAX: usize = 3;
/// The commits within a push have no build, so this many are read for each build that is wanted.
const COMMITS_PER_BUILD_MAX: usize = 3;

impl Sampler<'_> {
    /// Applies the triggers of the workflows to a head without a build, after its files have been read.
    pub(super) async fn read_triggers(&mut self, index: usize, event: TriggerEvent) -> Result<(), ReadError> {
        if !self.run.policy.chooses_contexts() || self.forge.is_none() {
            return Ok(());
        }
        let head = &self.heads[index];
        let parent = self.heads.get(index + 1).filter(|next| next.pull_request.is_none());
        let bases = Vec::from_iter(parent.map(|parent| parent.commit.clone()));
        let input = TriggerInput { event, head: head.commit.clone(), bases, listed_paths: head.paths.clone() };
        let mut outlook = self.outlook(&self.known, index, &input).await?;

        // Another usual workflow may have a broken trigger, so an excuse needs the history that the alert would have.
        if outlook == ActionsOutlook::Filtered {
            if head.pull_request.is_none() {
                for depth in 0..self.heads.len().min(LATEST_COMMITS_MAX) {
                    self.read_statuses(depth).await?;
                }
            }
            let CheckRun { database, policy, .. } = self.run;
            let record =
                records::find(&database.session().await?, policy.endpoint_id, self.repository.repository_id).await?;
            let known = UsualBuilds { record: record.for_glob(policy.context()), ..UsualBuilds::default() };
            outlook = self.outlook(&known, index, &input).await?;
        }
        self.heads[index].actions = outlook;
        Ok(())
    }

    async fn outlook(
        &self,
        known: &UsualBuilds,
        index: usize,
        input: &TriggerInput,
    ) -> Result<ActionsOutlook, DatabaseError> {
        let Some(history) = known.actions_history(&self.heads, &self.heads[index]) else {
            return Ok(ActionsOutlook::OtherCi);
        };
        let judged =
            triggers::judge(self.run.database, self.repository.repository_id, &history, Some(input.clone())).await?;
        Ok(history.outlook(judged.as_ref()))
    }

    /// It costs a request, so a head that another CI server has built does without.
    pub(super) async fn list_workflows(&mut self) -> Result<(), ReadError> {
        let (Some((client, source)), Some(head)) = (&self.forge, self.heads.first()) else { return Ok(()) };
        if !head.is_built(&self.run.glob) || self.heads.iter().any(SampledHead::has_workflow_run) {
            self.workflows = client.workflows(&source.name).await?;
        }
        Ok(())
    }

    /// Compares the newest build with two older ones: one for a young workflow, and one for a stop long ago.
    pub(super) async fn search_stopped_workflows(&mut self) -> Result<(), ReadError> {
        let Some(newest) = self.last_build() else { return Ok(()) };
        let first = newest + REGULAR_RUNS;
        if self.heads.len() < first + MISSES_TO_STOP || self.known.workflows_of(&self.heads[newest]).is_empty() {
            return Ok(());
        }

        let mut examined = BTreeSet::new();
        for depth in BTreeSet::from([first, first.max(self.heads.len() - REGULAR_RUNS)]) {
            let Some(&older) = self.read_builds(depth, 1).await?.first() else { continue };
            let suspects = &self.read_suspects(newest, older).await? - &examined;
            for id in suspects.into_iter().take(SUSPECTS_MAX) {
                self.read_stop(&id, older).await?;
                examined.insert(id);
            }
        }
        Ok(())
    }

    /// The workflows that ran for a few builds in a row from `older` on, and for none of the newest.
    async fn read_suspects(&mut self, newest: usize, older: usize) -> Result<BTreeSet<String>, ReadError> {
        if !self.known.absent_workflows(&self.heads, older).is_empty() {
            self.read_builds(newest, MISSES_TO_STOP).await?;
        }

        let mut suspects = self.known.absent_workflows(&self.heads, older);
        if !suspects.is_empty() {
            for depth in self.read_builds(older, MISSES_TO_STOP).await? {
                self.read_paths(depth).await?;
                suspects.retain(|id| self.known.has_workflow(&self.heads[depth], id) != Some(false));
            }
        }
        Ok(suspects)
    }

    /// Reads the last runs of a workflow, and what can explain their end.
    async fn read_stop(&mut self, id: &str, older: usize) -> Result<(), ReadError> {
        let test = |known: &UsualBuilds, commit: &SampledHead| known.has_workflow(commit, id);
        let last_run = self.read_last_run(older, &test).await?;

        // A slow workflow may still report on a recent commit.
        let due_until = self.run.clock.as_of - self.run.within;
        let is_miss =
            |commit: &&SampledHead| commit.changed_at <= due_until && test(&self.known, commit) == Some(false);
        let misses = self.heads[..last_run].iter().filter(is_miss).count();
        if misses < MISSES_TO_STOP || self.read_retirement(last_run).await? {
            return Ok(());
        }

        // The files show a filter for paths.
        for depth in 0..self.heads.len().min(last_run + MISSES_TO_STOP) {
            if !self.heads[depth].reports.is_empty() {
                self.read_paths(depth).await?;
            }
        }

        let mut runs = 0;
        for depth in last_run..self.heads.len() {
            self.read_statuses(depth).await?;
            if test(&self.known, &self.heads[depth]) == Some(false) {
                self.read_paths(depth).await?;
            }
            match test(&self.known, &self.heads[depth]) {
                Some(true) if runs + 1 < REGULAR_RUNS => runs += 1,
                Some(_) => break,
                None => {}
            }
        }
        Ok(())
    }

    /// The positions of up to `count` commits from `start` on that a known CI server has built.
    async fn read_builds(&mut self, start: usize, count: usize) -> Result<Vec<usize>, ReadError> {
        let mut built = Vec::new();
        for depth in start..self.heads.len().min(start + count * COMMITS_PER_BUILD_MAX) {
            self.read_statuses(depth).await?;
            if !self.known.workflows_of(&self.heads[depth]).is_empty() {
                built.push(depth);
            }
            if built.len() == count {
                break;
            }
        }
        Ok(built)
    }
}
