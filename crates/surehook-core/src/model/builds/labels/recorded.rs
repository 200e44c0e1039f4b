//! Decides what the record keeps of an update, or of a head that predates it.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use uuid::Uuid;

use super::roles::{LabeledFacts, Role};
use super::workflows::{NAMES_PER_UPDATE_MAX, has_started_all, workflows_of};
use crate::model::builds::facts::checks::Dated;
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::gathered::BuildFacts;
use crate::model::builds::facts::keys::UpdateKeys;
use crate::model::builds::facts::reporter::is_github_workflow;
use crate::model::builds::facts::status::{Report, StartFailure, Trigger};
use crate::model::builds::facts::update::{BuildTarget, SkipRequest, Update};
use crate::model::builds::policy::{BuildPolicy, ExpectedBuilds};
use crate::model::builds::usual::memories::UsualBuilds;
use crate::model::builds::usual::record::BuildRecord;
use crate::model::builds::usual::recorded_update::{RecordedUpdate, RunSource, recorded_name};

/// A commit that a ref or pull request had as its head before surehook recorded its class.
#[derive(Clone, Debug)]
pub struct FormerHead {
    pub commit: String,
    pub ref_name: String,
    /// The name by which a forge attributes a build to it. See [`Update::branch`].
    pub branch: String,
    /// A ref of another class has had the commit too, so a status that names no ref may be that of its build.
    pub is_shared: bool,
}

impl BuildRecord {
    /// What to record of a former head with these statuses. Its time is that of the first one.
    pub fn of_former_head(
        &self,
        class: &UpdateClass,
        head: &FormerHead,
        statuses: &[Report],
    ) -> Option<RecordedUpdate> {
        let is_attributable = |report: &Report| {
            let names_class =
                report.trigger().is_some_and(|trigger| !matches!(trigger, Trigger::Push | Trigger::Manual));
            !head.is_shared || names_class || report.origin.branch.is_some()
        };
        // Without the CI server's statuses, the head would seem to have been built by another service.
        if statuses.iter().any(|report| self.usual_ci.has_reported(report) && !is_attributable(report)) {
            return None;
        }

        let (labeled, target) = self.label_former_head(class, head, statuses)?;
        let recorded = labeled.recorded_update(&target, &UpdateKeys::unknown(class.clone()))?;
        // No path filter applies to a tag.
        Some(RecordedUpdate { directories: class.is_tag().then(BTreeSet::new), ..recorded })
    }

    /// The facts about a former head, as if surehook had seen its push. `None` if it has no status.
    pub(crate) fn label_former_head(
        &self,
        class: &UpdateClass,
        head: &FormerHead,
        statuses: &[Report],
    ) -> Option<(LabeledFacts, BuildTarget)> {
        let update = head.update(class, statuses.iter().map(|report| report.status.created_at).min()?);
        let target = update.target.clone();

        let policy = BuildPolicy {
            expect_status: Some(self.glob().to_owned()),
            expect_within_s: Some(0),
            expect_builds: ExpectedBuilds::Usual,
            ..BuildPolicy::default()
        };
        let mut usual = UsualBuilds::default();
        usual.record.usual_ci.accepted.clone_from(&self.usual_ci.accepted);
        Some((BuildFacts::of_update(update, statuses.to_vec()).label(policy, &usual), target))
    }
}

impl FormerHead {
    /// The update that has made it the head, at the latest at this time.
    pub(crate) fn update(&self, class: &UpdateClass, pushed_at: Timestamp) -> Update {
        let target = BuildTarget {
            event_id: Uuid::nil(),
            repository_id: Uuid::nil(),
            ref_name: self.ref_name.clone(),
            after_sha: self.commit.clone(),
            commit_sha: self.commit.clone(),
            sequence: 0,
            pushed_at,
        };
        Update {
            class: class.clone(),
            branch: self.branch.clone(),
            earliest_at: Timestamp::MIN,
            ..Update::of_target(target)
        }
    }
}

impl LabeledFacts {
    /// What the record keeps of an update with these keys. `None` if it says nothing about what is usual.
    pub fn recorded_update(&self, push: &BuildTarget, keys: &UpdateKeys) -> Option<RecordedUpdate> {
        let update = self.facts.update(push);
        let build = self.build_of(&update).filter(|build| !build.is_accepted && !build.jobs.is_empty())?;
        if update.skip != SkipRequest::None {
            return None;
        }
        let statuses = self.own_statuses_of_ci(&update);

        // It is no sign of another CI server if the usual one skips documentation, or has built the commit for another ref.
        let has_other_build = self.counted(&push.commit_sha).any(|report| self.is_by_ci(report));
        if statuses.is_empty() && (update.is_documentation || has_other_build) {
            return None;
        }

        // A glob can select a job without its run, and only the run has the name that the workflow's file has.
        let mut workflows = workflows_of(&statuses);
        for run in self.facts.statuses.get(&push.commit_sha).into_iter().flatten().map(Report::workflow) {
            let is_run = is_github_workflow(&run.id) && !run.is_named_by_job;
            if let Some(name) = workflows.get_mut(&run.id).filter(|_| is_run && self.policy.is_glob_chosen()) {
                *name = recorded_name(&run.name);
            }
        }

        let directories = keys.directories().filter(|directories| directories.len() <= NAMES_PER_UPDATE_MAX);
        let unexecuted = workflows_of(&self.unexecuted_runs(&update, directories.as_ref())).into_keys();
        Some(RecordedUpdate {
            commit: push.commit_sha.clone(),
            ref_name: recorded_name(&push.ref_name),
            pushed_at: push.pushed_at,
            is_conclusive: has_started_all(&statuses) && workflows.len() < NAMES_PER_UPDATE_MAX,
            unexecuted: unexecuted.filter(|id| !workflows.contains_key(id)).collect(),
            sources: sources_of(&statuses, &workflows),
            workflows,
            missed: BTreeMap::new(),
            others: Some(workflows_of(&self.own_statuses_of_others(&update))),
            stages: build.stages(),
            partial_runs: self.recorded_runs(&build),
            followers: self.recorded_followers(&update),
            has_passed: build.progress.has_passed(),
            is_documentation: update.is_documentation,
            is_from_fork: update.is_from_fork,
            directories,
        })
    }

    /// The update's runs that executed nothing, unless its own unmerged change can be the cause. Its author sees that.
    fn unexecuted_runs(&self, update: &Update, directories: Option<&BTreeSet<String>>) -> Vec<Dated<'_>> {
        let is_unmerged = !update.class.is_special_branch() && !update.class.is_tag();
        let may_edit_workflow = directories.into_iter().flatten().any(|directory| directory.starts_with('.'));
        if is_unmerged && (may_edit_workflow || update.is_from_fork) {
            return Vec::new();
        }

        let is_fault = |report: &Report| {
            let is_authors_fault = is_unmerged && report.origin.start_failure == Some(StartFailure::InvalidFile);
            report.fits(&update.class) && !report.is_incidental() && !is_authors_fault
        };
        let labels = self.labels(update).into_iter().filter(|label| label.is_own && label.role == Role::Unexecuted);
        labels.map(|label| label.dated).filter(|dated| is_fault(dated.report)).collect()
    }
}

/// What the forge says about the runs of these workflows. Of several runs, that of the update itself counts.
fn sources_of(statuses: &[Dated<'_>], workflows: &BTreeMap<String, String>) -> BTreeMap<String, RunSource> {
    let mut sources: BTreeMap<String, RunSource> = BTreeMap::new();
    for Dated { report, .. } in statuses {
        let (id, source) = (recorded_name(&report.workflow().id), RunSource::of(report));
        if sources.get(&id).is_none_or(|known| source.cause <= known.cause) {
            sources.insert(id, source);
        }
    }
    sources.retain(|id, source| workflows.contains_key(id) && *source != RunSource::default());
    sources
}
