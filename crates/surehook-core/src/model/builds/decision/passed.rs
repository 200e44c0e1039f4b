//! The one definition of "passed", for the command, the lists, the API, the dashboard and the chat.
//!
//! **A build has passed if one of the CI server's own jobs ran and succeeded, no status that counts has failed or is
//! pending, and nothing that is due is absent.**
//!
//! | The statuses are green, but | For one start deadline after the latest | Afterwards |
//! |---|---|---|
//! | All are those of bystanders, or of jobs that were skipped | A job is awaited | Unconfirmed |
//! | A workflow that must start, or is regular, has none | It is awaited | Unconfirmed |
//! | A stage that the last three builds had has none | It is awaited | Passed |
//!
//! The forge's verdict on a whole run comes before the statuses of its jobs. It can [allow a failure](crate::model::builds::facts::runs),
//! and a run that has not succeeded can still owe [later jobs](crate::model::builds::labels::later_jobs).
//!
//! [`step`](super::step::step) decides whether a build pages, and is more lenient: a wrong page wakes a person, whereas
//! a wrong pass deploys untested code.

use jiff::{SignedDuration, Timestamp};

use crate::model::builds::facts::status::{CommitStatus, StatusState};
use crate::model::builds::facts::update::Update;
use crate::model::builds::labels::later_jobs::LaterJobs;
use crate::model::builds::labels::roles::LabeledFacts;
use crate::model::builds::usual::due::Due;

/// The outcome of [`judge`].
#[derive(Clone, Debug)]
pub enum Judgment<'a> {
    Passed,
    Failed(&'a CommitStatus),
    Running(&'a CommitStatus),
    /// No status can be that of its build.
    Unbuilt,
    /// Nothing has failed or is pending, and what it lacks is awaited until this time.
    Awaited(Lack, Timestamp),
    /// That time has passed. A later status still counts.
    Unconfirmed(Lack),
}

/// What keeps a build whose statuses are green from passing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lack {
    /// Only bystanders have reported.
    Job,
    /// Each of the CI server's jobs was skipped.
    Execution,
    /// The names of the due workflows that have not reported.
    Workflows(Vec<String>),
    /// The contexts of the usual stages that have not reported.
    Stages(Vec<String>),
    /// The names of the usual jobs that a run has not started, or of the workflows that must follow it.
    LaterJobs(Vec<String>),
    /// The context of a failed run that may follow the build. Only a deployment can lack this.
    Follower(String),
}

/// Decides whether the commit of one update has passed at one endpoint. The builds of later updates do not count.
///
/// `due` comes from [`LabeledFacts::usually_due`] and the workflows' triggers.
pub fn judge<'a>(labeled: &'a LabeledFacts, update: &Update, due: &Due, now: Timestamp) -> Judgment<'a> {
    let Some(build) = labeled.build_of(update) else {
        return labeled.failed_bystander(update).map_or(Judgment::Unbuilt, Judgment::Failed);
    };
    let status = build.progress.status;
    match status.state {
        StatusState::Failure | StatusState::Error => return Judgment::Failed(status),
        StatusState::Pending => return Judgment::Running(status),
        StatusState::Success => {}
    }

    let absent = labeled.absent_from(&build, due.clone());
    if let Some(judgment) = judge_later_jobs(labeled, &labeled.later_jobs(&build, &absent), now) {
        return judgment;
    }
    if let Some(failed) = labeled.required_failure(&build) {
        return Judgment::Failed(failed);
    }

    let prevented = labeled.jobs_skipped_by_failure(&build);
    let lack = if build.jobs.is_empty() {
        Lack::Job
    } else if !absent.workflows.is_empty() {
        Lack::Workflows(absent.workflows.into_values().map(|workflow| workflow.name).collect())
    } else if !prevented.is_empty() {
        Lack::LaterJobs(prevented)
    } else if !build.has_successful_job() {
        Lack::Execution
    } else if !absent.stages.is_empty() {
        Lack::Stages(absent.stages.into_iter().collect())
    } else {
        return Judgment::Passed;
    };

    // A survey asks the forge for its disabled workflows only after the deadline, and needs time for that.
    let deadlines = if due.is_provisional && matches!(lack, Lack::Workflows(_)) { 2 } else { 1 };
    let latest = build.jobs.iter().map(|job| job.report.status.created_at).max().unwrap_or(status.created_at);
    let wait = SignedDuration::from_secs(deadlines * i64::from(labeled.policy.within_s()));
    let until = latest.checked_add(wait).unwrap_or(Timestamp::MAX);

    match lack {
        _ if now < until => Judgment::Awaited(lack, until),
        Lack::Stages(_) => Judgment::Passed,
        Lack::Job | Lack::Execution | Lack::Workflows(_) | Lack::LaterJobs(_) | Lack::Follower(_) => {
            Judgment::Unconfirmed(lack)
        }
    }
}

/// `None` if no run keeps the build from passing.
fn judge_later_jobs<'a>(labeled: &LabeledFacts, runs: &[LaterJobs<'a>], now: Timestamp) -> Option<Judgment<'a>> {
    let obstacles = || runs.iter().filter_map(|run| run.obstacle);
    if let Some(failed) = obstacles().find(|status| status.has_failed()) {
        return Some(Judgment::Failed(failed));
    }
    // No deadline applies to a person.
    if let Some(on_hold) = obstacles().find(|status| status.awaits_approval()) {
        return Some(Judgment::Running(on_hold));
    }

    let policy = &labeled.policy;
    runs.iter().find_map(|run| {
        let wait_s = if run.obstacle.is_some() { policy.expect_result_within_s } else { Some(policy.within_s()) };
        let wait = wait_s.map(|seconds| SignedDuration::from_secs(seconds.into()));
        let until = wait.and_then(|wait| run.progressed_at.checked_add(wait).ok());

        let lack = Lack::LaterJobs(run.names.clone());
        match (until, run.obstacle) {
            (Some(until), _) if now < until => Some(Judgment::Awaited(lack, until)),
            (Some(_), Some(_)) => Some(Judgment::Unconfirmed(lack)),
            (None, Some(pending)) => Some(Judgment::Running(pending)),
            (_, None) => None,
        }
    })
}
