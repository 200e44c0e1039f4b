//! Decides which statuses of a commit belong to one update, when several updates name that commit.
//!
//! A status that the forge attributes to a ref counts only there. Any other counts if its build started after the earliest
//! time at which the update can have happened: the push, the last poll before it, or a pull request's `updated_at`.
//!
//! For example, a commit is pushed to `topic` at 9:00, and its build passes at 9:05. At 11:00, `main` is fast-forwarded
//! to it. The commit looks built, but that build started before the second push, so `main` still awaits its own.

use std::collections::{HashMap, HashSet};

use jiff::Timestamp;

use crate::model::builds::facts::checks::{Check, Dated, Progress};
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::context_glob::ContextGlob;
use crate::model::builds::facts::sightings::{PUSHED_TOGETHER_WITHIN, SharedPush, Sighting, SightingKind};
use crate::model::builds::facts::status::{StatusState, Trigger};
use crate::model::builds::facts::update::{MERGE_QUEUE, Update, UpdateKind, short_ref_name};
use crate::model::builds::policy::BuildPolicy;
use crate::model::builds::usual::precedent::Precedents;

/// One update, seen by one endpoint, with the other sightings of its commit.
pub(super) struct Attribution<'u, 'a> {
    pub(super) update: &'u Update,
    pub(super) sightings: &'a [Sighting],
    pub(super) shared: &'a [SharedPush],
    pub(super) policy: &'a BuildPolicy,
    pub(super) glob: &'a ContextGlob,
    /// The repository's precedents, if the endpoint expects only usual builds.
    pub(super) all_precedents: Option<&'a Precedents>,
    /// The repository's precedents, but only if they include the update's class.
    pub(super) precedents: Option<&'a Precedents>,
}

impl<'a> Attribution<'_, 'a> {
    /// Whether the update is satisfied by a build that was made for another one.
    pub(super) fn accepts_any_build(&self, all: &[Dated<'_>]) -> bool {
        match self.update.kind {
            UpdateKind::Advance => self.policy.shares_builds() && self.was_in_merge_queue(all),
            UpdateKind::Tag => false,
            UpdateKind::Reset => !self.is_commit_new(),
            UpdateKind::NoCommits => true,
        }
    }

    /// Whether the commit was also the head of a pull request from the update's branch.
    pub(super) fn has_pull_request(&self) -> bool {
        let own = SightingKind::PullRequest { branch: Some(self.update.branch.clone()) };
        self.sightings.iter().any(|other| other.kind == own)
    }

    /// Whether the CI server is known to build another push of the commit. An endpoint that expects all builds has no
    /// precedents, and states that with its filters.
    pub(super) fn is_usually_built(&self, other: &Update) -> bool {
        if let Some(precedents) = self.all_precedents {
            return precedents.has(&other.precedent_class());
        }
        let push = SightingKind::Pushed { ref_name: other.target.ref_name.clone() };
        self.sightings.iter().any(|seen| seen.kind == push && seen.expected_by.contains(&self.policy.endpoint_id))
    }

    /// The statuses that can be the update's, by the ref that they name or else by the start of their build.
    pub(super) fn candidates(&self, all: &[Dated<'a>]) -> Vec<Dated<'a>> {
        let update = self.update;
        let is_new = self.is_commit_new();
        let taken = if self.policy.has_own_webhook() { 0 } else { self.taken_by_earlier_update(all) };

        let mut candidates = Vec::new();
        for (index, dated) in all.iter().enumerate() {
            let can_be_own = match dated.report.origin.branch {
                Some(_) => !dated.report.excludes(update),
                // A status cannot predate its commit's arrival, however late surehook learned of that.
                None if is_new => true,
                None if index < taken => dated.started_at >= update.target.pushed_at,
                None => dated.started_at >= update.earliest_at,
            };
            if can_be_own && !self.is_for_later_branch(dated) {
                candidates.push(*dated);
            }
        }
        candidates
    }

    /// An update that usually has its own build is not satisfied by the build of another kind of update. One without a
    /// precedent is, unless that build starts much later, as when a person rolls a branch back to a tagged commit.
    pub(super) fn needs_build_of_own_kind(&self, statuses: &[Dated<'_>]) -> bool {
        if self.precedents.is_some() {
            return true;
        }

        let pushed_at = self.update.target.pushed_at;
        let is_late = |dated: &Dated<'_>| dated.started_at.duration_since(pushed_at) > PUSHED_TOGETHER_WITHIN;
        self.all_precedents.is_some() && !self.policy.shares_builds() && statuses.iter().all(is_late)
    }

    /// Whether each status names another kind of update as its trigger, such as a tag where the update is a branch's.
    pub(super) fn are_all_for_other_kind(&self, statuses: &[Dated<'_>]) -> bool {
        // Many CI servers build a branch until it has a pull request, which surehook may not know of, and then only that.
        let accepts_pull_request = self.update.class == UpdateClass::OrdinaryBranch || self.has_pull_request();

        statuses.iter().all(|dated| match dated.report.trigger() {
            Some(Trigger::PullRequest) if accepts_pull_request => false,
            _ => !dated.report.fits(&self.update.class),
        })
    }

    /// Whether the update is a tag, and the status names a branch's build that a later push explains. The name alone
    /// proves nothing, because some CI servers also use it for tags.
    fn is_for_later_branch(&self, dated: &Dated<'_>) -> bool {
        let update = self.update;
        let is_cause = |other: &Sighting| {
            matches!(&other.kind, SightingKind::Pushed { ref_name } if ref_name.starts_with("refs/heads/"))
                && other.at > update.target.pushed_at
                && other.at.duration_since(dated.started_at).abs() <= PUSHED_TOGETHER_WITHIN
        };
        update.class.is_tag()
            && !self.policy.shares_builds()
            && dated.report.trigger() == Some(Trigger::Branch)
            && !update.is_directly_followed_by(dated.started_at)
            && self.others().any(is_cause)
    }

    fn was_in_merge_queue(&self, all: &[Dated<'_>]) -> bool {
        let built = all.iter().filter_map(|dated| dated.report.origin.branch.as_deref());
        let pushed = self.others().filter_map(|other| match &other.kind {
            SightingKind::Pushed { ref_name } => Some(short_ref_name(ref_name)),
            SightingKind::PullRequest { .. } | SightingKind::Present => None,
        });
        built.chain(pushed).any(|branch| branch.starts_with(MERGE_QUEUE))
    }

    /// Whether the commit came into the repository with this update.
    fn is_commit_new(&self) -> bool {
        let pushed_at = self.update.target.pushed_at;
        let brings_commit = match self.update.kind {
            UpdateKind::Advance | UpdateKind::Reset => true,
            // The payload of a tag lists no commits, but that of a branch in the same capture does.
            UpdateKind::Tag => self.others().any(|other| other.at == pushed_at && !other.is_tag()),
            UpdateKind::NoCommits => false,
        };
        brings_commit && self.others().all(|other| other.at >= pushed_at)
    }

    /// The number of statuses that make up the commit's first build, if the endpoint owed that to an earlier update.
    fn taken_by_earlier_update(&self, all: &[Dated<'_>]) -> usize {
        let is_owed = |other: &Sighting| {
            other.at < self.update.target.pushed_at
                && other.kind != SightingKind::Present
                && other.expected_by.contains(&self.policy.endpoint_id)
        };
        if !self.others().any(is_owed) {
            return 0;
        }

        let mut pending = HashSet::new();
        for (index, Dated { report, .. }) in all.iter().enumerate() {
            if report.is_pending() {
                pending.insert(report.check());
            } else {
                pending.remove(&report.check());
            }
            if pending.is_empty() {
                return index + 1;
            }
        }
        all.len()
    }

    /// Removes the builds that belong to the commit's next push to another ref, from the time `from` on.
    pub(super) fn until_next_push(&self, own: Vec<Dated<'a>>, from: Timestamp) -> Vec<Dated<'a>> {
        let target = &self.update.target;
        let is_other_ref = |other: &&Sighting| match &other.kind {
            SightingKind::Pushed { ref_name } => *ref_name != target.ref_name && *ref_name != self.source_ref(),
            SightingKind::PullRequest { .. } | SightingKind::Present => false,
        };
        let push_times = self.others().filter(is_other_ref).map(|other| other.at);

        match push_times.filter(|at| *at >= from).min() {
            Some(claimed_from) => without_later_builds(own, claimed_from),
            None => own,
        }
    }

    fn source_ref(&self) -> String {
        format!("refs/heads/{}", self.update.branch)
    }

    /// The sightings of the commit apart from the update itself. A push to the branch of a pull request is also an event
    /// of that pull request, which may arrive first, so that event is left out too.
    fn others(&self) -> impl Iterator<Item = &Sighting> {
        let Update { target, branch, .. } = self.update;
        let is_same_push = move |other: &Sighting| {
            !target.is_pull_request()
                && matches!(&other.kind, SightingKind::PullRequest { branch: Some(source) } if source == branch)
        };
        self.sightings.iter().filter(move |other| other.event_id != target.event_id && !is_same_push(other))
    }
}

/// Removes the builds that a push of the same commit to another ref started, where the forge does not say which are those.
///
/// A check's first result stays, because it may have been queued. After a failure, the other push gets one result, and the
/// next one is a rerun.
fn without_later_builds(own: Vec<Dated<'_>>, claimed_from: Timestamp) -> Vec<Dated<'_>> {
    let before = Vec::from_iter(own.iter().filter(|dated| dated.report.status.created_at < claimed_from).copied());
    let was_complete = Progress::of(&before).is_some_and(|progress| progress.has_result());
    let reported_before: HashSet<Check<'_>> = before.iter().map(|dated| dated.report.check()).collect();

    let mut states = HashMap::new();
    let mut built_for_other = HashSet::new();
    let mut kept = Vec::new();
    for dated in own {
        let report = dated.report;
        let check = report.check();
        let is_kept = match states.get(&check) {
            _ if dated.started_at < claimed_from || report.origin.branch.is_some() => true,
            None => !was_complete,
            Some(StatusState::Pending) => true,
            Some(StatusState::Success) => false,
            Some(StatusState::Failure | StatusState::Error) => {
                built_for_other.contains(&check) || !reported_before.contains(&check)
            }
        };

        if is_kept {
            states.insert(check, report.status.state);
            kept.push(dated);
        } else if !report.is_pending() {
            built_for_other.insert(check);
        }
    }
    kept
}
