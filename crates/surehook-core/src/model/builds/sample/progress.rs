//! Decides what has become of a head that a check has found without a build.
//!
//! The check has already judged that the head needs a build, so only its statuses and those of later commits matter now.
//! Suppose that `main` had the lost commit A, and now has B on top. A result of A or else of B finishes the build.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};

use super::SampledHead;
use crate::model::builds::decision::deadlines::ExpectationState;
use crate::model::builds::facts::reporter::Reporter;
use crate::model::builds::facts::status::{CommitStatus, Report, StatusState};
use crate::model::builds::policy::BuildPolicy;
use crate::model::builds::usual::memories::UsualBuilds;

/// What a check has read about a head, beyond its report. It spares later reads the search through older commits.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct HeadFacts {
    /// The committer, or the author of a pull request.
    pub author: String,
    pub is_from_fork: bool,
    /// A context that has built such heads, or the one that is pending.
    pub usual_context: String,
    /// A recognized CI server usually builds such heads, so the statuses of other services are no build.
    pub has_usual_ci: bool,
}

impl UsualBuilds {
    /// Restores what the check had learned about the class of this head.
    pub fn restore(&mut self, head: &SampledHead, facts: &HeadFacts) {
        if facts.has_usual_ci {
            self.record.usual_ci.classes.insert(head.class().to_key());
        }
    }

    /// The state of a build whose first status is overdue, and the status that decides it. `chain` has the ref's present
    /// head first and the commit that was found last. `None` if a build may be among the results that were not read.
    pub fn progress_of(
        &self,
        chain: &[SampledHead],
        facts: &HeadFacts,
        policy: &BuildPolicy,
        now: Timestamp,
    ) -> Option<(ExpectationState, Option<CommitStatus>)> {
        let mut pending = None;
        for commit in chain.iter().rev() {
            let Some(result) = result_of(commit, facts, policy) else { continue };
            match self.pending_status(commit) {
                Some(status) => pending = Some(status),
                None => return Some((ExpectationState::Finished, Some(result.clone()))),
            }
        }

        let Some(status) = pending else {
            return chain.iter().all(|commit| !commit.is_partial).then_some((ExpectationState::Missing, None));
        };
        let result_within_s = policy.expect_result_within_s;
        let waited = now.duration_since(status.created_at);
        let is_stuck = result_within_s.is_some_and(|limit_s| waited >= SignedDuration::from_secs(limit_s.into()));
        Some((if is_stuck { ExpectationState::Missing } else { ExpectationState::Running }, Some(status)))
    }
}

/// Of the last statuses of the contexts that count, a failure or else the latest. `None` if no build has started.
fn result_of<'a>(commit: &'a SampledHead, facts: &HeadFacts, policy: &BuildPolicy) -> Option<&'a CommitStatus> {
    let glob = policy.glob();
    // A preview counts where it is the usual build.
    let is_builder = |report: &Report| Reporter::of(report) >= Reporter::named_in(&facts.usual_context);
    let mut proofs = Vec::from_iter(commit.proofs().filter(|report| glob.matches(&report.status.context)));
    proofs.retain(|report| !policy.chooses_contexts() || is_builder(report));
    proofs.sort_by_key(|report| (report.status.created_at, report.status.status_id));

    let last = BTreeMap::from_iter(proofs.iter().map(|report| (report.status.context.to_lowercase(), &report.status)));
    let has_failed = |status: &CommitStatus| matches!(status.state, StatusState::Failure | StatusState::Error);
    last.into_values().max_by_key(|status| (has_failed(status), status.created_at))
}
