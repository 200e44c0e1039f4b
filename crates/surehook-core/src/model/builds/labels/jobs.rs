//! Finds the CI server's own jobs in the build of one commit, and what is due for that build.
//!
//! [Roles](super::roles) decide whether a build pages, and know bystanders only if the endpoint chooses its contexts.
//! A build passes only by the CI server's own job, whatever the endpoint's settings.

use std::collections::{BTreeMap, BTreeSet};

use super::owners::heads_of;
use super::roles::{LabeledFacts, Role};
use super::workflows::{NAMES_PER_UPDATE_MAX, workflows_of};
use crate::model::builds::facts::checks::{self, Dated, Progress};
use crate::model::builds::facts::keys::UpdateKeys;
use crate::model::builds::facts::reporter::{Reporter, is_auxiliary};
use crate::model::builds::facts::status::{CommitStatus, Report};
use crate::model::builds::facts::update::{MERGE_QUEUE, Update};
use crate::model::builds::usual::due::Due;
use crate::model::builds::usual::record::BuildRecord;
use crate::model::builds::usual::recorded_update::{RecordedUpdate, RunSource, recorded_name};

/// The build of one update's commit.
pub(crate) struct CommitBuild<'a> {
    /// What all its statuses say together.
    pub(crate) progress: Progress<'a>,
    /// Those of its statuses that the CI server's own jobs have reported.
    pub(crate) jobs: Vec<Dated<'a>>,
    /// Those, and the statuses of previews and bots that the glob selects.
    reported: Vec<Dated<'a>>,
    /// It was made for another update, whose workflows can differ.
    pub(crate) is_accepted: bool,
}

impl CommitBuild<'_> {
    pub(crate) fn has_successful_job(&self) -> bool {
        self.jobs.iter().any(|job| job.report.has_succeeded())
    }

    /// Whether it has runs that accompany a pull request, and no other job of a recognized CI server.
    fn is_only_incidental(&self) -> bool {
        self.jobs.iter().any(|job| job.report.is_incidental())
            && !self.jobs.iter().any(|job| job.report.is_recognized())
    }

    /// The names of the workflows of its jobs, by id.
    pub(crate) fn workflows(&self) -> BTreeMap<String, String> {
        workflows_of(&self.jobs)
    }

    /// See [`RecordedUpdate::stages`].
    pub(super) fn stages(&self) -> BTreeSet<String> {
        let stages = self.jobs.iter().filter(|job| job.report.trigger().is_none());
        let stages = BTreeSet::from_iter(stages.map(|job| stage_of(job.report)));
        stages.into_iter().take(NAMES_PER_UPDATE_MAX).collect()
    }
}

impl LabeledFacts {
    /// What the record makes due for an update with these keys. The workflows' triggers can correct that.
    pub fn usually_due(&self, update: &Update, keys: &UpdateKeys, record: &BuildRecord) -> Due {
        let build = self.build_of(update);
        let described = RecordedUpdate {
            commit: update.target.commit_sha.clone(),
            ref_name: recorded_name(&update.target.ref_name),
            pushed_at: update.target.pushed_at,
            workflows: build.as_ref().map(|build| workflows_of(&build.reported)).unwrap_or_default(),
            // Whatever has kept a workflow from starting, the build lacks it.
            is_conclusive: true,
            is_documentation: update.is_documentation,
            is_from_fork: update.is_from_fork,
            directories: keys.directories(),
            ..RecordedUpdate::default()
        };

        let mut due = record.due(&update.class, &described);
        // During a conflict, GitHub starts only the runs that accompany a pull request.
        if build.is_some_and(|build| build.is_only_incidental()) {
            record.add_previous_head(&mut due, &update.class, &described);
        }
        if !self.policy.duty().awaits_pass() {
            due.followers.clear();
        }
        // The record takes whatever a chosen glob selects for a workflow, even a bot.
        if self.policy.is_glob_chosen() {
            due.workflows.retain(|id, workflow| !is_auxiliary(&workflow.name) || self.retirements.is_of_actions(id));
        }
        due
    }

    /// The part of `due` that the update still lacks.
    pub fn absent(&self, update: &Update, due: Due) -> Due {
        match self.build_of(update) {
            Some(build) => self.absent_from(&build, due),
            None => due,
        }
    }

    pub(crate) fn absent_from(&self, build: &CommitBuild<'_>, mut due: Due) -> Due {
        if build.is_accepted {
            return Due::default();
        }

        // Until the CI server is known, a bot can be recorded as one of its stages. It is no job of later builds.
        if !self.policy.is_glob_chosen() && build.jobs.iter().all(|job| job.report.is_recognized()) {
            for other in self.counted(&build.progress.status.sha).filter(|report| !report.is_recognized()) {
                due.stages.remove(&stage_of(other));
            }
        }

        let present = Vec::from_iter(build.reported.iter().map(|dated| dated.report.workflow()));
        let paths = BTreeSet::from_iter(build.reported.iter().filter_map(|dated| RunSource::of(dated.report).path));
        due.workflows.retain(|id, workflow| {
            // A file that is renamed gets another id.
            let is_present = present.iter().any(|other| {
                recorded_name(&other.id) == *id
                    || (!other.is_named_by_job && recorded_name(&other.name) == workflow.name)
            });
            !is_present && !paths.contains(id) && Some(workflow.last_run_at) > self.retirements.of(id, &workflow.name)
        });
        for job in &build.jobs {
            due.stages.remove(&stage_of(job.report));
        }
        self.remove_finished_jobs(build, &mut due);
        due
    }

    /// An allowed failure that still fails a build: the glob names its job, or no other job has succeeded.
    pub(crate) fn required_failure<'a>(&self, build: &CommitBuild<'a>) -> Option<&'a CommitStatus> {
        let allowed = build.jobs.iter().filter(|job| job.report.is_allowed_failure());
        let allowed = BTreeSet::from_iter(allowed.map(|job| job.report.status.status_id));
        if allowed.is_empty() {
            return None;
        }

        let has_success = build.has_successful_job();
        let is_required = |status: &&CommitStatus| !has_success || self.glob.names(&status.context);
        let current = checks::current(&build.jobs).into_iter().filter(|status| allowed.contains(&status.status_id));
        current.filter(is_required).max_by_key(|status| status.status_id)
    }

    /// The context of the newest status on the update's head, if no job of the CI server has reported. It may be that
    /// of the real CI server.
    pub(crate) fn ignored_context(&self, update: &Update) -> Option<&str> {
        let build = self.build_of(update);
        if build.as_ref().is_some_and(|build| !build.jobs.is_empty()) {
            return None;
        }
        let is_ignored = |report: &&Report| match self.role(&update.class, report) {
            Role::Ignored => !self.glob.matches(&report.status.context),
            Role::Auxiliary | Role::FailedAuxiliary | Role::Bystander => true,
            // Without a build, it belongs to another ref.
            Role::Proof => build.is_some() && !report.is_recognized(),
            Role::Skipped | Role::Unexecuted => false,
        };
        let ignored = heads_of(update).flat_map(|commit| self.facts.statuses.get(commit)).flatten().filter(is_ignored);
        let newest = ignored.max_by_key(|report| (Reporter::of(report), report.status.status_id))?;
        Some(&newest.status.context)
    }

    /// Finds those of a build's proofs that are the work of the CI server.
    pub(super) fn commit_build<'a>(
        &self,
        update: &Update,
        progress: Progress<'a>,
        mut proofs: Vec<Dated<'a>>,
    ) -> CommitBuild<'a> {
        if !self.policy.is_glob_chosen() {
            proofs.retain(|dated| !self.learned_ci.is_bystander(&update.class, dated.report));
        }
        let reporters = proofs.iter().map(|dated| Reporter::of(dated.report));
        let builder = reporters.fold(self.least_builder(), Reporter::max);
        let jobs = proofs.iter().filter(|dated| Reporter::of(dated.report) == builder).copied().collect();
        CommitBuild { progress, jobs, reported: proofs, is_accepted: false }
    }

    /// If the push has skipped every job, adds those with which the branch's merge queue has passed the same commit.
    pub(super) fn add_merge_queue_jobs<'a>(&'a self, update: &Update, build: &mut CommitBuild<'a>) {
        let queued = self.merge_queue_statuses(update, &build.jobs);
        if Progress::of(&queued).is_some_and(|progress| progress.has_passed()) {
            build.jobs.extend(queued);
        }
    }

    /// Those of the branch's merge queue for the update's commit. Empty unless the push has skipped all its `jobs`.
    pub(super) fn merge_queue_statuses<'a>(&'a self, update: &Update, jobs: &[Dated<'_>]) -> Vec<Dated<'a>> {
        if jobs.is_empty() || !jobs.iter().all(|job| job.report.origin.is_skipped || job.report.is_pending()) {
            return Vec::new();
        }

        let prefix = format!("{MERGE_QUEUE}{}/pr-", update.branch);
        let mut queued = self.statuses_of_head(update);
        queued.retain(|dated| dated.report.origin.branch.as_ref().is_some_and(|branch| branch.starts_with(&prefix)));
        queued
    }

    /// A preview is the build only in a repository without a CI server, and a bot only if the glob also names one.
    fn least_builder(&self) -> Reporter {
        let is_builder = |name: &str| self.glob.matches(name) && !is_auxiliary(name);
        // A workflow of Actions is the CI server's, whatever its name.
        let is_workflow = |(id, name): (&String, &String)| {
            is_builder(name) || (self.retirements.is_of_actions(id) && self.glob.matches(name))
        };
        let has_builder = self.learned_ci.workflows.values().flatten().any(is_workflow)
            || self.learned_ci.unrecognized.iter().any(|name| is_builder(name));

        // If the endpoint chooses its contexts, the precedents have decided this.
        if !self.policy.chooses_contexts() && has_builder {
            Reporter::CiServer
        } else if is_auxiliary(self.policy.context()) {
            Reporter::Bot
        } else {
            Reporter::Preview
        }
    }
}

fn stage_of(report: &Report) -> String {
    recorded_name(&report.status.context.to_lowercase())
}
