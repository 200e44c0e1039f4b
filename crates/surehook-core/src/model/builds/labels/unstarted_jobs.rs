//! Decides what a push owes for the jobs that its GitLab pipeline has not started. Such a job has no status.
//!
//! | The pipeline | Its unstarted jobs |
//! |---|---|
//! | Is running | Are owed like running ones |
//! | Has failed, or was cancelled | Are owed |
//! | Waits for a manual job | Are idle, and owed if they ran [every time](super::later_jobs) |
//! | Has succeeded | Are idle |
//!
//! GitLab does not say whether a job that it has skipped is a manual one, or runs only after a failure. A later pipeline
//! in which the job is *idle* shows that.

use super::results::{CheckOutcome, CheckResult, current, is_on_request, may_be_for, pipeline_of};
use super::roles::LabeledFacts;
use crate::model::builds::facts::checks::dated;
use crate::model::builds::facts::status::{Report, StatusState, UnstartedJob};
use crate::model::builds::facts::update::Update;
use crate::model::builds::usual::due::Due;
use crate::model::builds::usual::recorded_update::recorded_name;

/// The selected jobs that the pipelines of one update have not started.
#[derive(Default)]
pub(super) struct UnstartedJobs {
    pub(super) owed: Vec<CheckResult>,
    pub(super) idle: Vec<CheckResult>,
}

impl LabeledFacts {
    /// `all` are the statuses of the update's commit, because the glob need not select a pipeline. A job that is among
    /// `checks` has run in another pipeline or attempt.
    pub(super) fn unstarted_jobs(
        &self,
        update: &Update,
        all: &[Report],
        due: Due,
        checks: &[CheckResult],
    ) -> UnstartedJobs {
        let mut found = UnstartedJobs::default();
        let pipelines = own_pipelines(update, all);
        if pipelines.iter().all(|pipeline| pipeline.origin.unstarted_jobs.is_empty()) {
            return found;
        }

        let blocked = self.build_of(update).and_then(|build| self.blocked_jobs(&build, &self.absent_from(&build, due)));
        let regular = blocked.map(|blocked| blocked.names).unwrap_or_default();
        for pipeline in pipelines {
            for job in pipeline.origin.unstarted_jobs.iter().filter(|job| self.glob.matches(&job.name)) {
                let result = result_of(job, pipeline);
                let has_ended_well = pipeline.status.state == StatusState::Success;
                if has_ended_well {
                    found.idle.push(result.clone());
                }

                let is_due = !job.is_manual && (!has_ended_well || regular.contains(&recorded_name(&job.name)));
                let has_run = checks.iter().any(|check| check.job == result.job && check.workflow == result.workflow);
                if is_due && !has_run {
                    found.owed.push(result);
                }
            }
        }
        found
    }
}

/// Beside the push's own pipeline, one that a person has started owes nothing.
fn own_pipelines<'a>(update: &Update, all: &'a [Report]) -> Vec<&'a Report> {
    let statuses = dated(all.iter().filter(|report| report.origin.is_pipeline() && may_be_for(update, report)));
    let mut pipelines: Vec<&Report> = current(&statuses).iter().map(|dated| dated.report).collect();
    if pipelines.iter().any(|pipeline| !is_on_request(pipeline)) {
        pipelines.retain(|pipeline| !is_on_request(pipeline));
    }
    pipelines
}

fn result_of(job: &UnstartedJob, pipeline: &Report) -> CheckResult {
    CheckResult {
        name: job.name.clone(),
        workflow: pipeline_of(&job.source),
        path: None,
        job: Some(job.name.to_lowercase()),
        is_run: false,
        is_of_actions: false,
        outcome: if pipeline.is_pending() { CheckOutcome::Running } else { CheckOutcome::Prevented },
        since: pipeline.status.created_at,
        may_be_side_effect: true,
        inner_commit: None,
    }
}
