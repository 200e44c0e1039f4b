//! Remembers what has built the latest updates of one repository, for an endpoint that expects only usual builds.
//!
//! The record answers two questions about each class of updates:
//!
//! - Has a recognized CI server built three quarters of the last 20? Then nothing else is proof.
//! - Has one of several workflows [stopped](super::stops)?
//!
//! An update without a build of its own is not recorded, so an outage changes neither answer.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::attribution::Dated;
use super::keys::UpdateKeys;
use super::precedent::Precedents;
use super::proof::UsualCi;
use super::reporter::Workflow;
use super::status::Trigger;
use super::stops::{self, StoppedWorkflow};
use super::{BuildTarget, Progress, Report, Reports, SkipRequest, Update, UpdateClass, checks};
use crate::text::shortened;

/// The share of a recognized CI server is taken over this many updates.
const SHARE_UPDATES: usize = 20;
/// It must have built at least this many of them.
const KNOWN_BUILDS_MIN: usize = 3;
const UPDATES_PER_CLASS_MAX: usize = 50;
const CLASSES_MAX: usize = 10;
/// Whoever can report statuses or push chooses the names, so the record limits them.
const NAMES_PER_UPDATE_MAX: usize = 30;
const NAME_BYTES_MAX: usize = 100;
const CONTEXTS_MAX: usize = 200;

/// The record of one repository at one endpoint. It is stored, so names must not change. Every change is idempotent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildRecord {
    /// The endpoint's glob for contexts, which has selected the recorded statuses.
    glob: String,
    /// By [`UpdateClass::to_key`], oldest first. A class is present once its existing heads have been read.
    classes: BTreeMap<String, Vec<RecordedUpdate>>,
    /// When a workflow was last removed on purpose: its file was deleted, or an operator has accepted its stop.
    retired_at: Option<Timestamp>,
    usual_ci: UsualCi,
    stopped: Vec<StoppedWorkflow>,
}

/// A commit that a ref or pull request had as its head before surehook recorded its class.
#[derive(Clone, Debug)]
pub struct FormerHead {
    pub commit: String,
    pub ref_name: String,
    /// The name by which a forge attributes a build to it. See [`Update::branch`].
    pub branch: String,
}

/// One update that has a build of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordedUpdate {
    pub(super) commit: String,
    pub(super) ref_name: String,
    pub(super) pushed_at: Timestamp,
    /// The name of each workflow that ran, by its id. Empty if only unrecognized services have reported.
    pub(super) workflows: BTreeMap<String, String>,
    /// Every workflow that it starts should have reported. A failure, for example, keeps later stages from starting.
    pub(super) is_conclusive: bool,
    pub(super) is_documentation: bool,
    pub(super) is_from_fork: bool,
    /// The top-level directories that it changes, if they are known.
    pub(super) directories: Option<BTreeSet<String>>,
}

impl BuildRecord {
    /// The record as an endpoint with this glob continues it. After a change of the glob, workflows would seem to stop.
    pub fn for_glob(self, glob: &str) -> Self {
        if self.glob == glob {
            return self;
        }
        let usual_ci = UsualCi { accepted: self.usual_ci.accepted, ..UsualCi::default() };
        Self { glob: glob.to_owned(), usual_ci, ..Self::default() }
    }

    pub fn glob(&self) -> &str {
        &self.glob
    }

    pub fn usual_ci(&self) -> &UsualCi {
        &self.usual_ci
    }

    pub fn stopped(&self) -> &[StoppedWorkflow] {
        &self.stopped
    }

    /// Whether the existing heads of the class have been added.
    pub fn is_seeded(&self, class: &UpdateClass) -> bool {
        self.classes.contains_key(&class.to_key())
    }

    /// Whether the class has too few updates to show what is usual, so that any of them may lack a slow workflow.
    pub fn is_new(&self, class: &UpdateClass) -> bool {
        self.classes.get(&class.to_key()).is_none_or(|known| known.len() <= stops::USUAL_RUNS_MIN)
    }

    /// The time of the oldest recorded update of a class.
    pub fn start_of(&self, class: &UpdateClass) -> Option<Timestamp> {
        Some(self.classes.get(&class.to_key())?.first()?.pushed_at)
    }

    /// Whether the update lacks a CI server or workflow that its class usually has. That may only be late, so such an
    /// update is added after its deadline.
    pub fn is_unusual(&self, class: &UpdateClass, update: &RecordedUpdate) -> bool {
        let known = self.classes.get(&class.to_key()).map_or(&[][..], Vec::as_slice);
        if update.workflows.is_empty() {
            known.iter().any(RecordedUpdate::is_by_ci)
        } else {
            stops::lacks_usual_workflow(known, update)
        }
    }

    /// What to record of a former head with these statuses. Its time is that of the first one.
    pub fn of_former_head(
        &self,
        class: &UpdateClass,
        head: &FormerHead,
        statuses: &[Report],
    ) -> Option<RecordedUpdate> {
        let (reports, target) = self.reports_of_former_head(class, head, statuses)?;
        reports.recorded_update(&target, &UpdateKeys::unknown(class.clone()))
    }

    /// The facts about a former head, as if surehook had seen its push. `None` if it has no status.
    pub(super) fn reports_of_former_head(
        &self,
        class: &UpdateClass,
        head: &FormerHead,
        statuses: &[Report],
    ) -> Option<(Reports, BuildTarget)> {
        let target = BuildTarget {
            event_id: Uuid::nil(),
            repository_id: Uuid::nil(),
            ref_name: head.ref_name.clone(),
            after_sha: head.commit.clone(),
            commit_sha: head.commit.clone(),
            sequence: 0,
            pushed_at: statuses.iter().map(|report| report.status.created_at).min()?,
        };
        let update = Update {
            class: class.clone(),
            branch: head.branch.clone(),
            earliest_at: Timestamp::MIN,
            ..Update::of_target(target.clone())
        };

        let mut reports = Reports::default();
        reports.own.insert(target.event_id, update);
        reports.statuses.insert(head.commit.clone(), statuses.to_vec());
        reports.precedents = Some(Precedents::default());
        reports.usual_ci.accepted.clone_from(&self.usual_ci.accepted);
        Some((reports.for_endpoint(Uuid::nil(), &self.glob), target))
    }

    /// Adds updates of one class, or replaces those with the same commits.
    pub fn add(&mut self, class: &UpdateClass, updates: impl IntoIterator<Item = RecordedUpdate>) {
        let key = class.to_key();
        let known = self.classes.entry(key.clone()).or_default();
        for update in updates {
            known.retain(|other| other.commit != update.commit);
            self.stopped.retain(|stopped| !stopped.is_resumed_by(class, &update));
            known.push(update);
        }
        known.sort_by_key(|update| update.pushed_at);
        known.drain(..known.len().saturating_sub(UPDATES_PER_CLASS_MAX));

        if is_usually_by_ci(known) {
            self.usual_ci.classes.insert(key.clone());
        } else {
            self.usual_ci.classes.remove(&key);
        }

        for found in stops::find(class, known, self.retired_at) {
            if !self.stopped.iter().any(|stopped| stopped.is_same(&found)) {
                self.stopped.push(found);
            }
        }
        self.limit_classes(&key);
    }

    /// Notes which of these contexts belong to unrecognized services.
    pub fn note_contexts<'r>(&mut self, reports: impl IntoIterator<Item = &'r Report>) {
        let (recognized, others): (Vec<_>, Vec<_>) = reports.into_iter().partition(|report| report.is_recognized());
        let unrecognized = &mut self.usual_ci.unrecognized;
        for report in others {
            if unrecognized.len() < CONTEXTS_MAX {
                unrecognized.insert(report.status.context.to_lowercase());
            }
        }
        for report in recognized {
            unrecognized.remove(&report.status.context.to_lowercase());
        }
    }

    /// Records that a workflow was removed on purpose. No workflow counts as stopped unless it runs after this time.
    pub fn retire(&mut self, at: Timestamp) {
        self.retired_at = self.retired_at.max(Some(at));
        self.stopped.retain(|stopped| stopped.last_run_at > at);
    }

    /// Accepts these contexts as those of a CI server. It may replace another one, whose end is then no news.
    pub fn accept(&mut self, contexts: &[String], now: Timestamp) {
        let room = CONTEXTS_MAX.saturating_sub(self.usual_ci.accepted.len());
        self.usual_ci.accepted.extend(contexts.iter().take(room).map(|context| context.to_lowercase()));
        self.retired_at = self.retired_at.max(Some(now));
    }

    /// Undoes [`Self::accept`]. The workflows that were recorded for those contexts must not seem to stop.
    pub fn forget_accepted(&mut self, now: Timestamp) {
        if !self.usual_ci.accepted.is_empty() {
            self.usual_ci.accepted.clear();
            self.retired_at = self.retired_at.max(Some(now));
        }
    }

    /// Corrects the times that a clock which was set back has left in the future. They would stay the newest.
    pub fn limit_times(&mut self, now: Timestamp) {
        let updates = self.classes.values_mut().flatten().map(|update| &mut update.pushed_at);
        let stops = self.stopped.iter_mut().map(|stopped| &mut stopped.last_run_at);
        for time in updates.chain(stops).chain(&mut self.retired_at) {
            *time = now.min(*time);
        }
    }

    /// Forgets the class that has been idle longest, other than `kept`. It is seeded again with its next update.
    fn limit_classes(&mut self, kept: &str) {
        if self.classes.len() <= CLASSES_MAX {
            return;
        }
        let others = self.classes.iter().filter(|(key, _)| *key != kept);
        let idle = others.min_by_key(|(_, updates)| updates.last().map(|update| update.pushed_at));
        if let Some(key) = idle.map(|(key, _)| key.clone()) {
            self.classes.remove(&key);
            self.usual_ci.classes.remove(&key);
        }
    }
}

impl RecordedUpdate {
    pub fn has_several_workflows(&self) -> bool {
        self.workflows.len() > 1
    }

    fn is_by_ci(&self) -> bool {
        !self.workflows.is_empty()
    }
}

impl Reports {
    /// What the record keeps of an update with these keys. `None` if it says nothing about what is usual.
    pub fn recorded_update(&self, push: &BuildTarget, keys: &UpdateKeys) -> Option<RecordedUpdate> {
        let update = self.update(push);
        if self.coverage(push).own.is_none() || update.skip != SkipRequest::None {
            return None;
        }

        let is_by_ci = |report: &Report| {
            let is_selected = self.is_glob_chosen && !report.is_from_base();
            self.has_executed(report) && (is_selected || self.usual_ci.has_reported(report))
        };
        let mut statuses = self.own_statuses(&update);
        statuses.retain(|dated| is_by_ci(dated.report) && dated.report.fits(&update.class));

        // It is no sign of another CI server if the usual one skips documentation, or has built the commit for another ref.
        let has_other_build = self.statuses.get(&push.commit_sha).into_iter().flatten().any(is_by_ci);
        if statuses.is_empty() && (update.is_documentation || has_other_build) {
            return None;
        }

        let workflows = workflows_of(&statuses);
        Some(RecordedUpdate {
            commit: push.commit_sha.clone(),
            ref_name: short(&push.ref_name),
            pushed_at: push.pushed_at,
            is_conclusive: has_started_all(&statuses) && workflows.len() < NAMES_PER_UPDATE_MAX,
            workflows,
            is_documentation: update.is_documentation,
            is_from_fork: update.is_from_fork,
            directories: keys.directories().filter(|directories| directories.len() <= NAMES_PER_UPDATE_MAX),
        })
    }
}

fn is_usually_by_ci(updates: &[RecordedUpdate]) -> bool {
    let latest = &updates[updates.len().saturating_sub(SHARE_UPDATES)..];
    let built = latest.iter().filter(|update| update.is_by_ci()).count();
    let is_three_quarters = 4 * built >= 3 * latest.len();
    built >= KNOWN_BUILDS_MIN && is_three_quarters
}

/// Whether every workflow that the update starts should be among these statuses.
fn has_started_all(statuses: &[Dated<'_>]) -> bool {
    // A CI server that names the event reports all its workflows at once. In another, a stage can wait for the one before.
    let stages = Vec::from_iter(statuses.iter().filter(|dated| dated.report.trigger().is_none()).copied());
    let have_stages_passed = Progress::of(&stages).is_none_or(|progress| progress.has_passed());

    let is_automatic = statuses.iter().any(|dated| dated.report.trigger() != Some(Trigger::Manual));
    let awaits_approval = checks::current(statuses).iter().any(|status| status.awaits_approval());
    have_stages_passed && is_automatic && !awaits_approval
}

fn workflows_of(statuses: &[Dated<'_>]) -> BTreeMap<String, String> {
    let mut workflows = BTreeMap::new();
    for dated in statuses {
        let Workflow { id, name, is_named_by_job } = dated.report.workflow();
        let id = short(&id);
        if !is_named_by_job || !workflows.contains_key(&id) {
            workflows.insert(id, short(&name));
        }
    }
    workflows.into_iter().take(NAMES_PER_UPDATE_MAX).collect()
}

fn short(name: &str) -> String {
    shortened(name, NAME_BYTES_MAX).0.to_owned()
}
