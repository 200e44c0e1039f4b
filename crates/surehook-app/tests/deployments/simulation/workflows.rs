//! Generates the CI configuration of a repository.

use surehook_testkit::rng::SeededRng;

pub(super) const DIRECTORIES: [&str; 3] = ["api", "web", "jobs"];
/// What GitHub calls a matrix that never got its jobs.
const UNEXPANDED_MATRIX: &str = "test (${{ matrix.os }})";

/// The kinds of story. Only a new repository lacks earlier builds: without them, nothing shows that a run has a selected
/// job still to come, or that a job which it did not reach can run at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    /// Each directory has a workflow with a path filter, in Actions or at another CI server.
    NewRepository,
    /// They are all in Actions, and the hook selects only the jobs `test*`.
    SelectedTests,
    /// One workflow skips the tests of the directories that a push has not changed.
    FilteredJobs,
}

#[derive(Debug)]
pub(super) struct Workflow {
    pub(super) name: &'static str,
    /// Another CI server posts plain statuses, and none for a job that it does not start.
    pub(super) is_of_actions: bool,
    /// Its path filter.
    pub(super) directory: Option<&'static str>,
    /// Each needs the one before it.
    pub(super) stages: Vec<Vec<Job>>,
    /// The ticks between two stages, in which no job is pending.
    pub(super) pause: u64,
    /// A new run cancels the earlier ones.
    pub(super) cancels_in_progress: bool,
    /// It ends with a job that has `if: failure()`.
    pub(super) has_failure_handler: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Job {
    pub(super) name: String,
    /// Its name in a run that does not reach it.
    pub(super) unreached_name: String,
    /// It is skipped unless this directory has changed.
    pub(super) directory: Option<&'static str>,
    pub(super) continues_on_error: bool,
}

impl Setup {
    pub(super) fn of(seed: u64) -> Self {
        match seed % 3 {
            0 => Self::NewRepository,
            1 => Self::SelectedTests,
            _ => Self::FilteredJobs,
        }
    }

    pub(super) fn workflows(self, rng: &mut SeededRng) -> Vec<Workflow> {
        if self == Self::FilteredJobs {
            let tests = DIRECTORIES.map(|name| Job { directory: Some(name), ..Job::named(&format!("test-{name}")) });
            let stages = vec![vec![Job::named("build")], tests.into()];
            return vec![Workflow::of_actions(None, stages, rng)];
        }

        let mut filters = Vec::from(DIRECTORIES.map(Some));
        if rng.one_in(2) {
            filters.push(None);
        }
        let generate = |directory| {
            let stages = generate_stages(rng);
            if self == Self::NewRepository && rng.one_in(3) {
                Workflow::of_other_server(directory, stages, rng)
            } else {
                Workflow::of_actions(directory, stages, rng)
            }
        };
        filters.into_iter().map(generate).collect()
    }
}

impl Workflow {
    /// The jobs without whose success a run fails.
    pub(super) fn required_jobs(&self) -> impl Iterator<Item = &Job> {
        self.stages.iter().flatten().filter(|job| !job.continues_on_error)
    }

    fn of_actions(directory: Option<&'static str>, mut stages: Vec<Vec<Job>>, rng: &mut SeededRng) -> Self {
        if rng.one_in(2) {
            stages[0].push(Job { continues_on_error: true, ..Job::named("test-nightly") });
        }
        Self {
            name: directory.unwrap_or("all"),
            is_of_actions: true,
            directory,
            stages,
            pause: 0,
            cancels_in_progress: rng.one_in(2),
            has_failure_handler: rng.one_in(2),
        }
    }

    /// Only a workflow without a filter pauses between its stages. Otherwise nothing could show that one is to come.
    fn of_other_server(directory: Option<&'static str>, stages: Vec<Vec<Job>>, rng: &mut SeededRng) -> Self {
        Self {
            name: directory.unwrap_or("all"),
            is_of_actions: false,
            directory,
            stages,
            pause: if directory.is_none() { 1 + rng.below(2) } else { 0 },
            cancels_in_progress: rng.one_in(2),
            has_failure_handler: false,
        }
    }
}

impl Job {
    fn named(name: &str) -> Self {
        Self { name: name.into(), unreached_name: name.into(), directory: None, continues_on_error: false }
    }
}

/// One test or a matrix, which may follow `build`, which may follow `test-unit`.
fn generate_stages(rng: &mut SeededRng) -> Vec<Vec<Job>> {
    let mut stages = Vec::new();
    for name in ["test-unit", "build"].into_iter().skip(*rng.pick(&[0, 1, 2])) {
        stages.push(vec![Job::named(name)]);
    }

    let in_matrix = |name| Job { unreached_name: UNEXPANDED_MATRIX.into(), ..Job::named(name) };
    let matrix = ["test (linux)", "test (mac)"].map(in_matrix);
    stages.push(if rng.one_in(2) { matrix.into() } else { vec![Job::named("test")] });
    stages
}
