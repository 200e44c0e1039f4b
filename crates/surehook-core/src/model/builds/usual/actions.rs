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
//! A run is matched with its file by the workflow's name, because a status of Gitea has nothing else.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;

use super::record::BuildRecord;
pub use super::recorded_update::LastRun;
use super::recorded_update::{RecordedUpdate, recorded_name};
use super::retirements::name_key;
use super::usual_ci::companions;
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::reporter::{CiKind, is_github_workflow};
use crate::model::builds::facts::status::Report;
use crate::model::builds::facts::triggers::{ActionsDialect, Exclusion, JudgedWorkflow, TriggerVerdict};
use crate::model::builds::facts::update::Update;

/// A workflow has *lately* built a class if it ran for one of this many updates.
const LATE_UPDATES: usize = 20;

/// The workflows that have run in a repository, by id.
#[derive(Clone, Debug)]
pub struct ActionsHistory {
    pub dialect: ActionsDialect,
    /// Those that are not retired.
    all: BTreeMap<String, LastRun>,
    retired: BTreeSet<String>,
    /// Those that have lately built one class. Empty if another CI server is usual too.
    lately: BTreeMap<String, LastRun>,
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
        Some(ActionsHistory { dialect, all, retired, lately })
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

        let started = self.all.iter().filter(|(id, run)| judged.must_start(id, &run.name));
        if let Some(last_run_at) = started.map(|(_, run)| run.pushed_at).max() {
            return ActionsOutlook::Starts(last_run_at);
        }
        if !judged.files.iter().all(is_excluded) {
            return ActionsOutlook::Unknown;
        }

        let mut exclusions = BTreeSet::new();
        for (id, run) in &self.lately {
            let files = judged.possible_files(id, &run.name);
            // Its file may have been moved or deleted by mistake.
            if files.is_empty() {
                exclusions.insert(Exclusion::Event);
            }
            for file in files {
                match file.verdict {
                    TriggerVerdict::Excluded(Exclusion::Event) if file.is_dispatched => return ActionsOutlook::Unknown,
                    TriggerVerdict::Excluded(exclusion) if !judged.ran_for_other_event(file, run) => {
                        exclusions.insert(exclusion);
                    }
                    _ => {}
                }
            }
        }
        match exclusions.first() {
            Some(Exclusion::Paths) => ActionsOutlook::Filtered,
            Some(Exclusion::Event | Exclusion::Types | Exclusion::Refs) => ActionsOutlook::Untriggered,
            None => ActionsOutlook::Unknown,
        }
    }

    /// The ids of the workflows that the update need not start. No build waits for them.
    pub fn excluded(&self, judged: &JudgedFiles) -> Vec<String> {
        let is_optional = |(id, run): &(&String, &LastRun)| {
            let files = judged.possible_files(id, &run.name);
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
        let present =
            Vec::from_iter(possible.filter(|report| report.ci_kind() == CiKind::Actions).map(Report::workflow));

        // GitHub can list a job before its run, and the job's workflow is then unknown.
        let is_unattributed = |id: &str| self.dialect == ActionsDialect::Github && !is_github_workflow(id);
        let has_started_other = recorded.workflows.iter().any(|(id, name)| judged.must_start(id, name));
        if !recorded.is_conclusive || !has_started_other || present.iter().any(|other| is_unattributed(&other.id)) {
            return BTreeMap::new();
        }

        let mut missed = self.all.clone();
        missed.retain(|id, run| {
            // A file that is renamed gets another id.
            let has_run =
                present.iter().any(|other| recorded_name(&other.id) == *id || recorded_name(&other.name) == run.name);
            !has_run && judged.must_start(id, &run.name)
        });
        missed
    }
}

impl JudgedFiles {
    fn must_start(&self, id: &str, name: &str) -> bool {
        let mut named = self.files.iter().filter(|file| has_name(file, id, name)).peekable();
        named.peek().is_some() && named.all(|file| file.verdict == TriggerVerdict::Starts)
    }

    /// The files that can be those of a workflow. Empty if it has been deleted or has another name now.
    fn possible_files(&self, id: &str, name: &str) -> Vec<&JudgedWorkflow> {
        let named = Vec::from_iter(self.files.iter().filter(|file| has_name(file, id, name)));
        let has_any_name =
            |file: &&JudgedWorkflow| file.names.is_empty() || (file.has_run_name && is_github_workflow(id));
        if named.is_empty() { self.files.iter().filter(has_any_name).collect() } else { named }
    }

    /// Whether the file already lacked such a trigger at its last run, which a person or a schedule must have started.
    fn ran_for_other_event(&self, file: &JudgedWorkflow, run: &LastRun) -> bool {
        let mut earlier = self.earlier.get(&run.commit).into_iter().flatten();
        matches!(file.verdict, TriggerVerdict::Excluded(Exclusion::Event | Exclusion::Types))
            && earlier.any(|version| version.path == file.path && version.verdict == file.verdict)
    }
}

fn last_runs<'u>(updates: impl IntoIterator<Item = &'u RecordedUpdate>) -> BTreeMap<String, LastRun> {
    let mut updates = Vec::from_iter(updates);
    updates.sort_by_key(|update| update.pushed_at);

    let mut runs = BTreeMap::new();
    for RecordedUpdate { workflows, commit, pushed_at, .. } in updates {
        for (id, name) in workflows {
            runs.insert(id.clone(), LastRun { name: name.clone(), commit: commit.clone(), pushed_at: *pushed_at });
        }
    }
    runs
}

fn is_excluded(file: &JudgedWorkflow) -> bool {
    matches!(file.verdict, TriggerVerdict::Excluded(_))
}

fn has_name(file: &JudgedWorkflow, id: &str, name: &str) -> bool {
    let key = if is_github_workflow(id) { recorded_name } else { name_key };
    file.names.iter().any(|own| key(own) == key(name))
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
