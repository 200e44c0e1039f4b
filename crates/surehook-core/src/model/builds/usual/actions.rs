//! Compares the [triggers](crate::model::builds::triggers) of a repository's workflows with the runs in its record.
//!
//! Suppose that `API` and `Web` have lately built `main`, each for its own directory.
//!
//! | A push to `main` | Runs | Conclusion |
//! |---|---|---|
//! | Changes only `tools/` | None | Both path filters exclude it, so it needs no build |
//! | Changes `api/` | None | `API` must start, so its build is missing |
//! | Changes `api/` and `web/` | `Web` | `API` has [stopped](super::stops) |
//! | Changes the branch in the trigger of `API` | None | No trigger matches, and that excuses nothing |
//!
//! A run is matched with its file by its path. A status of Gitea has none, so there the workflow's name decides.
//!
//! Only a path filter excuses an update, because an edit that stops a workflow looks like a filter on events or refs. A
//! mistyped path filter is therefore silent. The triggers never cause a rescue.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::due::Due;
use super::record::BuildRecord;
pub use super::recorded_update::LastRun;
use super::recorded_update::{RecordedUpdate, RunCause, RunSource, recorded_name};
use super::retirements::name_key;
use super::usual_ci::companions;
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::context_glob::ANY_CONTEXT;
use crate::model::builds::facts::reporter::{CiKind, Workflow, is_github_workflow};
use crate::model::builds::facts::status::Report;
use crate::model::builds::facts::triggers::{
    ActionsDialect, Exclusion, JudgedWorkflow, TriggerVerdict, UNNAMED_PREFIX,
};
use crate::model::builds::facts::update::Update;

/// A workflow has *lately* built a class if it ran for one of this many updates.
const LATE_UPDATES: usize = 20;
/// Each workflow is compared with each file, and whoever can push chooses both. Those that ran last are kept.
const WORKFLOWS_MAX: usize = 300;

/// The workflows that have run in a repository, by id.
#[derive(Clone, Debug)]
pub struct ActionsHistory {
    pub dialect: ActionsDialect,
    /// Those that are not retired.
    all: BTreeMap<String, LastRun>,
    retired: BTreeSet<String>,
    /// Those that have lately built one class. Empty if another CI server is usual too.
    lately: BTreeMap<String, LastRun>,
    /// The endpoint's glob selects the statuses of every workflow.
    selects_all: bool,
}

/// The verdicts about one update.
#[derive(Clone, Debug, Default)]
pub struct JudgedFiles {
    pub files: Vec<JudgedWorkflow>,
    /// By each of [`ActionsHistory::last_commits`] that can be read, those that its files would give.
    pub earlier: BTreeMap<String, Vec<JudgedWorkflow>>,
}

/// What the triggers mean for an update that has no build.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ActionsOutlook {
    /// Actions are not the only CI that is usual.
    #[default]
    OtherCi,
    Unknown,
    /// Every usual workflow has a path filter that excludes it, and no other starts.
    Filtered,
    /// No workflow starts, and a path filter is not the only reason.
    Untriggered,
    /// A workflow that has run before must start. The time is that of the latest run of such a workflow.
    Starts(Timestamp),
}

impl BuildRecord {
    /// For an update of this class, whose commit has these statuses. `None` unless Actions have run.
    pub fn actions_history(&self, class: &UpdateClass, reports: &[Report]) -> Option<ActionsHistory> {
        let retirements = &self.retirements;
        let mut all = last_runs(self.classes.values().flatten());
        all.retain(|id, _| retirements.is_of_actions(id));
        let is_retired = |id: &String, run: &mut LastRun| Some(run.pushed_at) <= retirements.of(id, &run.name);
        let retired = all.extract_if(.., is_retired).map(|(id, _)| id).collect();
        let is_on_github = is_github_workflow(all.keys().next()?);
        if all.keys().any(|id| is_github_workflow(id) != is_on_github) {
            return None;
        }

        let of_class = self.classes.get(&class.to_key()).map_or(&[][..], Vec::as_slice);
        let latest = &of_class[of_class.len().saturating_sub(LATE_UPDATES)..];
        // The deletion of one of its files retires a whole CI server, which may still be in use.
        let has_other_ci =
            of_class.iter().flat_map(|update| update.workflows.keys()).any(|id| !retirements.is_of_actions(id));
        let lately =
            if has_other_ci || may_lack_other_ci(latest, reports) { BTreeMap::new() } else { last_runs(latest) };

        let dialect = if is_on_github { ActionsDialect::Github } else { ActionsDialect::Gitea };
        Some(ActionsHistory { dialect, all, retired, lately, selects_all: self.glob() == ANY_CONTEXT })
    }
}

impl ActionsHistory {
    /// Whether Actions are the only CI that has lately built the class.
    pub fn is_only_ci(&self) -> bool {
        !self.lately.is_empty()
    }

    /// The commits for which the usual workflows last ran.
    pub fn last_commits(&self) -> BTreeSet<String> {
        self.lately.values().map(|run| run.commit.clone()).collect()
    }

    /// `judged` is `None` if the workflows cannot be read.
    pub fn outlook(&self, judged: Option<&JudgedFiles>) -> ActionsOutlook {
        if !self.is_only_ci() {
            return ActionsOutlook::OtherCi;
        }
        let Some(judged) = judged else { return ActionsOutlook::Unknown };

        let started = self.all.iter().filter(|(id, run)| judged.must_start(id, run));
        if let Some(last_run_at) = started.map(|(_, run)| run.pushed_at).max() {
            return ActionsOutlook::Starts(last_run_at);
        }
        if !judged.files.iter().all(is_excluded) {
            return ActionsOutlook::Unknown;
        }

        let mut exclusions = BTreeSet::new();
        for (id, run) in &self.lately {
            let mut files = judged.files_as_named_then(id, run);
            if files.is_empty() {
                files = judged.possible_files(id, run);
            }
            // Its file may have been moved or deleted by mistake.
            if files.is_empty() && run.source.cause != RunCause::Other {
                exclusions.insert(Exclusion::Event);
            }
            for file in files {
                let TriggerVerdict::Excluded(exclusion) = file.verdict else { continue };
                match (exclusion, run.source.cause) {
                    (Exclusion::Paths, _) => {}
                    (_, RunCause::Other) => continue,
                    (Exclusion::Event, _) | (_, RunCause::Dispatch) if file.is_dispatched => {
                        return ActionsOutlook::Unknown;
                    }
                    _ if judged.ran_for_other_event(file, run) => continue,
                    _ => {}
                }
                exclusions.insert(exclusion);
            }
        }
        match exclusions.first() {
            Some(Exclusion::Paths) => ActionsOutlook::Filtered,
            Some(Exclusion::Event | Exclusion::Types | Exclusion::Refs) => ActionsOutlook::Untriggered,
            None => ActionsOutlook::Unknown,
        }
    }

    /// Removes the files that were disabled at this time. One whose workflow has run since has been enabled again.
    pub fn remove_disabled(&self, judged: &mut JudgedFiles, disabled: &[String], as_of: Timestamp) {
        let later_runs = self.all.iter().filter(|(_, run)| run.pushed_at > as_of);
        let enabled = later_runs.flat_map(|(id, run)| judged.own_files(id, run));
        let enabled = BTreeSet::from_iter(enabled.map(|file| file.path.clone()));
        judged.files.retain(|file| !disabled.contains(&file.path) || enabled.contains(&file.path));
    }

    /// Makes the workflows due that the update must start. A regular one is no longer due if a path filter excludes the
    /// update, or its file is gone. Any other edit of its trigger excuses nothing.
    pub fn apply_triggers(&self, due: &mut Due, judged: &JudgedFiles) {
        let is_filtered = |file: &&JudgedWorkflow| file.verdict == TriggerVerdict::Excluded(Exclusion::Paths);
        for (id, run) in &self.all {
            if judged.must_start(id, run) {
                due.add_workflow(id, &run.name, run.pushed_at);
            } else if judged.possible_files(id, run).iter().all(is_filtered) {
                due.workflows.remove(id);
            }
        }
        for file in self.awaiting_first_run(judged) {
            let name = file.names.first().unwrap_or(&file.path);
            // Every retirement follows this time, so an operator's acceptance also holds for later updates.
            due.add_workflow(&recorded_name(&file.path), &recorded_name(name), Timestamp::MIN);
        }
    }

    /// The files that the update must start, and that have never run. Empty unless their absence is telling: a chosen glob
    /// may not select their jobs, and Forgejo and older releases of Gitea do not say which workflows are disabled.
    fn awaiting_first_run<'f>(&self, judged: &'f JudgedFiles) -> Vec<&'f JudgedWorkflow> {
        if !self.selects_all || self.dialect != ActionsDialect::Github {
            return Vec::new();
        }
        let known = self.all.iter().flat_map(|(id, run)| judged.possible_files(id, run));
        let known = BTreeSet::from_iter(known.map(|file| &file.path));
        let starting = judged.files.iter().filter(|file| file.verdict == TriggerVerdict::Starts);
        starting.filter(|file| !known.contains(&file.path)).take(WORKFLOWS_MAX).collect()
    }

    /// Makes the workflows due that have lately built the class, while their triggers are unknown.
    pub fn assume_triggered(&self, due: &mut Due) {
        for (id, run) in &self.lately {
            due.add_workflow(id, &run.name, run.pushed_at);
        }
    }

    /// The ids of the workflows that the update need not start. No build waits for them.
    pub fn excluded(&self, judged: &JudgedFiles) -> Vec<String> {
        let is_optional = |(id, run): &(&String, &LastRun)| {
            let files = judged.possible_files(id, run);
            files.is_empty() || files.iter().any(|file| file.verdict != TriggerVerdict::Starts)
        };
        self.all.iter().filter(is_optional).map(|(id, _)| id).chain(&self.retired).cloned().collect()
    }

    /// The workflows that the update must start, and of which its commit has no status. Empty unless it has started
    /// another one, since a skip marker, a conflict or a workflow's token keeps all from starting.
    pub fn missed(
        &self,
        judged: &JudgedFiles,
        (update, recorded): (&Update, &RecordedUpdate),
        reports: &[Report],
    ) -> BTreeMap<String, LastRun> {
        let possible = reports.iter().filter(|report| report.fits(&update.class) && !report.excludes(update));
        let mut present = BTreeMap::new();
        for report in possible.filter(|report| report.ci_kind() == CiKind::Actions) {
            let Workflow { id, name, is_named_by_job } = report.workflow();
            if !is_named_by_job || !present.contains_key(&recorded_name(&id)) {
                let run = LastRun { name, source: RunSource::of(report), ..LastRun::default() };
                present.insert(recorded_name(&id), run);
            }
        }

        // GitHub can list a job before its run, and the job's workflow is then unknown.
        let is_unattributed = |id: &String| self.dialect == ActionsDialect::Github && !is_github_workflow(id);
        let has_started_other =
            recorded.runs().any(|(id, run)| run.source.cause == RunCause::Update && judged.must_start(id, &run));
        if !recorded.is_conclusive || !has_started_other || present.keys().any(is_unattributed) {
            return BTreeMap::new();
        }

        // A file that is renamed gets another id, and so does each job of a workflow without a name.
        let started = present.iter().take(WORKFLOWS_MAX).flat_map(|(id, run)| judged.own_files(id, run));
        let started = BTreeSet::from_iter(started.map(|file| &file.path));
        let mut missed = self.all.clone();
        missed.retain(|id, run| {
            let has_run =
                present.contains_key(id) || judged.own_files(id, run).iter().any(|file| started.contains(&file.path));
            !has_run && judged.must_start(id, run)
        });
        missed
    }
}

impl JudgedFiles {
    fn must_start(&self, id: &str, run: &LastRun) -> bool {
        let files = self.own_files(id, run);
        !files.is_empty() && files.iter().all(|file| file.verdict == TriggerVerdict::Starts)
    }

    /// The file with the path of a run. If there is none, those with its name.
    fn own_files(&self, id: &str, run: &LastRun) -> Vec<&JudgedWorkflow> {
        let has_path = |file: &&JudgedWorkflow| run.source.path.as_ref() == Some(&recorded_name(&file.path));
        let at_path = Vec::from_iter(self.files.iter().filter(has_path));
        if at_path.is_empty() { named(&self.files, id, &run.name) } else { at_path }
    }

    /// The files that can be those of a workflow. Empty if it has been deleted or has another name now.
    fn possible_files(&self, id: &str, run: &LastRun) -> Vec<&JudgedWorkflow> {
        // The name of a run or a job can be an expression.
        let has_any_name = |file: &&JudgedWorkflow| {
            file.names.is_empty()
                || (file.has_run_name && is_github_workflow(id))
                || (id.starts_with(UNNAMED_PREFIX) && file.names.iter().any(|name| name.starts_with(UNNAMED_PREFIX)))
        };
        let own = self.own_files(id, run);
        if own.is_empty() { self.files.iter().filter(has_any_name).collect() } else { own }
    }

    /// For a run without a path, the files that had its name at its commit, whatever their names are now.
    fn files_as_named_then(&self, id: &str, run: &LastRun) -> Vec<&JudgedWorkflow> {
        let Some(earlier) = self.earlier.get(&run.commit).filter(|_| run.source.path.is_none()) else {
            return Vec::new();
        };
        let paths = BTreeSet::from_iter(named(earlier, id, &run.name).into_iter().map(|file| &file.path));
        let files = Vec::from_iter(self.files.iter().filter(|file| paths.contains(&file.path)));
        // The remaining files must not stand for one that was moved or deleted.
        if files.len() == paths.len() { files } else { Vec::new() }
    }

    /// Whether the file already lacked such a trigger at its last run, which a person or a schedule must have started.
    fn ran_for_other_event(&self, file: &JudgedWorkflow, run: &LastRun) -> bool {
        let mut earlier = self.earlier.get(&run.commit).into_iter().flatten();
        matches!(file.verdict, TriggerVerdict::Excluded(Exclusion::Event | Exclusion::Types))
            && earlier.any(|version| version.path == file.path && version.verdict == file.verdict)
    }
}

/// The newest run of each workflow. One that an update has started goes before any other.
fn last_runs<'u>(updates: impl IntoIterator<Item = &'u RecordedUpdate>) -> BTreeMap<String, LastRun> {
    let mut updates = Vec::from_iter(updates);
    updates.sort_by_key(|update| update.pushed_at);

    let mut runs: BTreeMap<String, LastRun> = BTreeMap::new();
    for (id, run) in updates.into_iter().rev().flat_map(RecordedUpdate::runs) {
        let is_kept = match runs.get(id) {
            Some(newer) => run.source.cause < newer.source.cause,
            None => runs.len() < WORKFLOWS_MAX,
        };
        if is_kept {
            runs.insert(id.clone(), run);
        }
    }
    runs
}

fn is_excluded(file: &JudgedWorkflow) -> bool {
    matches!(file.verdict, TriggerVerdict::Excluded(_))
}

fn named<'f>(files: &'f [JudgedWorkflow], id: &str, name: &str) -> Vec<&'f JudgedWorkflow> {
    let key = if is_github_workflow(id) { recorded_name } else { name_key };
    let wanted = key(name);
    files.iter().filter(|file| file.names.iter().any(|own| key(own) == wanted)).collect()
}

/// Whether an unrecognized service is not among `reports`, although it has reported on most of the `latest` updates, or
/// on one without Actions. It may be a CI server that has lost the update. Release 0.10.0 did not record such services.
fn may_lack_other_ci(latest: &[RecordedUpdate], reports: &[Report]) -> bool {
    let has_reported = |id: &String| reports.iter().any(|report| recorded_name(&report.workflow().id) == *id);
    let lacks_service =
        |update: &RecordedUpdate| update.others.as_ref().is_none_or(|ids| !ids.keys().all(has_reported));

    latest.iter().all(|update| update.others.is_none())
        || latest.iter().any(|update| !update.is_by_ci() && lacks_service(update))
        || !companions(&Vec::from_iter(latest)).iter().all(has_reported)
}
