//! Remembers what has built the latest updates of one repository, for an endpoint that expects builds.
//!
//! The record answers three questions about each class of updates:
//!
//! - Has a recognized CI server built three quarters of the last 20? Then nothing else is proof.
//! - Has one of several workflows [stopped](super::stops)?
//! - What is [due](Due) for a further update?
//!
//! An update without a build of its own is not recorded, so an outage changes no answer.
//!
//! The record recognizes CI servers instead of bots, because no list of bots is complete, and most lost builds still
//! get a bot's status. None of its rules starts a rescue.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::due::{Due, usual_followers, usual_jobs, usual_stages};
use super::recorded_update::{RecordedUpdate, recorded_name};
use super::regular_stages::RegularStages;
use super::retirements::Retirements;
use super::stops::{self, StoppedWorkflow};
use super::usual_ci::UsualCi;
use crate::model::builds::facts::ci_files::CiFile;
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::reporter::{is_auxiliary, is_github_workflow};
use crate::model::builds::facts::status::Report;
use crate::model::builds::facts::update::Update;

const UPDATES_PER_CLASS_MAX: usize = 50;
/// Only this many of them keep their stages.
const UPDATES_WITH_STAGES_MAX: usize = 30;
const DISABLED_FILES_MAX: usize = 100;
const CLASSES_MAX: usize = 10;
/// Whoever can report statuses chooses the contexts, so the record limits them.
const CONTEXTS_MAX: usize = 200;

/// The record of one repository at one endpoint. It is stored, so names must not change. Every change is idempotent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildRecord {
    /// The endpoint's glob for contexts, which has selected the recorded statuses.
    glob: String,
    /// By [`UpdateClass::to_key`], oldest first. A class is present once its existing heads have been read.
    pub(super) classes: BTreeMap<String, Vec<RecordedUpdate>>,
    #[serde(flatten)]
    pub(crate) retirements: Retirements,
    pub(crate) usual_ci: UsualCi,
    stopped: Vec<StoppedWorkflow>,
    #[serde(skip_serializing_if = "RegularStages::is_empty")]
    regular_stages: RegularStages,
    /// The paths of the workflows that the forge had disabled when it was last asked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    disabled_files: Vec<String>,
    /// The time of the update for which it was asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    disabled_as_of: Option<Timestamp>,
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

    /// What [`Self::note_disabled`] was last given.
    pub fn disabled_files(&self) -> (&[String], Timestamp) {
        (&self.disabled_files, self.disabled_as_of.unwrap_or(Timestamp::MIN))
    }

    /// Replaces the paths of the workflows that the forge has disabled, as it said for an update of this time.
    pub fn note_disabled(&mut self, paths: &[String], pushed_at: Timestamp) {
        self.disabled_as_of = (!paths.is_empty()).then_some(pushed_at);
        self.disabled_files = paths.iter().take(DISABLED_FILES_MAX).cloned().collect();
    }

    /// Whether it has no update, so that nothing is due.
    pub fn is_empty(&self) -> bool {
        self.classes.is_empty()
    }

    /// What the updates before this one make due for it.
    pub(crate) fn due(&self, class: &UpdateClass, update: &RecordedUpdate) -> Due {
        let known = self.classes.get(&class.to_key()).into_iter().flatten();
        let is_earlier = |other: &&RecordedUpdate| other.commit != update.commit && other.pushed_at <= update.pushed_at;
        let earlier = Vec::from_iter(known.filter(is_earlier).cloned());

        let mut due = Due {
            stages: usual_stages(&earlier),
            jobs: usual_jobs(&earlier, &self.retirements),
            followers: usual_followers(&earlier),
            ..Due::default()
        };
        // Beside a recognized CI server, the other services are bystanders, whose success must decide nothing.
        if !self.usual_ci.builds(class) {
            stops::add_regular(&mut due, class, (&watched_others(class, &earlier), update), &self.retirements);
            due.workflows.retain(|_, service| !is_auxiliary(&service.name));
        }
        stops::add_regular(&mut due, class, (&earlier, update), &self.retirements);
        for stopped in &self.stopped {
            stopped.add_if_due(&mut due, class, update);
        }
        due
    }

    /// Makes the workflows due that have built the last head of the update's ref which had any.
    pub(crate) fn add_previous_head(&self, due: &mut Due, class: &UpdateClass, update: &RecordedUpdate) {
        let is_earlier_head = |other: &&RecordedUpdate| {
            other.ref_name == update.ref_name && other.commit != update.commit && other.pushed_at <= update.pushed_at
        };
        let mut earlier = self.classes.get(&class.to_key()).into_iter().flatten().filter(is_earlier_head);
        let Some(previous) = earlier.rfind(|other| other.is_by_ci()) else { return };
        for (id, name) in &previous.workflows {
            due.add_workflow(id, name, previous.pushed_at);
        }
    }

    /// The stages that a deployment of this class needs. See [`RecordedUpdate::stages`].
    pub(crate) fn regular_stages(&self, class: &UpdateClass) -> Vec<String> {
        self.regular_stages.of(&class.to_key(), &self.retirements)
    }

    /// The commits of the update's class that passed before it.
    pub(crate) fn passed_before(&self, update: &Update) -> Vec<&str> {
        let push = &update.target;
        let known = self.classes.get(&update.class.to_key()).into_iter().flatten();
        let earlier = known.filter(|other| other.commit != push.commit_sha && other.pushed_at <= push.pushed_at);
        earlier.filter(|other| other.has_passed).map(|other| other.commit.as_str()).collect()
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
        let lacks_ci = update.workflows.is_empty() && known.iter().any(RecordedUpdate::is_by_ci);
        let lacks_other = update
            .of_others()
            .is_some_and(|update| stops::lacks_usual_workflow(&watched_others(class, known), &update));
        lacks_ci || lacks_other || !update.missed.is_empty() || stops::lacks_usual_workflow(known, update)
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
        for update in known.iter_mut().rev().skip(UPDATES_WITH_STAGES_MAX) {
            update.stages.clear();
            update.partial_runs.clear();
            update.followers.clear();
        }

        let mut of_others = stops::find(class, &watched_others(class, known), &self.retirements);
        for service in &mut of_others {
            service.stays_due &= !self.usual_ci.builds(class) && !is_auxiliary(&service.name);
        }
        let missed = stops::find_missed(class, known, &self.retirements);
        for found in stops::find(class, known, &self.retirements).into_iter().chain(of_others).chain(missed) {
            if !self.stopped.iter().any(|stopped| stopped.is_same(&found)) {
                self.stopped.push(found);
            }
        }
        self.usual_ci.learn(&key, known);
        self.limit_classes(&key);
        self.regular_stages.learn(&self.classes, &self.retirements);
    }

    /// Whether [`Self::follow_rename`] would change it.
    pub fn is_renamed(&self, class: &UpdateClass, pushed_at: Timestamp) -> bool {
        self.key_before_rename(class, pushed_at).is_some()
    }

    /// If an update shows that the default branch has a new name, continues its record under that name. A workflow whose
    /// trigger has the old one is then seen to stop.
    pub fn follow_rename(&mut self, class: &UpdateClass, pushed_at: Timestamp) {
        let Some(former_key) = self.key_before_rename(class, pushed_at) else { return };
        let updates = self.classes.remove(&former_key).unwrap_or_default();
        self.usual_ci.learn(&former_key, &[]);
        for stopped in &mut self.stopped {
            stopped.follow_rename(&former_key, class);
        }
        self.add(class, updates);
    }

    /// Whether [`Self::drop_doubtful_seeds`] would change it.
    pub fn has_doubtful_seeds(&self) -> bool {
        self.classes.iter().any(|(key, known)| known.iter().any(|update| is_doubtful_seed(key, update)))
    }

    /// Removes the existing tags for which release 0.10.0 may have recorded a branch's build. A class that has no other
    /// update is seeded again.
    pub fn drop_doubtful_seeds(&mut self) {
        self.classes.retain(|key, known| {
            let was_empty = known.is_empty();
            known.retain(|update| !is_doubtful_seed(key, update));
            self.usual_ci.learn(key, known);
            was_empty || !known.is_empty()
        });
    }

    /// Notes which of these contexts belong to unrecognized services.
    pub fn note_contexts<'r>(&mut self, reports: impl IntoIterator<Item = &'r Report>) {
        let (recognized, mut others): (Vec<_>, Vec<_>) = reports.into_iter().partition(|report| report.is_recognized());
        for report in others.iter().filter(|report| report.is_incidental()) {
            let id = report.workflow().id;
            if recognized.iter().all(|other| other.workflow().id != id) {
                self.drop_incidental_workflow(&recorded_name(&id));
            }
        }

        // A workflow that builds updates can also run for a review, under the same contexts.
        others.retain(|report| !report.is_incidental() || !self.has_workflow(&recorded_name(&report.workflow().id)));

        let unrecognized = &mut self.usual_ci.unrecognized;
        for report in others {
            if unrecognized.len() < CONTEXTS_MAX {
                unrecognized.insert(report.status.context.to_lowercase());
            }
        }
        for report in recognized {
            self.retirements.note_reporter(report);
            unrecognized.remove(&report.status.context.to_lowercase());
        }
    }

    /// Accepts the stops so far. No workflow counts as stopped unless it runs after this time.
    pub fn retire(&mut self, at: Timestamp) {
        self.retirements.retired_at = self.retirements.retired_at.max(Some(at));
        self.stopped.retain(|stopped| stopped.last_run_at > at);
    }

    /// Like [`Self::retire`], only for what a deleted file has defined.
    pub fn retire_file(&mut self, file: &CiFile, at: Timestamp) {
        self.retirements.note_deletion(file, at);
        self.stopped
            .retain(|stopped| Some(stopped.last_run_at) > self.retirements.deleted_at(&stopped.id, &stopped.name));
    }

    /// Accepts these contexts as those of a CI server. It may replace another one, whose end is then no news.
    pub fn accept(&mut self, contexts: &[String], now: Timestamp) {
        let room = CONTEXTS_MAX.saturating_sub(self.usual_ci.accepted.len());
        self.usual_ci.accepted.extend(contexts.iter().take(room).map(|context| context.to_lowercase()));
        self.retirements.retired_at = self.retirements.retired_at.max(Some(now));
    }

    /// Undoes [`Self::accept`]. The workflows that were recorded for those contexts must not seem to stop.
    pub fn forget_accepted(&mut self, now: Timestamp) {
        if !self.usual_ci.accepted.is_empty() {
            self.usual_ci.accepted.clear();
            self.retirements.retired_at = self.retirements.retired_at.max(Some(now));
        }
    }

    /// Corrects the times that a clock which was set back has left in the future. They would stay the newest.
    pub fn limit_times(&mut self, now: Timestamp) {
        let updates = self.classes.values_mut().flatten().map(|update| &mut update.pushed_at);
        let stops = self.stopped.iter_mut().map(|stopped| &mut stopped.last_run_at);
        for time in updates.chain(stops).chain(self.retirements.times_mut()).chain(self.regular_stages.times_mut()) {
            *time = now.min(*time);
        }
    }

    /// The key of the default branch before this update, if that is its first under another name.
    fn key_before_rename(&self, class: &UpdateClass, pushed_at: Timestamp) -> Option<String> {
        let UpdateClass::DefaultBranch(name) = class else { return None };
        if self.is_seeded(class) {
            return None;
        }

        let any_default = UpdateClass::DefaultBranch(String::new()).to_key();
        let defaults = self.classes.iter().filter(|(key, _)| key.starts_with(&any_default));
        let (key, former) = defaults.max_by_key(|(_, updates)| updates.last().map(|update| update.pushed_at))?;
        let period = former.first()?.pushed_at..former.last()?.pushed_at;

        // A branch that was in use beside the former default one, such as `develop`, can have other workflows.
        let ref_name = recorded_name(&format!("refs/heads/{name}"));
        let was_beside = self.classes.values().flatten().any(|update| {
            update.ref_name == ref_name
                && period.contains(&update.pushed_at)
                && former.iter().all(|other| other.commit != update.commit)
        });
        (pushed_at > period.end && !was_beside).then(|| key.clone())
    }

    fn has_workflow(&self, id: &str) -> bool {
        self.classes.values().flatten().any(|update| update.workflows.contains_key(id))
    }

    /// Release 0.10.0 has recorded the runs for reviews as builds. Their workflow would now seem to have stopped.
    fn drop_incidental_workflow(&mut self, id: &str) {
        let key = UpdateClass::PullRequest.to_key();
        let Some(known) = self.classes.get_mut(&key) else { return };
        for update in known.iter_mut().filter(|update| update.others.is_none()) {
            update.workflows.remove(id);
        }
        self.usual_ci.learn(&key, known);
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
            self.usual_ci.learn(&key, &[]);
        }
    }
}

/// The updates of the services that are no CI server. Only those of the default branch are steady enough to watch.
fn watched_others(class: &UpdateClass, updates: &[RecordedUpdate]) -> Vec<RecordedUpdate> {
    if !matches!(class, UpdateClass::DefaultBranch(_)) {
        return Vec::new();
    }

    // A service that has since been recognized as a CI server has not stopped.
    let recognized = BTreeSet::from_iter(updates.iter().flat_map(|update| update.workflows.keys()));
    let mut others = Vec::from_iter(updates.iter().filter_map(RecordedUpdate::of_others));
    for update in &mut others {
        update.workflows.retain(|id, _| !recognized.contains(id));
    }
    others
}

/// Every tag that is recorded now has known directories. The runs of GitHub Actions name their ref.
fn is_doubtful_seed(class_key: &str, update: &RecordedUpdate) -> bool {
    let has_unnamed_build = update.workflows.keys().any(|id| !is_github_workflow(id));
    class_key.starts_with("tag ") && update.directories.is_none() && has_unnamed_build
}
