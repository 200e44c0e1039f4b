//! Finds the selected jobs that a run has yet to start.
//!
//! A forge reports a job only once the jobs that it needs have ended. With the glob `test-*`, `test-unit` can therefore
//! be the only status while `test-e2e` waits for `build`. Waiting for the whole run is no answer, because one of its jobs
//! may be waiting for this result. So a build waits for the jobs that its run [usually](UsualJobs) has, for as long as
//! the jobs that usually precede them can explain their absence:
//!
//! | A usual job has not run, and | The build |
//! |---|---|
//! | The run has succeeded | Does not need it |
//! | A predecessor has failed | Has failed, if the job ran every time |
//! | A predecessor is pending | Waits up to the deadline for a result |
//! | The run is pending for another reason | Waits one start deadline, because the job may have been renamed |
//!
//! A job that waits for the deployment ends after its request. The record leaves out everything from then on, so that job
//! is never a predecessor, and the jobs that need it are never awaited.

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

use super::jobs::CommitBuild;
use super::roles::LabeledFacts;
use super::workflows::NAMES_PER_UPDATE_MAX;
use crate::model::builds::facts::checks::{self, dated};
use crate::model::builds::facts::context_glob::ContextGlob;
use crate::model::builds::facts::reporter::CiKind;
use crate::model::builds::facts::runs::latest_attempts;
use crate::model::builds::facts::status::{CommitStatus, Report, decisive};
use crate::model::builds::usual::due::{Due, UsualJobs};
use crate::model::builds::usual::recorded_update::{RecordedRun, recorded_name};

/// Gitea skips the jobs that need a failed one within this time.
const SKIP_DELAY_MAX: SignedDuration = SignedDuration::from_secs(5);

/// The usual jobs that one run lacks.
pub(crate) struct LaterJobs<'a> {
    pub(crate) names: Vec<String>,
    /// The predecessor that has failed or is pending.
    pub(crate) obstacle: Option<&'a CommitStatus>,
    /// The time of the newest status of a selected job or a predecessor.
    pub(crate) progressed_at: Timestamp,
}

/// A run that has jobs in a build, and whose own status does not make the build wait for all of them.
struct PartlySelectedRun<'a> {
    /// The id of its workflow, as it is recorded.
    id: String,
    run: &'a Report,
    /// The statuses of its jobs that the glob does not select, in the order of their ids.
    others: Vec<&'a Report>,
}

impl LabeledFacts {
    /// What each run of a build lacks.
    pub(crate) fn later_jobs<'a>(&'a self, build: &CommitBuild<'a>, due: &Due) -> Vec<LaterJobs<'a>> {
        if due.jobs.is_empty() {
            return Vec::new();
        }
        let runs = self.partly_selected_runs(build);
        runs.iter().filter_map(|run| run.later_jobs(build, due.jobs.get(&run.id)?)).collect()
    }

    /// The jobs that ran every time, and now follow a manual job that nobody has started. The obstacle is the pipeline.
    pub(crate) fn blocked_jobs<'a>(&'a self, build: &CommitBuild<'a>, due: &Due) -> Option<LaterJobs<'a>> {
        self.partly_selected_runs(build).into_iter().find_map(|PartlySelectedRun { id, run, .. }| {
            let usual = due.jobs.get(&id).filter(|_| run.is_blocked_run())?;
            let mut names = Vec::from_iter(run.blocked_jobs().map(|job| recorded_name(&job.name)));
            names.retain(|name| usual.regular.contains(name));
            let status = &run.status;
            (!names.is_empty()).then_some(LaterJobs { names, obstacle: Some(status), progressed_at: status.created_at })
        })
    }

    /// The jobs of Gitea that were skipped directly after a failure in their workflow, and have not reported since. Older
    /// releases rerun a job without those that need it, and Gitea gives no verdict on the whole run.
    pub(crate) fn jobs_skipped_by_failure(&self, build: &CommitBuild<'_>) -> Vec<String> {
        let is_of_gitea = |job: &&Report| job.origin.source.is_empty() && job.ci_kind() == CiKind::Actions;
        let jobs = || build.jobs.iter().map(|job| job.report).filter(is_of_gitea);
        let failures = Vec::from_iter(jobs().filter(|job| job.status.has_failed()));
        if failures.is_empty() {
            return Vec::new();
        }

        let newest = BTreeMap::from_iter(jobs().map(|job| (&job.status.context, job)));
        let mut names = Vec::new();
        for job in newest.into_values().filter(|job| job.origin.is_skipped) {
            let workflow = job.workflow();
            let is_cause = |failed: &&Report| {
                let delay = job.status.created_at.duration_since(failed.status.created_at);
                (-checks::TIME_ROUNDING..=SKIP_DELAY_MAX).contains(&delay) && failed.workflow().id == workflow.id
            };
            if failures.iter().any(is_cause) && !self.is_retired(&workflow.id, &workflow.name, job.status.created_at) {
                names.push(job.status.context.clone());
            }
        }
        names
    }

    /// Removes the jobs that have run or were retired, and those of the runs that have succeeded without them.
    pub(super) fn remove_finished_jobs(&self, build: &CommitBuild<'_>, due: &mut Due) {
        if due.jobs.is_empty() {
            return;
        }
        for run in self.partly_selected_runs(build).iter().filter(|run| run.run.is_successful_run()) {
            due.jobs.remove(&run.id);
        }

        let executed = names_of(build.jobs.iter().map(|job| job.report).filter(|job| has_run(job)));
        for usual in due.jobs.values_mut() {
            usual.selected.retain(|name| !executed.contains(name));
        }
        due.jobs
            .retain(|id, usual| !usual.selected.is_empty() && Some(usual.last_run_at) > self.retirements.of(id, ""));
    }

    /// See `RecordedUpdate::partial_runs`.
    pub(super) fn recorded_runs(&self, build: &CommitBuild<'_>) -> BTreeMap<String, RecordedRun> {
        let last_status_id = self.last_status_before_request(&build.progress.status.sha);
        let runs = self.partly_selected_runs(build).into_iter().take(NAMES_PER_UPDATE_MAX);
        runs.filter_map(|run| Some((run.id.clone(), run.to_record(build, &self.glob, last_status_id)?))).collect()
    }

    /// The id of a commit's newest status before its deployment. It is above every id until a hook has got the commit.
    pub(super) fn last_status_before_request(&self, commit: &str) -> i64 {
        let requests = self.facts.deployed.iter().filter(|deployed| deployed.sha == commit);
        let own = requests.filter(|deployed| self.policy.ignores_statuses_after(deployed));
        own.map(|deployed| deployed.last_status_id).min().unwrap_or(i64::MAX)
    }

    /// Of several runs of one workflow, only the newest. A run that the glob selects is awaited by its own status,
    /// unless it is a pipeline, which can be blocked.
    fn partly_selected_runs<'a>(&'a self, build: &CommitBuild<'a>) -> Vec<PartlySelectedRun<'a>> {
        let Some(reports) = self.facts.statuses.get(&build.progress.status.sha) else { return Vec::new() };
        let attempts = latest_attempts(reports);
        let run_ids = BTreeSet::from_iter(build.jobs.iter().filter_map(|job| job.report.origin.parent_run_id));

        let mut newest = BTreeMap::new();
        for &run in run_ids.iter().filter_map(|run_id| attempts.get(run_id)) {
            newest.insert(recorded_name(&run.workflow().id), run);
        }
        newest.retain(|_, run| run.origin.is_pipeline() || !self.glob.matches(&run.status.context));

        let mut runs = Vec::new();
        for (id, run) in newest {
            let jobs = reports.iter().filter(|job| job.origin.parent_run_id == run.origin.run_id);
            let others = jobs.filter(|job| !self.glob.matches(&job.status.context)).collect();
            runs.push(PartlySelectedRun { id, run, others });
        }
        runs
    }
}

impl<'a> PartlySelectedRun<'a> {
    fn later_jobs(&self, build: &CommitBuild<'a>, usual: &UsualJobs) -> Option<LaterJobs<'a>> {
        if self.run.is_successful_run() {
            return None;
        }
        let jobs = || build.jobs.iter().map(|job| job.report);
        let predecessors = self.others.iter().copied().filter(|job| usual.predecessors.contains(&name_of(job)));
        let predecessors = checks::current(&dated(predecessors));

        let times = jobs().map(|job| &job.status).chain(predecessors.iter().copied()).map(|status| status.created_at);
        let progressed_at = times.max()?;

        // The forge skips the jobs that need a failed one.
        let executed = names_of(jobs().filter(|job| has_run(job)));
        let prevented = usual.selected.iter().filter(|name| usual.regular.contains(*name) && !executed.contains(*name));
        let prevented = Vec::from_iter(prevented.cloned());
        let failed = decisive(predecessors.iter().copied()).filter(|status| status.has_failed());
        if failed.is_some() && !prevented.is_empty() {
            return Some(LaterJobs { names: prevented, obstacle: failed, progressed_at });
        }

        let names = Vec::from_iter(usual.selected.difference(&names_of(jobs())).cloned());
        if names.is_empty() || !self.run.is_pending() {
            return None;
        }
        let pending = predecessors.into_iter().filter(|status| status.is_pending());
        Some(LaterJobs { names, obstacle: pending.max_by_key(|status| status.status_id), progressed_at })
    }

    /// `None` if no selected job has run. Of too many jobs, those that ended last are kept.
    fn to_record(&self, build: &CommitBuild<'_>, glob: &ContextGlob, last_status_id: i64) -> Option<RecordedRun> {
        let precedes_request = |job: &&Report| job.status.status_id <= last_status_id;
        let jobs = build.jobs.iter().map(|job| job.report).filter(precedes_request);
        let selected =
            Vec::from_iter(jobs.filter(|job| job.origin.parent_run_id == self.run.origin.run_id && has_run(job)));
        let ended_at = selected.iter().map(|job| job.status.created_at).max()?;

        let others = self.others.iter().copied().filter(precedes_request);
        let predecessors = others.filter(|job| job.has_succeeded() && job.status.created_at < ended_at);
        let is_blocked = self.run.blocked_jobs().any(|job| glob.matches(&job.name));
        Some(RecordedRun {
            selected: names_of(selected.into_iter().rev().take(NAMES_PER_UPDATE_MAX)),
            predecessors: names_of(predecessors.rev().take(NAMES_PER_UPDATE_MAX)),
            is_cut_short: is_blocked || self.run.status.has_failed() || !build.progress.has_passed(),
        })
    }
}

/// A job that is skipped can have been pending before.
fn has_run(job: &Report) -> bool {
    !job.is_pending() && !job.origin.is_skipped
}

fn name_of(job: &Report) -> String {
    recorded_name(&job.status.context)
}

fn names_of<'r>(jobs: impl Iterator<Item = &'r Report>) -> BTreeSet<String> {
    jobs.map(name_of).collect()
}
