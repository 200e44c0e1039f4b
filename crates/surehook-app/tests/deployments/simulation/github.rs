//! Shows the commits and the events of a world on the mock of GitHub.

use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;
use surehook_testkit::forge::{MockForge, Run, RunOutcome};

use super::workflows::Workflow;
use super::world::{Change, Event};

pub(super) const APP: &str = "acme/app";
/// No list of bots has it.
const BOT: &str = "Review";
/// The only outcome that adds no job of its own. The run's state is replaced at once.
const WITHOUT_JOBS: RunOutcome = RunOutcome::StartupFailure;

pub(super) struct Github<'a> {
    /// By their numbers in the world.
    pub(super) commits: Vec<String>,
    mock: &'a MockForge,
    clock_offset: Duration,
    /// By commit and workflow.
    attempts: HashMap<(usize, usize), Attempt>,
    last_job_id: i64,
}

/// The latest attempt of a run.
struct Attempt {
    run_id: i64,
    number: u32,
    /// The id and the start of each job, by its name.
    jobs: HashMap<String, (i64, Timestamp)>,
}

impl<'a> Github<'a> {
    /// Creates the repository, with one commit that has the configuration and no build.
    pub(super) fn new(mock: &'a MockForge, workflows: &[Workflow]) -> Self {
        mock.create(APP);
        let github =
            Self { commits: Vec::new(), mock, clock_offset: Duration::ZERO, attempts: HashMap::new(), last_job_id: 0 };
        for Workflow { name, directory, is_of_actions, .. } in workflows {
            if *is_of_actions {
                let filter = directory.map(|directory| format!("paths: ['{directory}/**']")).unwrap_or_default();
                let text = format!("name: {name}\non: {{push: {{{filter}}}}}\njobs: {{}}\n");
                github.write(&format!(".github/workflows/{name}.yml"), &text);
            } else {
                github.write(".circleci/config.yml", "version: 2.1\n");
            }
        }
        github.commit();
        github
    }

    /// Updates `main`. A review bot turns green at once.
    pub(super) fn push(&mut self, Change { parent, directories }: &Change) {
        let number = self.commits.len();
        if let Some(parent) = parent.filter(|parent| parent + 1 != number) {
            self.git(&["reset", "--quiet", "--hard", &self.commits[parent]]);
        }
        for directory in directories {
            self.write(&format!("{directory}/file"), &number.to_string());
        }

        let commit = self.commit();
        self.mock.add_status(APP, &commit, BOT, "success");
        self.commits.push(commit);
    }

    pub(super) fn pass_time(&mut self, span: Duration) {
        self.mock.pass_time(span);
        self.clock_offset += span;
    }

    pub(super) fn show(&mut self, event: &Event, workflow: &Workflow) {
        match &event.job {
            Some(job) if workflow.is_of_actions => self.show_job(event, job),
            None if workflow.is_of_actions => self.show_run(event, workflow),
            Some(job) => {
                let context = format!("ci/circleci: {}-{job}", workflow.name);
                let state = if event.state == "cancelled" { "error" } else { event.state };
                self.mock.add_status(APP, &self.commits[event.commit], &context, state);
            }
            None => {}
        }
    }

    fn show_run(&mut self, event: &Event, workflow: &Workflow) {
        let attempt = self.attempts.entry((event.commit, event.workflow)).or_insert_with(|| {
            let run = Run { workflow: workflow.name, event: "push", branch: "main" };
            let run_id = self.mock.add_run(APP, &self.commits[event.commit], run, WITHOUT_JOBS);
            Attempt { run_id, number: 0, jobs: HashMap::new() }
        });
        if event.state == "pending" {
            if attempt.number > 0 {
                self.mock.rerun(APP, attempt.run_id, WITHOUT_JOBS);
            }
            attempt.number += 1;
            attempt.jobs.clear();
        }
        self.mock.set_run_state(APP, attempt.run_id, event.state);
    }

    /// A job keeps its id and its start when it ends.
    fn show_job(&mut self, event: &Event, name: &str) {
        let attempt = self.attempts.get_mut(&(event.commit, event.workflow)).unwrap();
        let (id, started_at) = *attempt.jobs.entry(name.into()).or_insert_with(|| {
            self.last_job_id += 1;
            (self.last_job_id, Timestamp::now() + self.clock_offset)
        });
        let fields = json!({
            "id": 1_000_000 + id, "started_at": format!("{started_at:.0}"), "app": { "slug": "github-actions" },
            "check_suite": { "id": attempt.run_id, "head_branch": "main" }, "job": { "run_attempt": attempt.number },
        });
        self.mock.set_check_run_with(APP, &self.commits[event.commit], name, Some(event.state), fields);
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.mock.path(APP).join("work").join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    fn commit(&self) -> String {
        self.git(&["add", "--all"]);
        self.git(&["commit", "--quiet", "--message", "Change"]);
        self.git(&["rev-parse", "HEAD"])
    }

    fn git(&self, arguments: &[&str]) -> String {
        self.mock.git(APP, ["--git-dir=.", "--work-tree=work"].iter().chain(arguments))
    }
}
