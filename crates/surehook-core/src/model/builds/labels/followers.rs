//! Finds the *followers* of a build: the runs that `workflow_run` has started, such as one that builds an image after the
//! tests. They matter only for a deployment.
//!
//! GitHub attaches every such run to the head of the default branch, even one that follows a pull request, and does not
//! say which run it follows. So only that branch has followers, and a run counts only if it was created after one of the
//! commit's own had ended.
//!
//! A follower may itself be waiting for the deployment. So only one that ended before the request is recorded.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::roles::LabeledFacts;
use super::workflows::NAMES_PER_UPDATE_MAX;
use crate::model::builds::facts::checks::{self, TIME_ROUNDING, dated};
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::runs::latest_attempts;
use crate::model::builds::facts::status::{CommitStatus, Report, Trigger, decisive};
use crate::model::builds::facts::update::Update;
use crate::model::builds::usual::recorded_update::recorded_name;

/// The run of one workflow that is taken to follow a build.
pub(crate) struct Follower<'a> {
    pub(crate) run: &'a Report,
    /// The status that decides among those of the run and its jobs that the glob selects.
    pub(crate) status: Option<&'a CommitStatus>,
    /// The build may still start another: it was skipped, or created before the last of the commit's own runs ended.
    pub(crate) is_early: bool,
}

impl Follower<'_> {
    /// Whether a later run of its workflow says more about the build. Only a rerun replaces a failure.
    fn gives_way_to(&self, later: &Report) -> bool {
        self.is_early && !later.origin.is_skipped && !self.status.is_some_and(CommitStatus::has_failed)
    }

    /// The run may have yet to start a selected job.
    pub(crate) fn is_pending(&self) -> bool {
        self.status.map_or(self.run.is_pending(), CommitStatus::is_pending)
    }
}

impl LabeledFacts {
    /// By the id of their workflow. Of several runs, it is the first after the whole build, or else the last before that.
    pub(crate) fn followers(&self, update: &Update) -> BTreeMap<String, Follower<'_>> {
        let mut followers = BTreeMap::new();
        let reports = self.facts.statuses.get(&update.target.commit_sha).map_or(&[][..], Vec::as_slice);
        if !matches!(update.class, UpdateClass::DefaultBranch(_)) {
            return followers;
        }

        let mut runs = Vec::from_iter(latest_attempts(reports).into_values().filter(|run| !run.excludes(update)));
        runs.sort_by_key(|run| run.origin.run_id);
        let own = runs.iter().filter(|run| run.origin.trigger == Some(Trigger::Push) && !run.is_pending());
        let ends = Vec::from_iter(own.map(|run| run.status.created_at));
        let (Some(&first_end), Some(&last_end)) = (ends.iter().min(), ends.iter().max()) else { return followers };

        for run in runs.into_iter().filter(|run| run.origin.event.as_deref() == Some("workflow_run")) {
            let started_at = run.origin.started_at.unwrap_or(run.status.created_at);
            // Both times are rounded.
            let precedes = |end: Timestamp| end.duration_since(started_at) > 2 * TIME_ROUNDING;
            let id = recorded_name(&run.workflow().id);
            if precedes(first_end) || followers.get(&id).is_some_and(|known: &Follower<'_>| !known.gives_way_to(run)) {
                continue;
            }

            let is_part = |report: &&Report| {
                let run_id =
                    if report.origin.is_whole_run() { report.origin.run_id } else { report.origin.parent_run_id };
                run_id == run.origin.run_id && self.glob.matches(&report.status.context)
            };
            let status = decisive(checks::current(&dated(reports.iter().filter(is_part))));
            // An operator has accepted it.
            if status.is_some_and(|status| {
                status.has_failed() && self.is_retired(&id, &run.status.context, status.created_at)
            }) {
                continue;
            }
            followers.insert(id, Follower { run, status, is_early: precedes(last_end) || run.origin.is_skipped });
        }
        followers
    }

    /// See `RecordedUpdate::followers`.
    pub(super) fn recorded_followers(&self, update: &Update) -> BTreeMap<String, String> {
        let last_status_id = self.last_status_before_request(&update.target.commit_sha);
        let has_ended_first = |status: &CommitStatus| !status.is_pending() && status.status_id <= last_status_id;

        let mut followers = self.followers(update);
        followers.retain(|_, follower| !follower.run.origin.is_skipped && follower.status.is_some_and(has_ended_first));
        let names = followers.into_iter().map(|(id, follower)| (id, recorded_name(&follower.run.status.context)));
        names.take(NAMES_PER_UPDATE_MAX).collect()
    }

    /// Whether an operator or the deletion of its file has retired a workflow since this time.
    pub(crate) fn is_retired(&self, id: &str, name: &str, since: Timestamp) -> bool {
        Some(since) <= self.retirements.of(id, name)
    }
}
