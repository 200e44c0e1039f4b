//! Reads a file of histories, and turns its lines into the events and statuses that surehook would have stored.

use std::collections::{BTreeMap, HashSet};
use std::io::BufRead;

use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use surehook_core::model::builds::keys::{EventKeys, UpdateKeys};
use surehook_core::model::builds::pull_request::number_in;
use surehook_core::model::builds::sample::SampledHead;
use surehook_core::model::builds::status::{CommitStatus, StatusOrigin, StatusState};
use surehook_core::model::builds::{
    BuildTarget, CiFile, ExpectationState, QueueEntry, Report, SharedPush, Sighting, SightingKind, SkipRequest, Update,
    UpdateClass, UpdateKind, is_only_documentation, short_ref_name,
};
use surehook_core::model::pushes::payload::{Commit, Person, PushEvent, Repository};
use uuid::Uuid;

pub(crate) const POLL_EVERY_S: i64 = 60;
/// The first pushes of a repository only teach, as its existing heads would.
const TEACHING_PUSHES: u32 = 8;
const WORKFLOWS_DIRECTORY: &str = ".github/workflows/";
/// Leaves room for the ids of a line's statuses.
const STATUSES_PER_LINE_MAX: i64 = 10_000;

/// One update. `benches/histories/README.md` describes the fields.
#[derive(Deserialize)]
pub(crate) struct Line {
    #[serde(skip)]
    pub(crate) number: u32,
    /// The number of the line that has brought its commit.
    #[serde(skip)]
    commit: u32,
    pub(crate) repo: String,
    pub(crate) push: u32,
    t: u32,
    #[serde(rename = "ref")]
    ref_name: String,
    paths: Option<Vec<String>>,
    author: Option<String>,
    committer: Option<String>,
    skip_marker: bool,
    starts_build: bool,
    why_not: Option<String>,
    pub(crate) contexts: Vec<String>,
    fork: Option<bool>,
    /// Those of `paths` that it is assumed to delete.
    #[serde(skip)]
    removed: Vec<String>,
}

/// The updates of one ref that one poll has found.
pub(crate) struct Event {
    /// Oldest first, and never empty.
    pub(crate) lines: Vec<Line>,
    pub(crate) update: Update,
    /// `None` for a pull request.
    payload: Option<PushEvent>,
}

/// The events of each repository, oldest first.
pub(crate) fn read(input: impl BufRead) -> Result<Vec<Vec<Event>>, String> {
    let mut repositories: BTreeMap<String, Vec<Line>> = BTreeMap::new();
    for (number, text) in (1..).zip(input.lines()) {
        let text = text.map_err(|error| format!("cannot read line {number}: {error}"))?;
        let mut line: Line =
            serde_json::from_str(&text).map_err(|error| format!("line {number} is invalid: {error}"))?;
        if line.starts_build && line.contexts.is_empty() {
            return Err(format!("line {number} starts a build, but has no contexts"));
        }
        if !line.starts_build {
            line.contexts.clear();
        }
        repositories.entry(line.repo.clone()).or_default().push(Line { number, commit: number, ..line });
    }
    Ok(repositories.into_values().map(poll).collect())
}

/// The time that the measured updates of one repository span.
pub(crate) fn measured_seconds(events: &[Event]) -> f64 {
    let mut times = events.iter().map(Event::head).filter(|line| line.is_measured()).map(|line| f64::from(line.t));
    let first = times.next().unwrap_or(0.0);
    times.next_back().map_or(0.0, |last| last - first)
}

/// The workflow of a context such as `test (push)`.
pub(crate) fn workflow_of(context: &str) -> &str {
    context.rsplit_once(" (").map_or(context, |(workflow, _)| workflow)
}

/// The histories name each workflow after its file.
pub(crate) fn ci_file(path: &str) -> CiFile {
    match path.strip_prefix(WORKFLOWS_DIRECTORY).and_then(|name| name.rsplit_once('.')) {
        Some((name, _)) => CiFile::Workflow(vec![name.to_owned()]),
        None => CiFile::OtherServer,
    }
}

pub(crate) fn is_from_base(context: &str) -> bool {
    context.ends_with("(pull_request_target)")
}

impl Line {
    /// The contexts of the runs that test its own code.
    pub(crate) fn own_contexts(&self) -> impl Iterator<Item = &String> {
        self.contexts.iter().filter(|context| !is_from_base(context))
    }

    pub(crate) fn needs_build(&self) -> bool {
        self.own_contexts().next().is_some()
    }

    pub(crate) fn why_unbuilt(&self) -> &str {
        self.why_not.as_deref().unwrap_or(if self.needs_build() { "other" } else { "pull_request_target" })
    }

    /// The top-level directory that contains all of its changes, unless that configures the forge.
    pub(crate) fn only_directory(&self) -> Option<&str> {
        let paths = self.paths.as_ref()?;
        let (directory, _) = paths.first()?.split_once('/')?;
        let is_inside = |path: &String| path.split_once('/').is_some_and(|(other, _)| other == directory);
        (paths.iter().all(is_inside) && !directory.starts_with('.')).then_some(directory)
    }

    pub(crate) fn is_measured(&self) -> bool {
        self.push >= TEACHING_PUSHES
    }

    pub(crate) fn is_pull_request(&self) -> bool {
        number_in(&self.ref_name).is_some()
    }

    pub(crate) fn sha(&self) -> String {
        self.commit.to_string()
    }

    /// The time of its statuses.
    pub(crate) fn built_at(&self) -> Timestamp {
        time(self.t.into())
    }

    /// The statuses of these contexts, which pass at once.
    pub(crate) fn reports<'c>(&self, contexts: impl Iterator<Item = &'c str>) -> Vec<Report> {
        let report = |(status_id, context): (i64, &str)| Report {
            status: CommitStatus {
                status_id,
                sha: self.sha(),
                state: StatusState::Success,
                context: context.to_owned(),
                description: None,
                target_url: None,
                creator: String::new(),
                created_at: self.built_at(),
            },
            origin: StatusOrigin { branch: Some(short_ref_name(&self.ref_name).into()), ..StatusOrigin::default() },
        };
        (i64::from(self.number) * STATUSES_PER_LINE_MAX..).zip(contexts).map(report).collect()
    }

    /// A push, as a check would read its head.
    pub(crate) fn sampled_head(&self) -> SampledHead {
        SampledHead {
            branch: short_ref_name(&self.ref_name).into(),
            commit: self.sha(),
            person: self.committer.clone().unwrap_or_default(),
            has_other_author: self.author != self.committer,
            changed_at: time(self.t.into()),
            has_skip_marker: self.skip_marker,
            paths: self.paths.clone(),
            reports: self.reports(self.contexts.iter().map(String::as_str)),
            ..SampledHead::default()
        }
    }

    /// A mirror lacks the commits of a fork.
    fn known_paths(&self) -> Option<&[String]> {
        self.paths.as_deref().filter(|_| self.fork != Some(true))
    }

    fn polled_at(&self) -> Timestamp {
        let polls_before = i64::from(self.t) / POLL_EVERY_S;
        time((polls_before + 1) * POLL_EVERY_S)
    }
}

impl Event {
    pub(crate) fn head(&self) -> &Line {
        self.lines.last().expect("an event has a line")
    }

    pub(crate) fn is_on_default_branch(&self) -> bool {
        matches!(self.update.class, UpdateClass::DefaultBranch(_))
    }

    pub(crate) fn keys(&self, built_head: Option<&str>) -> EventKeys {
        match &self.payload {
            Some(push) => EventKeys::of_push(push, built_head),
            None => UpdateKeys::of_pull_request(self.head().author.as_deref(), self.head().known_paths()).into(),
        }
    }

    pub(crate) fn sighting(&self) -> Sighting {
        let target = &self.update.target;
        let kind = SightingKind::Pushed { ref_name: target.ref_name.clone() };
        Sighting { event_id: target.event_id, at: target.pushed_at, kind, expected_by: vec![Uuid::nil()] }
    }

    pub(crate) fn shared_push(&self) -> SharedPush {
        SharedPush {
            update: self.update.clone(),
            expected_by: vec![Uuid::nil()],
            replaced_at: None,
            usual_contexts: Vec::new(),
            constant_contexts: Vec::new(),
            precedent_contexts: Vec::new(),
            built_alone_by: Vec::new(),
        }
    }

    pub(crate) fn queue_entry(&self, is_built: bool) -> QueueEntry {
        let push = self.update.target.clone();
        let built_at = is_built.then(|| self.head().built_at());
        QueueEntry {
            endpoint_id: Uuid::nil(),
            delivered_at: push.pushed_at,
            state: if is_built { ExpectationState::Finished } else { ExpectationState::Expected },
            started_at: built_at,
            progressed_at: built_at,
            decided_by: is_built.then(|| push.commit_sha.clone()),
            usual_duration: SignedDuration::ZERO,
            known_until: None,
            is_read_requested: false,
            push,
        }
    }

    fn new(lines: Vec<Line>, default_branch: Option<&str>) -> Self {
        let head = lines.last().expect("an event has a line");
        let event_id = Uuid::from_u128(head.number.into());
        let payload = (!head.is_pull_request()).then(|| push_payload(&lines, head, default_branch));

        let mut update = match &payload {
            Some(push) => Update::of_push(event_id, head.polled_at(), push.clone()).expect("the push has a head"),
            None => pull_request(event_id, head),
        };
        update.earliest_at = head.polled_at() - SignedDuration::from_secs(POLL_EVERY_S);
        Self { lines, update, payload }
    }
}

/// Combines the lines of one repository into events. Its first branch is the default one.
fn poll(mut lines: Vec<Line>) -> Vec<Event> {
    mark_deletions(&mut lines);
    share_commits(&mut lines);
    let default_branch = lines.iter().find_map(|line| line.ref_name.strip_prefix("refs/heads/")).map(str::to_owned);

    let mut polled: BTreeMap<(Timestamp, String), Vec<Line>> = BTreeMap::new();
    for line in lines {
        polled.entry((line.polled_at(), line.ref_name.clone())).or_default().push(line);
    }
    polled.into_values().map(|lines| Event::new(lines, default_branch.as_deref())).collect()
}

/// A tag has the commit of its push to the default branch.
fn share_commits(lines: &mut [Line]) {
    for push in lines.chunk_by_mut(|one, other| one.push == other.push) {
        let Some(head) = push.iter().rfind(|line| line.ref_name.starts_with("refs/heads/")).map(|line| line.commit)
        else {
            continue;
        };
        for tag in push.iter_mut().filter(|line| line.ref_name.starts_with("refs/tags/")) {
            tag.commit = head;
        }
    }
}

/// The histories do not mark deletions. A push deletes a workflow's file if the workflow then leaves no trace: it neither
/// runs for a later push, nor is edited again.
fn mark_deletions(lines: &mut [Line]) {
    let mut later: HashSet<String> = HashSet::new();
    for push in lines.chunk_by_mut(|one, other| one.push == other.push).rev() {
        let mut traces = Vec::new();
        for line in push {
            for path in line.paths.iter().flatten() {
                let Some((workflow, _)) = path.strip_prefix(WORKFLOWS_DIRECTORY).and_then(|name| name.rsplit_once('.'))
                else {
                    continue;
                };
                if !later.contains(workflow) && line.contexts.iter().all(|context| workflow_of(context) != workflow) {
                    line.removed.push(path.clone());
                }
                traces.push(workflow.to_owned());
            }
            traces.extend(line.contexts.iter().map(|context| workflow_of(context).to_owned()));
        }
        later.extend(traces);
    }
}

fn push_payload(lines: &[Line], head: &Line, default_branch: Option<&str>) -> PushEvent {
    let person = |name: &Option<String>| Person { name: name.clone().unwrap_or_default(), email: None };
    let mut commits: Vec<Commit> = Vec::new();
    for line in lines {
        commits.push(Commit {
            id: line.sha(),
            parents: Vec::from_iter(commits.last().map(|parent| parent.id.clone())),
            message: if line.skip_marker { "Change [skip ci]" } else { "Change" }.into(),
            author: person(&line.author),
            committer: person(&line.committer),
            modified: line.paths.clone().unwrap_or_default(),
            removed: line.removed.clone(),
            files_truncated: line.paths.is_none(),
            ..Commit::default()
        });
    }

    let is_tag = head.ref_name.starts_with("refs/tags/");
    PushEvent {
        sequence: head.number.into(),
        repository: Repository { default_branch: default_branch.map(str::to_owned), ..Repository::default() },
        name: head.ref_name.clone(),
        after: head.sha(),
        created: is_tag,
        reconstructed: true,
        head_commit: commits.last().cloned(),
        commits: if is_tag { Vec::new() } else { commits },
        ..PushEvent::default()
    }
}

fn pull_request(event_id: Uuid, head: &Line) -> Update {
    let target = BuildTarget {
        event_id,
        repository_id: Uuid::nil(),
        ref_name: head.ref_name.clone(),
        after_sha: head.sha(),
        commit_sha: head.sha(),
        sequence: 0,
        pushed_at: head.polled_at(),
    };
    Update {
        kind: UpdateKind::Advance,
        skip: if head.skip_marker { SkipRequest::Whole } else { SkipRequest::None },
        is_from_fork: head.fork == Some(true),
        is_documentation: is_only_documentation(head.known_paths().unwrap_or_default()),
        ..Update::of_target(target)
    }
}

fn time(seconds: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_secs(seconds)
}
