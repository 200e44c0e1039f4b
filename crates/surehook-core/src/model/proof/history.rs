//! Holds a commit whose checks are green, if the history of its kind of ref cannot show that they are all.
//!
//! | The history | The commit |
//! |---|---|
//! | Has fewer than three builds that passed | Waits one start deadline after its latest status, unless something else says what is due |
//! | Has had a stage in 20 builds in a row | Needs that stage, until an operator accepts its absence |
//!
//! A build that failed has not shown its later stages, so it does not count among the three. Neither does one that is
//! still within its own wait.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::ci_change::has_name_of;
use super::hold::{Hold, HoldReason, seconds_after};
use super::ledger::PushReading;
use crate::model::builds::record::BuildRecord;
use crate::model::builds::triggers::{ActionsDialect, JudgedWorkflow, TriggerVerdict};
use crate::model::builds::{BuildPolicy, CheckOutcome, CheckResult, Report, Update};

/// With this many, the record knows the CI server and its usual stages.
pub(super) const KNOWN_BUILDS_MIN: usize = 3;

/// A candidate whose build has passed, and the builds before it.
pub struct CandidateHistory<'a> {
    pub policy: &'a BuildPolicy,
    pub candidate: &'a Update,
    pub reading: &'a PushReading,
    pub record: &'a BuildRecord,
    /// By commit, the time of the latest status of each earlier push since the last one sent.
    pub unsent: BTreeMap<String, Option<Timestamp>>,
}

impl CandidateHistory<'_> {
    /// The hold for a regular stage that the candidate lacks.
    pub fn lost_stage(&self, repository: &str) -> Option<Hold> {
        let results = &self.reading.results;
        // The build of another ref has other stages. One of documentation may skip some, but cannot vouch for other pushes.
        if results.is_accepted || (self.candidate.is_documentation && self.unsent.is_empty()) {
            return None;
        }

        let mut stages = self.record.regular_stages(&self.candidate.class).into_iter();
        let stage = stages.find(|stage| !results.checks.iter().any(|check| check.is_stage(stage)))?;
        Some(self.hold(HoldReason::LostStage { stage, repository: repository.to_owned() }, self.quiet_until()))
    }

    /// The wait for checks that nobody knows yet. [`ActionsRuns`] can show that there are none.
    pub fn wait(&self, now: Timestamp) -> Option<Hold> {
        let has_ended = |commit: &&str| {
            let reported_at = self.unsent.get(*commit).copied().flatten();
            reported_at.is_none_or(|time| seconds_after(time, self.policy.within_s()) <= now)
        };
        let known_builds = self.record.passed_before(self.candidate).into_iter().filter(has_ended).count();
        let is_whole_glob = |check: &CheckResult| check.name.eq_ignore_ascii_case(self.policy.context());
        if known_builds >= KNOWN_BUILDS_MIN
            || !self.policy.require_status.is_empty()
            || self.reading.results.checks.iter().any(is_whole_glob)
        {
            return None;
        }

        // A forge that has not been read since may already have the failure.
        let until = self.quiet_until();
        if self.reading.known_until.unwrap_or(now).min(now) >= until {
            return None;
        }
        Some(self.hold(HoldReason::NoHistory { until }, seconds_after(until, self.policy.within_s())))
    }

    fn quiet_until(&self) -> Timestamp {
        let reported_at = self.reading.results.reported_at.unwrap_or(self.candidate.target.pushed_at);
        seconds_after(reported_at, self.policy.within_s())
    }

    fn hold(&self, reason: HoldReason, deadline: Timestamp) -> Hold {
        Hold { reason, commit: self.candidate.target.commit_sha.clone(), deadline: Some(deadline) }
    }
}

/// The checks of a commit that only Actions have built, none of which is still running.
pub struct ActionsRuns(Vec<CheckResult>);

impl ActionsRuns {
    /// `reports` are all statuses of the candidate's commit. A run that the glob does not select can still start a job
    /// that it does.
    pub fn of(candidate: &Update, reports: &[Report]) -> Option<Self> {
        let checks = CheckResult::of_any_context(candidate, reports);
        let has_ended = |check: &CheckResult| check.is_of_actions && check.outcome != CheckOutcome::Running;
        (!checks.is_empty() && checks.iter().all(has_ended)).then_some(Self(checks))
    }

    /// Only GitHub names the file of a run.
    pub fn dialect(&self) -> ActionsDialect {
        if self.0.iter().any(|check| check.path.is_some()) { ActionsDialect::Github } else { ActionsDialect::Gitea }
    }

    /// Whether every workflow that the candidate's push can start has run.
    pub fn are_all(&self, files: &[JudgedWorkflow]) -> bool {
        let has_run = |file: &JudgedWorkflow| {
            self.0.iter().any(|check| match &check.path {
                Some(path) => *path == file.path,
                None => has_name_of(&file.names, check),
            })
        };
        let possible = Vec::from_iter(files.iter().filter(|file| !matches!(file.verdict, TriggerVerdict::Excluded(_))));
        !possible.is_empty() && possible.into_iter().all(has_run)
    }
}
