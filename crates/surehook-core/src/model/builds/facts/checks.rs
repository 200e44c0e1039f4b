//! Decides which of a build's statuses are current: a rerun replaces a job, and a twin with the same name does not.
//!
//! For example, the check run `test` fails at 9:05, and a newer one with that name passes at 9:10. If the second started
//! at 9:07, it is a rerun, and the build has passed. If both started at 9:00, they are *twins*, and the failure counts.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};

use super::status::{CommitStatus, Report, StatusState, Trigger, decisive};

/// Forges round their times, so a job that starts this close to a result may have run beside it, or after it.
pub(crate) const TIME_ROUNDING: SignedDuration = SignedDuration::from_secs(1);

/// A report, and when its build started.
#[derive(Clone, Copy)]
pub(crate) struct Dated<'a> {
    pub(crate) report: &'a Report,
    pub(crate) started_at: Timestamp,
}

/// The source and the context. A newer status of a check replaces an older one.
pub(crate) type Check<'a> = (&'a str, String);

impl Report {
    pub(crate) fn check(&self) -> Check<'_> {
        (&self.origin.source, self.status.context.to_lowercase())
    }
}

/// Finds when the build of each report started. Unless the forge says so, a result started with the pending status that
/// has the same link, or else with one that directly precedes it. `reports` are in the order of their ids.
pub(crate) fn dated<'a>(reports: impl IntoIterator<Item = &'a Report>) -> Vec<Dated<'a>> {
    let mut pending_by_link = HashMap::new();
    let mut previous_pending = HashMap::new();
    let mut dated = Vec::new();
    for report in reports {
        let created_at = report.status.created_at;
        let link = (report.check(), report.status.target_url.as_deref());
        let pending_at = if report.is_pending() {
            pending_by_link.insert(link, created_at);
            previous_pending.insert(report.check(), created_at);
            None
        } else {
            let previous = previous_pending.remove(&report.check());
            pending_by_link.remove(&link).or(previous)
        };

        let started_at = report.origin.started_at.or(pending_at).unwrap_or(created_at).min(created_at);
        dated.push(Dated { report, started_at });
    }
    dated
}

/// The positions of the results of one check, without those that only repeat the previous one.
pub(crate) fn results(statuses: &[Dated<'_>]) -> Vec<usize> {
    let has_pending = statuses.iter().any(|dated| dated.report.is_pending());
    let mut positions = Vec::new();
    let mut unanswered = 0_usize;
    let mut previous = None;
    for (position, dated) in statuses.iter().enumerate() {
        let status = &dated.report.status;
        if dated.report.is_pending() {
            unanswered += 1;
            continue;
        }

        let result = Some((status.state, &status.target_url));
        // A CI server that reports neither links nor starts gives two builds the same status.
        let is_repeat = unanswered == 0 && previous == result && (has_pending || status.target_url.is_some());
        if !is_repeat {
            positions.push(position);
        }

        unanswered = unanswered.saturating_sub(1);
        previous = result;
    }
    positions
}

/// The statuses that no newer one has replaced. `statuses` are in the order of their ids.
pub(crate) fn current<'a>(statuses: &[Dated<'a>]) -> Vec<&'a CommitStatus> {
    let mut checks: HashMap<Check<'a>, Vec<Dated<'a>>> = HashMap::new();
    let mut current = Vec::new();
    for dated in statuses {
        let runs = checks.entry(dated.report.check()).or_default();
        if dated.report.origin.is_skipped {
            // A job that did not run says nothing about another, so it ends only its own pending status.
            remove_pending_of(dated.report, runs);
            current.push(&dated.report.status);
        } else {
            runs.push(*dated);
        }
    }

    for runs in checks.values() {
        current.extend(current_runs(runs).into_iter().map(|report| &report.status));
    }
    current
}

/// Without an id, a job is known by its link, or else by the pending status that directly precedes its result.
fn remove_pending_of(skipped: &Report, earlier: &mut Vec<Dated<'_>>) {
    let is_same_job = |other: &Report| match skipped.origin.run_id {
        Some(run_id) => other.origin.run_id == Some(run_id),
        None => other.status.target_url == skipped.status.target_url,
    };
    let count = earlier.len();
    earlier.retain(|other| !(other.report.is_pending() && is_same_job(other.report)));

    if earlier.len() == count && skipped.origin.run_id.is_none() {
        while earlier.last().is_some_and(|last| last.report.is_pending()) {
            earlier.pop();
        }
    }
}

/// One check counts with its newest status in each suite, unless a suite that started after that result repeats it.
/// A failed job also counts until a newer one starts after its end, because one that ran beside it is no rerun.
fn current_runs<'a>(runs: &[Dated<'a>]) -> Vec<&'a Report> {
    let suites = newest_by_suite(runs);
    let failed_twins = runs.iter().filter(|dated| is_failure_without_rerun(dated, runs));

    let Some(last_start) = suites.values().map(|dated| dated.started_at).max() else { return Vec::new() };
    let is_repeated =
        |report: &Report| !report.is_pending() && last_start.duration_since(report.status.created_at) > TIME_ROUNDING;

    suites.values().chain(failed_twins).map(|dated| dated.report).filter(|report| !is_repeated(report)).collect()
}

fn newest_by_suite<'a>(runs: &[Dated<'a>]) -> HashMap<Option<i64>, Dated<'a>> {
    let mut suites: HashMap<Option<i64>, Dated<'a>> = HashMap::new();
    for dated in runs {
        let newest = suites.entry(dated.report.origin.suite_id).or_insert(*dated);
        if is_newer(dated.report, newest.report) {
            *newest = *dated;
        }
    }
    suites
}

/// Only a job with an id can be told from its twin.
fn is_failure_without_rerun(job: &Dated<'_>, runs: &[Dated<'_>]) -> bool {
    let report = job.report;
    let is_rerun = |other: &Dated<'_>| {
        let is_same_run = other.report.origin.run_id == report.origin.run_id;
        let overlap = report.status.created_at.duration_since(other.started_at);
        is_newer(other.report, report) && (is_same_run || overlap <= TIME_ROUNDING)
    };
    report.status.state == StatusState::Failure && report.origin.run_id.is_some() && !runs.iter().any(is_rerun)
}

fn is_newer(one: &Report, other: &Report) -> bool {
    (one.origin.run_id, one.status.status_id) > (other.origin.run_id, other.status.status_id)
}

/// What was reported about one update.
#[derive(Clone, Copy)]
pub struct Progress<'a> {
    pub(crate) status: &'a CommitStatus,
    pub(crate) started_at: Timestamp,
    /// When that status began to apply to the update.
    pub(crate) reported_at: Timestamp,
    pub(crate) awaits_approval: bool,
    pub(crate) approved_at: Option<Timestamp>,
    /// If that status is of a pull request's build, when the build started.
    pub(crate) pull_request_started_at: Option<Timestamp>,
}

impl<'a> Progress<'a> {
    pub(crate) fn of(statuses: &[Dated<'a>]) -> Option<Self> {
        let started_at = statuses.iter().map(|dated| dated.started_at).min()?;
        let current = current(statuses);

        let awaits_approval = current.iter().any(|status| status.awaits_approval());
        let last_wait = statuses.iter().rposition(|dated| dated.report.status.awaits_approval());
        let after_wait = last_wait.and_then(|index| statuses.get(index + 1)).filter(|_| !awaits_approval);
        let approved_at = after_wait.map(|dated| dated.report.status.created_at);

        let status = decisive(current)?;
        let deciding = statuses.iter().find(|dated| dated.report.status.status_id == status.status_id)?;
        let of_check = statuses.iter().filter(|dated| dated.report.check() == deciding.report.check());
        let is_for_pull_request = deciding.report.trigger() == Some(Trigger::PullRequest);
        let pull_request_started_at = of_check.map(|dated| dated.started_at).min().filter(|_| is_for_pull_request);

        Some(Self {
            status,
            started_at,
            reported_at: status.created_at,
            awaits_approval,
            approved_at,
            pull_request_started_at,
        })
    }

    pub(crate) fn has_passed(&self) -> bool {
        self.status.state == StatusState::Success
    }

    pub fn has_result(&self) -> bool {
        self.status.state != StatusState::Pending
    }
}
