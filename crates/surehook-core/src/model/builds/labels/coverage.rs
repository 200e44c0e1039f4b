//! Combines the facts about one ref into the evidence that an update was built.
//!
//! For example, commits A and B are pushed to `main` a few seconds apart, and the CI server builds only B. The result
//! of B *covers* A, so A is not missing. If the branch was deleted between the two pushes, B says nothing about A, and
//! the deletion ends the wait for its build.

use std::ops::Bound;

use jiff::Timestamp;

use super::jobs::CommitBuild;
use super::owners::heads_of;
use super::roles::{LabeledFacts, Role};
use crate::model::builds::facts::checks::{Dated, Progress, dated};
use crate::model::builds::facts::demand::Demand;
use crate::model::builds::facts::ending::Ending;
use crate::model::builds::facts::status::{CommitStatus, StatusState};
use crate::model::builds::facts::update::{BuildTarget, PushOrder, Update, UpdateKind};

/// The evidence that an update was built, or needs no build.
#[derive(Clone, Copy)]
pub struct Coverage<'a> {
    /// The build that was made for the update itself.
    pub own: Option<Progress<'a>>,
    /// The status that decides the state. It can be that of a later push, because CI servers combine and cancel builds.
    pub status: Option<&'a CommitStatus>,
    pub started_at: Option<Timestamp>,
    /// The time of `status`, unless it says nothing about the update's place in the CI server's queue.
    pub progressed_at: Option<Timestamp>,
    pub ending: Option<Ending>,
    /// The update gave the CI server nothing new to build, and no build has started for it.
    pub is_optional: bool,
    /// The update has no status, because the commit's build is assumed to be that of this other branch or tag.
    pub assumed_for: Option<&'a str>,
    /// The update has no status, and another ref has got the build of its commit or of a later update's, or only
    /// bystanders have reported.
    pub has_only_foreign_builds: bool,
    /// The update has no build of its own, and this status would decide the state if it were proof.
    pub bystander: Option<&'a CommitStatus>,
    /// The forge has skipped the update's pipeline.
    pub is_skipped: bool,
    /// The build, or a later one that can have canceled it, waits for a person.
    pub awaits_approval: bool,
    /// When the build continued after such a wait.
    pub approved_at: Option<Timestamp>,
}

/// The purpose for which the statuses are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Question {
    /// What is the build's result? Any failure is one.
    Result,
    /// Is the build still awaited? While a job of the CI server is pending, only the CI server's own failure ends it.
    Wait,
    /// Has a missing build started after all? That also takes the usual workflows, because an edit of a pull request's
    /// description, for example, starts only a check of its title, and a person can start any workflow on a branch.
    LateStart,
}

/// The builds of an update's commit.
struct Builds<'a> {
    own: Option<Progress<'a>>,
    /// Made for another update, and accepted by this one.
    accepted: Option<Progress<'a>>,
    /// Another ref that is assumed to have got a build.
    taken_by: Option<&'a Update>,
    bystander: Option<&'a CommitStatus>,
}

/// The builds of the updates that follow one update, until its ref or pull request ends.
struct LaterBuilds<'a> {
    /// The first result that can stand for the build of the earlier update.
    result: Option<Progress<'a>>,
    /// That result, or else the first of the builds.
    covering: Option<Progress<'a>>,
    newest: Option<Progress<'a>>,
}

impl LabeledFacts {
    /// The commit before the head whose statuses count if the head has none.
    pub fn earlier_commit(&self, push: &BuildTarget) -> Option<&str> {
        let by_filters =
            self.facts.demands.get(&(push.event_id, self.policy.endpoint_id)).and_then(Demand::earlier_commit);
        by_filters.or_else(|| {
            let update = self.facts.own.get(&push.event_id)?;
            let builds_documentation = self.precedents.as_ref()?.has(&update.class.documentation());
            update.head_before_documentation.as_deref().filter(|_| !builds_documentation)
        })
    }

    /// The branch's previous head, if its statuses can show whether a build is this update's or another branch's.
    pub fn head_to_compare(&self, push: &BuildTarget) -> Option<&str> {
        let shared = self.facts.shared.get(&push.event_id)?;
        let own = shared.iter().find(|own| own.update.target.event_id == push.event_id)?;
        let is_needed = own.update.class.is_special_branch()
            && !own.constant_contexts.iter().any(|context| self.glob.matches(context));
        own.update.previous_head.as_deref().filter(|_| is_needed)
    }

    /// Whether only the precedents keep a build from counting for the update. An endpoint that expects all builds
    /// would accept it.
    pub(crate) fn has_doubtful_build(&self, push: &BuildTarget) -> bool {
        if self.precedents.is_none() {
            return false;
        }
        let mut without_precedents = self.clone();
        without_precedents.precedents = None;
        let lenient = without_precedents.coverage(push);
        lenient.has_result() || (lenient.status.is_some() && self.coverage(push).status.is_none())
    }

    /// The status with which a commit has passed, whichever ref it was built for.
    pub fn passed_for_any_ref(&self, push: &BuildTarget) -> Option<&CommitStatus> {
        let update = self.facts.update(push);
        let statuses = self.statuses_of_head(&update);
        let progress = self.proven_progress(&update, &statuses, Question::Result)?;
        let build = self.commit_build(&update, progress, self.proofs_among(&update, &statuses));
        (progress.has_passed() && build.has_successful_job()).then_some(progress.status)
    }

    /// The build that decides the result of an update, unless a later update covers it.
    pub(crate) fn build_of(&self, update: &Update) -> Option<CommitBuild<'_>> {
        let builds = self.builds(update, Question::Result);
        let of_head = self.proofs_among(update, &self.statuses_of_head(update));
        let earlier = self.statuses_of_earlier_commit(update);

        let (progress, proofs, is_accepted) = if let Some(own) = builds.own {
            (own, self.attribution(update).own(&of_head).0, false)
        } else if let Some(own) = self.proven_progress(update, &earlier, Question::Result) {
            (own, self.proofs_among(update, &earlier), false)
        } else {
            (builds.accepted.filter(|_| !update.needs_rebuild(self.policy.shares_builds()))?, of_head, true)
        };
        let mut build = self.commit_build(update, progress, proofs);
        build.is_accepted = is_accepted;
        self.add_merge_queue_jobs(update, &mut build);
        Some(build)
    }

    /// The failure among the statuses that stand in place of an update's build.
    pub(crate) fn failed_bystander(&self, update: &Update) -> Option<&CommitStatus> {
        self.builds(update, Question::Result).bystander.filter(|status| status.has_failed())
    }

    /// The evidence that decides the state of a build.
    pub fn coverage(&self, push: &BuildTarget) -> Coverage<'_> {
        self.coverage_for(push, Question::Wait)
    }

    /// The evidence that decides the result which is shown.
    pub fn result_coverage(&self, push: &BuildTarget) -> Coverage<'_> {
        self.coverage_for(push, Question::Result)
    }

    /// Prefers the commit's own result, then the first result of a later update, then a pending status.
    pub(crate) fn coverage_for(&self, push: &BuildTarget, question: Question) -> Coverage<'_> {
        let update = &self.facts.update(push);
        let builds = self.builds(update, question);
        let own =
            builds.own.or_else(|| self.proven_progress(update, &self.statuses_of_earlier_commit(update), question));

        let needs_rebuild = update.needs_rebuild(self.policy.shares_builds());
        let accepted = if needs_rebuild { None } else { builds.accepted };
        let has_nothing_new = accepted.is_some() || (update.kind == UpdateKind::NoCommits && !needs_rebuild);
        let of_commit = own.or(accepted);

        let later = self.later_builds(push.order(), own, question);
        let deciding = of_commit.filter(Progress::has_result).or(later.result).or(of_commit).or(later.covering);

        // A pull request that is opened after the push joins the queue only then.
        let is_in_turn = |progress: &Progress<'_>| {
            push.is_pull_request()
                || progress.pull_request_started_at.is_none_or(|at| update.is_directly_followed_by(at))
        };

        let exemption = self.facts.exemption(push.event_id, self.policy.endpoint_id);
        let ref_ending = self.facts.next_ending(push.order()).map(|(_, ending)| *ending);

        Coverage {
            own,
            status: deciding.map(|progress| progress.status),
            started_at: of_commit.iter().chain(&later.covering).map(|progress| progress.started_at).min(),
            progressed_at: deciding.filter(is_in_turn).map(|progress| progress.status.created_at),
            ending: exemption.or(ref_ending),
            is_optional: own.is_none() && has_nothing_new,
            assumed_for: builds.taken_by.filter(|_| deciding.is_none()).map(|rival| rival.branch.as_str()),
            has_only_foreign_builds: deciding.is_none() && self.has_foreign_builds(update, &builds),
            bystander: if own.is_none() { self.bystander(update, &builds, deciding) } else { None },
            is_skipped: self.has_skipped_pipeline(update),
            awaits_approval: of_commit.iter().chain(&later.newest).any(|progress| progress.awaits_approval),
            approved_at: of_commit.iter().chain(&later.newest).filter_map(|progress| progress.approved_at).max(),
        }
    }

    fn has_skipped_pipeline(&self, update: &Update) -> bool {
        let mut reports = heads_of(update).flat_map(|commit| self.facts.statuses.get(commit)).flatten();
        reports.any(|report| self.role(&update.class, report) == Role::Skipped && !report.excludes(update))
    }

    /// That of the head, or else of the commit that the CI server may have built instead.
    fn bystander<'a>(
        &'a self,
        update: &Update,
        builds: &Builds<'a>,
        deciding: Option<Progress<'_>>,
    ) -> Option<&'a CommitStatus> {
        let of_earlier_commit = || Some(Progress::of(&self.statuses_of_earlier_commit(update))?.status);
        let own = builds.bystander.or_else(of_earlier_commit);
        if own.is_some() || deciding.is_some() {
            return own;
        }
        self.later_updates(update.target.order()).find_map(|later| self.builds(later, Question::Result).bystander)
    }

    /// The updates between a push and the next ending that have a status, oldest first.
    fn later_updates(&self, after: PushOrder) -> impl DoubleEndedIterator<Item = &Update> {
        let end = self.facts.next_ending(after).map_or(Bound::Unbounded, |(order, _)| Bound::Excluded(*order));
        let updates = self.facts.later.range((Bound::Excluded(after), end)).map(|(_, update)| update);
        updates.filter(|update| update.commits().any(|commit| self.counted(commit).next().is_some()))
    }

    /// `own` is the build of the push at `after`.
    fn later_builds(&self, after: PushOrder, own: Option<Progress<'_>>, question: Question) -> LaterBuilds<'_> {
        // A build that still reports after a later update's result was neither combined nor canceled.
        let is_outlasted = |later: &Progress<'_>| {
            own.is_some_and(|own| own.reported_at.duration_since(later.reported_at) > self.facts.time_error)
        };
        let builds = || self.later_updates(after).filter_map(|update| self.progress_of_later(update, question));
        let result = builds().find(|later| later.has_result() && !is_outlasted(later));
        let covering = result.or_else(|| builds().next());
        let newest = builds().next_back();
        LaterBuilds { result, covering, newest }
    }

    /// Whether a bystander has reported, or another ref has got the build of this update or of a later one.
    fn has_foreign_builds(&self, update: &Update, builds: &Builds<'_>) -> bool {
        let is_foreign =
            |report| !matches!(self.role(&update.class, report), Role::Ignored | Role::Skipped | Role::Proof);
        self.facts.statuses.values().flatten().any(is_foreign)
            || builds.taken_by.is_some()
            || self
                .later_updates(update.target.order())
                .any(|later| self.builds(later, Question::Result).taken_by.is_some())
    }

    /// The proofs decide whether there is a build, and all statuses decide its result.
    fn builds(&self, update: &Update, question: Question) -> Builds<'_> {
        let all = self.statuses_of_head(update);
        let proofs = self.proofs_among(update, &all);
        let mut proven = self.builds_among(update, &proofs);
        if question == Question::LateStart && !self.absent_workflows(update).is_empty() {
            proven.own = None;
        }
        if proofs.len() == all.len() {
            return proven;
        }

        let reported = self.builds_among(update, &all);
        let accepts_old_build = proven.accepted.is_none() && !update.needs_rebuild(self.policy.shares_builds());
        let unproven = reported.own.or(reported.accepted.filter(|_| accepts_old_build));
        Builds {
            own: proven.own.map(|own| question.choose(own, reported.own.unwrap_or(own))),
            accepted: proven
                .accepted
                .zip(reported.accepted)
                .map(|(proven, reported)| question.choose(proven, reported)),
            taken_by: proven.taken_by,
            bystander: unproven.map(|progress| progress.status),
        }
    }

    fn builds_among<'a>(&'a self, update: &Update, statuses: &[Dated<'a>]) -> Builds<'a> {
        let attribution = self.attribution(update);
        let (own, taken_by) = attribution.own(statuses);
        let accepted = if attribution.accepts_any_build(statuses) { Progress::of(statuses) } else { None };

        let pushed_at = update.target.pushed_at;
        Builds {
            own: Progress::of(&own),
            accepted: accepted.map(|build| Progress { reported_at: build.reported_at.max(pushed_at), ..build }),
            taken_by,
            bystander: None,
        }
    }

    /// A CI server that filters each commit builds the last one that passes. Only a build that started after the push
    /// counts, and if the commit was seen before, only one that started after its webhook can have arrived.
    fn statuses_of_earlier_commit(&self, update: &Update) -> Vec<Dated<'_>> {
        let target = &update.target;
        let Some(commit) = self.earlier_commit(target) else { return Vec::new() };
        let was_seen = self.facts.sightings.get(commit).into_iter().flatten().any(|other| other.at < target.pushed_at);
        let from = if was_seen { self.notified_at(update) } else { update.earliest_at };

        let mut statuses = dated(self.counted(commit));
        statuses.retain(|dated| dated.started_at >= from && !dated.report.excludes(update));
        statuses
    }

    /// A build of any commit that the update brought shows that the CI server has moved on.
    fn progress_of_later(&self, update: &Update, question: Question) -> Option<Progress<'_>> {
        let builds = self.builds(update, question);
        builds.own.or(builds.accepted).or_else(|| {
            let mut inner = self.statuses_of(&update.inner_commits);
            inner.retain(|dated| dated.started_at >= self.notified_at(update) && !dated.report.excludes(update));
            self.proven_progress(update, &inner, question)
        })
    }

    fn proven_progress<'a>(&self, update: &Update, statuses: &[Dated<'a>], question: Question) -> Option<Progress<'a>> {
        let proven = Progress::of(&self.proofs_among(update, statuses))?;
        Some(question.choose(proven, Progress::of(statuses)?))
    }

    fn proofs_among<'a>(&self, update: &Update, statuses: &[Dated<'a>]) -> Vec<Dated<'a>> {
        statuses.iter().filter(|dated| self.proves(&update.class, dated.report)).copied().collect()
    }

    /// The earliest time at which the CI server can have got the update's webhook.
    fn notified_at(&self, update: &Update) -> Timestamp {
        if self.policy.has_own_webhook() { update.earliest_at } else { update.target.pushed_at }
    }
}

impl Question {
    /// Chooses between the progress of the proofs alone, and that of all statuses which count.
    fn choose<'a>(self, proven: Progress<'a>, reported: Progress<'a>) -> Progress<'a> {
        let has_only_other_failed = !proven.has_result() && reported.has_result() && !reported.has_passed();
        if has_only_other_failed && self != Self::Result { proven } else { reported }
    }
}

impl Coverage<'_> {
    pub fn has_result(self) -> bool {
        self.status.is_some_and(|status| status.state != StatusState::Pending)
    }

    /// Whether a later update decides the state.
    pub fn is_by_later_commit(self, push: &BuildTarget) -> bool {
        let is_own = |sha: &str| push.names(sha) || self.own.is_some_and(|own| own.status.sha == sha);
        self.status.is_some_and(|status| !is_own(&status.sha))
    }

    /// The reason if the build is dismissed.
    pub fn dismissal(self) -> Ending {
        self.ending.unwrap_or(Ending::NoNewCommits)
    }
}
