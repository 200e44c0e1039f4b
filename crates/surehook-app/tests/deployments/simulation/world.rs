//! A generated repository and its CI. It knows which commits contain which bugs, and nothing of surehook.
//!
//! Time passes in ticks. A bug is hidden in one directory, and one job finds it if that job runs.

use std::collections::BTreeSet;

use surehook_testkit::rng::SeededRng;

use super::workflows::{DIRECTORIES, Job, Setup, Workflow};

const FAILURE_HANDLER: &str = "notify";

/// What the CI reports about one run. States have GitHub's names.
pub(super) struct Event {
    pub(super) commit: usize,
    pub(super) workflow: usize,
    /// `None` for the run itself, which is `pending` at the start of each attempt.
    pub(super) job: Option<String>,
    pub(super) state: &'static str,
}

/// What a developer is about to push.
pub(super) struct Change {
    /// It is not the head if the push is forced.
    pub(super) parent: Option<usize>,
    pub(super) directories: BTreeSet<&'static str>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Bug {
    introduced_by: usize,
    directory: &'static str,
    /// The workflow and the job that find it.
    finder: (&'static str, String),
}

struct Commit {
    parent: Option<usize>,
    directories: BTreeSet<&'static str>,
    bugs: BTreeSet<Bug>,
}

struct Run {
    commit: usize,
    workflow: usize,
    /// The directories that its filters see as changed.
    changed: BTreeSet<&'static str>,
    stage: usize,
    phase: Phase,
}

/// A number is that of the ticks that remain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Nothing shows the run yet.
    Queued(u64),
    Running(u64),
    BetweenStages(u64),
    Succeeded,
    Failed,
}

pub(super) struct World {
    pub(super) setup: Setup,
    pub(super) workflows: Vec<Workflow>,
    rng: SeededRng,
    /// In the order of their pushes. The last is the head.
    commits: Vec<Commit>,
    runs: Vec<Run>,
    /// The bugs that a run was started to find.
    sought: BTreeSet<Bug>,
    events: Vec<Event>,
    /// No required job fails without a bug.
    is_calm: bool,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = SeededRng::new(seed);
        let setup = Setup::of(seed);
        Self {
            setup,
            workflows: setup.workflows(&mut rng),
            rng,
            commits: Vec::new(),
            runs: Vec::new(),
            sought: BTreeSet::new(),
            events: Vec::new(),
            is_calm: false,
        }
    }

    pub(super) fn one_in(&mut self, sides: u64) -> bool {
        self.rng.one_in(sides)
    }

    /// Pushes a change of one directory, which may fix its bugs or add one. It sometimes replaces the head.
    pub(super) fn push_change(&mut self) -> Change {
        self.is_calm = false;
        let mut parent = self.head();
        if let Some(earlier) = parent.and_then(|head| self.commits[head].parent)
            && self.rng.one_in(8)
        {
            parent = Some(earlier);
        }

        let directory = *self.rng.pick(&DIRECTORIES);
        let mut bugs = parent.map(|parent| self.commits[parent].bugs.clone()).unwrap_or_default();
        // The hold for one bug would hide the lack of one for another.
        if bugs.is_empty() && self.rng.one_in(2) {
            let finders = self.finders_in(directory);
            bugs.insert(Bug { introduced_by: self.commits.len(), directory, finder: self.rng.pick(&finders).clone() });
        } else {
            bugs.retain(|bug| bug.directory != directory);
        }
        self.push(Commit { parent, directories: BTreeSet::from([directory]), bugs })
    }

    /// Pushes a commit without bugs that changes every directory, and on which every run then succeeds.
    pub(super) fn push_repair(&mut self) -> Change {
        self.is_calm = true;
        self.push(Commit { parent: self.head(), directories: DIRECTORIES.into(), bugs: BTreeSet::new() })
    }

    /// Somebody may cancel a run, or repeat one that has not succeeded: all of it, or from the stage where it ended.
    pub(super) fn intervene(&mut self) {
        let latest: Vec<usize> = (0..self.runs.len()).rev().take(4).collect();
        let index = *self.rng.pick(&latest);
        match self.runs[index].phase {
            Phase::Failed => {
                if self.workflow_of(index).is_of_actions && self.rng.one_in(2) {
                    self.runs[index].stage = 0;
                }
                self.start_attempt(index);
            }
            Phase::Running(_) if self.rng.one_in(2) => self.cancel(index),
            _ => {}
        }
    }

    /// Lets one tick pass, and returns what has happened since the last one.
    pub(super) fn tick(&mut self) -> Vec<Event> {
        for index in 0..self.runs.len() {
            match self.runs[index].phase {
                Phase::Queued(0) => self.start_attempt(index),
                Phase::Running(0) => self.end_stage(index),
                Phase::BetweenStages(0) => self.start_stage(index),
                Phase::Queued(ticks) => self.runs[index].phase = Phase::Queued(ticks - 1),
                Phase::Running(ticks) => self.runs[index].phase = Phase::Running(ticks - 1),
                Phase::BetweenStages(ticks) => self.runs[index].phase = Phase::BetweenStages(ticks - 1),
                Phase::Succeeded | Phase::Failed => {}
            }
        }
        std::mem::take(&mut self.events)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.runs.iter().all(|run| matches!(run.phase, Phase::Succeeded | Phase::Failed))
    }

    /// Why this commit must not be sent now: it has a bug that a run was started to find, or that its own will find.
    pub(super) fn objection(&self, commit: usize) -> Option<String> {
        let own_runs = self.runs.iter().filter(|run| run.commit == commit);
        let own_bugs: Vec<Bug> = own_runs.flat_map(|run| self.bugs_within_reach(run)).collect();
        let mut bugs = self.commits[commit].bugs.iter();
        bugs.find(|bug| self.sought.contains(bug) || own_bugs.contains(bug)).map(|bug| format!("{bug:?}"))
    }

    /// Whether the head has no bug, and each job has succeeded in a run that no failed run on its history follows.
    pub(super) fn must_send_head(&self) -> bool {
        let Some(head) = self.head() else { return false };
        let history: Vec<usize> = std::iter::successors(Some(head), |&commit| self.commits[commit].parent).collect();
        let is_green = |workflow: usize, job: &Job| {
            let mut runs = self.runs.iter().filter(|run| run.workflow == workflow && history.contains(&run.commit));
            let latest = runs.rfind(|run| run.phase != Phase::Succeeded || run.includes(job));
            latest.is_none_or(|run| run.phase == Phase::Succeeded)
        };

        let mut workflows = self.workflows.iter().enumerate();
        self.commits[head].bugs.is_empty()
            && workflows.all(|(index, workflow)| workflow.required_jobs().all(|job| is_green(index, job)))
    }

    fn head(&self) -> Option<usize> {
        self.commits.len().checked_sub(1)
    }

    /// The jobs that the hook selects, and that a change of this directory runs.
    fn finders_in(&self, directory: &str) -> Vec<(&'static str, String)> {
        let covers = |filter: Option<&str>| filter.is_none_or(|own| own == directory);
        let mut finders = Vec::new();
        for workflow in self.workflows.iter().filter(|workflow| covers(workflow.directory)) {
            for job in workflow.required_jobs().filter(|job| covers(job.directory)) {
                if self.setup != Setup::SelectedTests || job.name.starts_with("test") {
                    finders.push((workflow.name, job.name.clone()));
                }
            }
        }
        finders
    }

    /// The bugs of a run's commit whose jobs it includes.
    fn bugs_within_reach(&self, run: &Run) -> Vec<Bug> {
        let workflow = &self.workflows[run.workflow];
        let jobs = workflow.required_jobs().filter(|job| run.includes(job));
        let finders: Vec<_> = jobs.map(|job| (workflow.name, job.name.clone())).collect();
        self.commits[run.commit].bugs.iter().filter(|bug| finders.contains(&bug.finder)).cloned().collect()
    }

    fn push(&mut self, commit: Commit) -> Change {
        let change = Change { parent: commit.parent, directories: commit.directories.clone() };

        // A path filter compares the old head with the new one, and so also sees what a force push discards.
        let mut changed = commit.directories.clone();
        if let Some(head) = self.head().filter(|&head| Some(head) != commit.parent) {
            changed.extend(&self.commits[head].directories);
        }
        let number = self.commits.len();
        self.commits.push(commit);

        // The runs of one push start together, and not before those of an earlier one.
        let mut queued = self.rng.below(2);
        for run in &self.runs {
            if let Phase::Queued(ticks) = run.phase {
                queued = queued.max(ticks);
            }
        }

        for workflow in 0..self.workflows.len() {
            if self.workflows[workflow].directory.is_some_and(|directory| !changed.contains(directory)) {
                continue;
            }
            for index in 0..self.runs.len() {
                if self.runs[index].workflow == workflow && self.workflows[workflow].cancels_in_progress {
                    self.cancel(index);
                }
            }
            let phase = Phase::Queued(queued);
            self.runs.push(Run { commit: number, workflow, changed: changed.clone(), stage: 0, phase });
        }
        change
    }

    fn start_attempt(&mut self, index: usize) {
        let bugs = self.bugs_within_reach(&self.runs[index]);
        self.sought.extend(bugs);
        self.report(index, None, "pending");
        self.start_stage(index);
    }

    fn start_stage(&mut self, index: usize) {
        self.runs[index].phase = Phase::Running(self.rng.below(2));
        for job in self.workflow_of(index).stages[self.runs[index].stage].clone() {
            let state = if self.runs[index].includes(&job) { "pending" } else { "skipped" };
            self.report(index, Some(&job.name), state);
        }
    }

    fn end_stage(&mut self, index: usize) {
        let bugs = self.bugs_within_reach(&self.runs[index]);
        let mut has_failed = false;
        for job in self.running_jobs(index) {
            let is_flaky =
                if job.continues_on_error { self.rng.one_in(2) } else { !self.is_calm && self.rng.one_in(20) };
            let fails = is_flaky || bugs.iter().any(|bug| bug.finder.1 == job.name);
            has_failed |= fails && !job.continues_on_error;
            self.report(index, Some(&job.name), if fails { "failure" } else { "success" });
        }

        let run = &mut self.runs[index];
        let workflow = &self.workflows[run.workflow];
        if has_failed {
            self.end_run(index, "failure");
        } else if run.stage + 1 == workflow.stages.len() {
            self.end_run(index, "success");
        } else {
            run.stage += 1;
            match workflow.pause.checked_sub(1) {
                Some(ticks) => run.phase = Phase::BetweenStages(ticks),
                None => self.start_stage(index),
            }
        }
    }

    fn cancel(&mut self, index: usize) {
        if !matches!(self.runs[index].phase, Phase::Running(_)) {
            return;
        }
        for job in self.running_jobs(index) {
            self.report(index, Some(&job.name), "cancelled");
        }
        self.end_run(index, "cancelled");
    }

    fn end_run(&mut self, index: usize, conclusion: &'static str) {
        self.runs[index].phase = if conclusion == "success" { Phase::Succeeded } else { Phase::Failed };
        let workflow = self.workflow_of(index);
        if !workflow.is_of_actions {
            self.report(index, None, conclusion);
            return;
        }

        // GitHub reports the jobs that a cancellation prevents in either way.
        let unreached = workflow.stages[self.runs[index].stage + 1..].iter().flatten();
        let unreached: BTreeSet<String> = unreached.map(|job| job.unreached_name.clone()).collect();
        let state = if conclusion == "cancelled" && self.rng.one_in(2) { "cancelled" } else { "skipped" };
        for name in unreached {
            self.report(index, Some(&name), state);
        }

        if self.workflow_of(index).has_failure_handler {
            let state = if conclusion == "failure" { *self.rng.pick(&["success", "failure"]) } else { state };
            self.report(index, Some(FAILURE_HANDLER), state);
        }
        self.report(index, None, conclusion);
    }

    fn report(&mut self, index: usize, job: Option<&str>, state: &'static str) {
        let Run { commit, workflow, .. } = self.runs[index];
        self.events.push(Event { commit, workflow, job: job.map(String::from), state });
    }

    fn workflow_of(&self, index: usize) -> &Workflow {
        &self.workflows[self.runs[index].workflow]
    }

    fn running_jobs(&self, index: usize) -> Vec<Job> {
        let run = &self.runs[index];
        self.workflow_of(index).stages[run.stage].iter().filter(|job| run.includes(job)).cloned().collect()
    }
}

impl Run {
    fn includes(&self, job: &Job) -> bool {
        job.directory.is_none_or(|directory| self.changed.contains(directory))
    }
}
