//! A generated repository and its CI server. It knows which commits contain which bugs, and nothing of surehook.
//!
//! Time passes in ticks. A bug is hidden in one directory, and one job finds it if that job runs.

use std::collections::BTreeSet;

use surehook_testkit::rng::SeededRng;

const DIRECTORIES: [&str; 3] = ["api", "web", "jobs"];
/// No list of bots has it.
const BOT: &str = "Review";

/// A status that the CI server or the bot posts.
pub(super) struct Posted {
    pub(super) commit: usize,
    pub(super) context: String,
    pub(super) state: &'static str,
    pub(super) description: &'static str,
}

/// What a developer is about to push.
pub(super) struct Change {
    /// It is not the head if the push is forced.
    pub(super) parent: Option<usize>,
    pub(super) directories: BTreeSet<&'static str>,
}

#[derive(Debug)]
struct Workflow {
    /// Its path filter.
    directory: Option<&'static str>,
    /// The contexts of each stage. Several are a matrix.
    stages: Vec<Vec<String>>,
    /// The ticks between two stages, in which no status is pending.
    pause: u64,
    /// A new run cancels the earlier ones.
    cancels_in_progress: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Bug {
    introduced_by: usize,
    directory: &'static str,
    /// The context of the job that finds it.
    finder: String,
}

struct Commit {
    parent: Option<usize>,
    directories: BTreeSet<&'static str>,
    bugs: BTreeSet<Bug>,
}

struct Run {
    commit: usize,
    workflow: usize,
    stage: usize,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// For this many ticks, before its stage starts.
    Waiting(u64),
    Running(u64),
    Succeeded,
    Failed,
}

pub(super) struct World {
    rng: SeededRng,
    workflows: Vec<Workflow>,
    /// In the order of their pushes. The last is the head.
    commits: Vec<Commit>,
    runs: Vec<Run>,
    /// The bugs whose jobs have started on a commit that contains them.
    sought: BTreeSet<Bug>,
    posted: Vec<Posted>,
    /// No job fails without a bug, and nobody cancels a run.
    is_calm: bool,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = SeededRng::new(seed);
        let mut filters = Vec::from(DIRECTORIES.map(Some));
        if rng.one_in(2) {
            filters.push(None);
        }
        let workflows = filters.into_iter().map(|directory| Workflow::generate(directory, &mut rng)).collect();
        Self {
            rng,
            workflows,
            commits: Vec::new(),
            runs: Vec::new(),
            sought: BTreeSet::new(),
            posted: Vec::new(),
            is_calm: false,
        }
    }

    pub(super) fn describe(&self) -> String {
        format!("{:?}", self.workflows)
    }

    pub(super) fn head(&self) -> Option<usize> {
        self.commits.len().checked_sub(1)
    }

    pub(super) fn one_in(&mut self, sides: u64) -> bool {
        self.rng.one_in(sides)
    }

    /// Pushes a change of one directory, which may fix its bugs or add one. It sometimes replaces the head.
    pub(super) fn push_change(&mut self) -> Change {
        let mut parent = self.head();
        if let Some(earlier) = parent.and_then(|head| self.commits[head].parent)
            && self.rng.one_in(8)
        {
            parent = Some(earlier);
        }

        let directory = *self.rng.pick(&DIRECTORIES);
        let mut bugs = parent.map(|parent| self.commits[parent].bugs.clone()).unwrap_or_default();
        if self.rng.one_in(3) {
            let covering =
                self.workflows.iter().filter(|workflow| workflow.directory.is_none_or(|own| own == directory));
            let jobs = Vec::from_iter(covering.flat_map(|workflow| workflow.stages.concat()));
            bugs.insert(Bug { introduced_by: self.commits.len(), directory, finder: self.rng.pick(&jobs).clone() });
        } else {
            bugs.retain(|bug| bug.directory != directory);
        }
        self.push(Commit { parent, directories: BTreeSet::from([directory]), bugs })
    }

    /// Pushes a commit that fixes every bug, and on which every job then succeeds.
    pub(super) fn push_repair(&mut self) -> Change {
        self.is_calm = true;
        self.push(Commit { parent: self.head(), directories: DIRECTORIES.into(), bugs: BTreeSet::new() })
    }

    /// Somebody may cancel a run, or start one again that has not succeeded.
    pub(super) fn intervene(&mut self) {
        if self.runs.is_empty() {
            return;
        }
        let latest = Vec::from_iter((0..self.runs.len()).rev().take(6));
        let index = *self.rng.pick(&latest);
        match self.runs[index].phase {
            Phase::Failed => self.start_stage(index),
            Phase::Running(_) if self.rng.one_in(3) => self.cancel(index),
            _ => {}
        }
    }

    /// Lets one tick pass, and returns the statuses that were posted since the last one.
    pub(super) fn tick(&mut self) -> Vec<Posted> {
        for index in 0..self.runs.len() {
            match self.runs[index].phase {
                Phase::Waiting(0) => self.start_stage(index),
                Phase::Running(0) => self.end_stage(index),
                Phase::Waiting(ticks) => self.runs[index].phase = Phase::Waiting(ticks - 1),
                Phase::Running(ticks) => self.runs[index].phase = Phase::Running(ticks - 1),
                Phase::Succeeded | Phase::Failed => {}
            }
        }
        std::mem::take(&mut self.posted)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.runs.iter().all(|run| matches!(run.phase, Phase::Succeeded | Phase::Failed))
    }

    /// Why this commit must not be sent now: it has a bug that a job was started to find, or that its own build will find.
    pub(super) fn objection(&self, commit: usize) -> Option<String> {
        let own_runs = self.runs.iter().filter(|run| run.commit == commit);
        let own_jobs = BTreeSet::from_iter(own_runs.flat_map(|run| self.workflows[run.workflow].stages.concat()));
        let mut bugs = self.commits[commit].bugs.iter();
        bugs.find(|bug| self.sought.contains(bug) || own_jobs.contains(&bug.finder)).map(|bug| format!("{bug:?}"))
    }

    /// Whether the head has no bug, and either every workflow has succeeded on it, or every run on its history has.
    pub(super) fn must_send_head(&self) -> bool {
        let Some(head) = self.head() else { return false };
        let history = Vec::from_iter(std::iter::successors(Some(head), |&commit| self.commits[commit].parent));
        let has_succeeded = |run: &&Run| run.phase == Phase::Succeeded;

        let on_head = self.runs.iter().filter(|run| run.commit == head).filter(has_succeeded).count();
        let mut on_history = self.runs.iter().filter(|run| history.contains(&run.commit));
        self.commits[head].bugs.is_empty()
            && (on_head == self.workflows.len() || on_history.all(|run| has_succeeded(&run)))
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
        self.posted.push(Posted { commit: number, context: BOT.into(), state: "success", description: "" });

        let queued = self.rng.below(3);
        for workflow in 0..self.workflows.len() {
            if self.workflows[workflow].directory.is_some_and(|directory| !changed.contains(directory)) {
                continue;
            }
            for index in 0..self.runs.len() {
                if self.runs[index].workflow == workflow && self.workflows[workflow].cancels_in_progress {
                    self.cancel(index);
                }
            }
            self.runs.push(Run { commit: number, workflow, stage: 0, phase: Phase::Waiting(queued) });
        }
        change
    }

    fn start_stage(&mut self, index: usize) {
        self.runs[index].phase = Phase::Running(self.rng.below(3));
        for job in self.jobs_of(index) {
            let commit = self.runs[index].commit;
            self.sought.extend(self.commits[commit].bugs.iter().filter(|bug| bug.finder == job).cloned());
            self.posted.push(Posted { commit, context: job, state: "pending", description: "" });
        }
    }

    fn end_stage(&mut self, index: usize) {
        let commit = self.runs[index].commit;
        let mut has_failed = false;
        for job in self.jobs_of(index) {
            let is_flaky = !self.is_calm && self.rng.one_in(20);
            let fails = is_flaky || self.commits[commit].bugs.iter().any(|bug| bug.finder == job);
            has_failed |= fails;
            let state = if fails { "failure" } else { "success" };
            self.posted.push(Posted { commit, context: job, state, description: "" });
        }

        let run = &mut self.runs[index];
        let workflow = &self.workflows[run.workflow];
        if has_failed {
            run.phase = Phase::Failed;
        } else if run.stage + 1 == workflow.stages.len() {
            run.phase = Phase::Succeeded;
        } else {
            run.stage += 1;
            match workflow.pause.checked_sub(1) {
                Some(ticks) => run.phase = Phase::Waiting(ticks),
                None => self.start_stage(index),
            }
        }
    }

    fn cancel(&mut self, index: usize) {
        if !matches!(self.runs[index].phase, Phase::Running(_)) {
            return;
        }
        self.runs[index].phase = Phase::Failed;
        for job in self.jobs_of(index) {
            let commit = self.runs[index].commit;
            self.posted.push(Posted { commit, context: job, state: "error", description: "Has been cancelled" });
        }
    }

    fn jobs_of(&self, index: usize) -> Vec<String> {
        let run = &self.runs[index];
        self.workflows[run.workflow].stages[run.stage].clone()
    }
}

impl Workflow {
    /// Only a workflow without a filter pauses between its stages. Otherwise nothing could show that one is to come.
    fn generate(directory: Option<&'static str>, rng: &mut SeededRng) -> Self {
        let name = directory.unwrap_or("all");
        let is_of_actions = directory.is_some() && rng.one_in(2);
        let context = |job: &str| {
            if is_of_actions { format!("{name} / {job} (push)") } else { format!("ci/circleci: {name}-{job}") }
        };

        let tests: &[&str] = if rng.one_in(2) { &["test"] } else { &["test (linux)", "test (mac)"] };
        let mut stages = vec![Vec::from_iter(tests.iter().map(|job| context(job)))];
        if directory.is_none() || rng.one_in(2) {
            stages.insert(0, vec![context("build")]);
        }
        let pause = if directory.is_none() { 1 + rng.below(2) } else { 0 };
        Self { directory, stages, pause, cancels_in_progress: rng.one_in(2) }
    }
}
