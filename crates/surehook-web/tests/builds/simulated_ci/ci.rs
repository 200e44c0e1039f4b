//! A CI server that behaves like Woodpecker with Gitea. It decides from a webhook's body and its own random rules.

use serde_json::Value;
use surehook_testkit::receiver::{MockResponse, Request};
use surehook_testkit::rng::SeededRng;

use super::people::RefKind::{Main, Ordinary, PullRequest, Release, Tag};
use super::people::{CommitNumber, MAIN, RefKind};
use super::record::{Moment, Origin, Pipeline, Verdict};

/// The time from a pipeline's start to its first status.
pub(super) const REPORT_DELAY_S: u64 = 3;
pub(super) const SINGLE_CONTEXT: &str = "ci/build";

const BUILT_KINDS: &[&[RefKind]] = &[
    &[],
    &[Tag],
    &[Main],
    &[Main, Tag],
    &[Main, PullRequest],
    &[Main, Release],
    &[Main, Release, Tag, PullRequest],
    &[Main, Release, Ordinary],
    &[Main, Release, Ordinary, Tag],
    &[Main, Release, Ordinary, Tag, PullRequest],
];
const APPROVED_KINDS: &[&[RefKind]] = &[&[], &[], &[PullRequest], &[Main, Tag]];

#[derive(Clone, Copy, Debug)]
pub(super) struct CiRules {
    builds: &'static [RefKind],
    needs_approval: &'static [RefKind],
    ignores_docs: bool,
    honors_skip_markers: bool,
    cancels_previous: bool,
    /// Its contexts name the event, and it responds with `Pipeline-Filtered`.
    pub(super) is_woodpecker: bool,
    duration_s: u64,
}

impl CiRules {
    pub(super) fn draw(mut rng: SeededRng) -> Self {
        let (builds, needs_approval) = (*rng.pick(BUILT_KINDS), *rng.pick(APPROVED_KINDS));
        Self {
            builds,
            needs_approval,
            ignores_docs: rng.one_in(4),
            honors_skip_markers: !rng.one_in(5),
            cancels_previous: rng.one_in(2),
            is_woodpecker: !rng.one_in(3),
            duration_s: *rng.pick(&[8, 120]),
        }
    }

    /// The context of the pipeline that a webhook for this ref starts.
    pub(super) fn context_for(&self, ref_name: &str) -> &'static str {
        match RefKind::of(ref_name) {
            _ if !self.is_woodpecker => SINGLE_CONTEXT,
            Main | Release | Ordinary => "ci/push/build",
            Tag => "ci/tag/build",
            PullRequest => "ci/pr/build",
        }
    }
}

/// What a webhook asks for, and what the rules say about it.
pub(super) struct BuildRequest {
    ref_name: String,
    commit: CommitNumber,
    pub(super) verdict: Verdict,
}

/// A status that the CI server has yet to report.
pub(super) struct PlannedStatus {
    pub(super) at_s: u64,
    pub(super) pipeline: usize,
    pub(super) state: &'static str,
    pub(super) description: &'static str,
}

pub(super) struct SimulatedCi {
    pub(super) now: Moment,
    pub(super) pipelines: Vec<Pipeline>,
    /// The refs and commits for which it has responded to surehook with `Pipeline-Filtered`.
    pub(super) declined: Vec<(String, CommitNumber)>,
    /// It accepts the next webhook for each of these refs, and then loses it.
    pub(super) losing: Vec<String>,
    pub(super) log: Vec<String>,
    rules: CiRules,
    commit_ids: Vec<String>,
    planned: Vec<PlannedStatus>,
    is_newest_blocked: bool,
}

impl SimulatedCi {
    pub(super) fn new(rules: CiRules, commit_ids: Vec<String>) -> Self {
        Self {
            now: Moment::default(),
            pipelines: Vec::new(),
            declined: Vec::new(),
            losing: Vec::new(),
            log: Vec::new(),
            rules,
            commit_ids,
            planned: Vec::new(),
            is_newest_blocked: false,
        }
    }

    /// `None` for a webhook that never starts a pipeline, such as the `push` of a tag.
    pub(super) fn evaluate(&self, event: &str, body: &Value) -> Option<BuildRequest> {
        let text = |pointer: &str| body.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let (ref_name, id) = match event {
            "push" if text("/ref").starts_with("refs/heads/") => (text("/ref").to_owned(), text("/after")),
            "create" if text("/ref_type") == "tag" => (format!("refs/tags/{}", text("/ref")), text("/sha")),
            "pull_request" if matches!(text("/action"), "opened" | "synchronized") => {
                (format!("refs/pull/{}/head", body["number"]), text("/pull_request/head/sha"))
            }
            _ => return None,
        };
        let commits = body["commits"].as_array().into_iter().flatten();
        let paths = Vec::from_iter(commits.filter_map(|commit| commit["added"].as_array()).flatten());
        let is_only_docs = !paths.is_empty() && paths.iter().all(|path| path.as_str().unwrap().starts_with("docs/"));
        let verdict = if !self.rules.builds.contains(&RefKind::of(&ref_name)) {
            Verdict::NoPipeline
        } else if self.rules.honors_skip_markers && text("/head_commit/message").contains("[skip ci]") {
            Verdict::SkipMarker
        } else if self.rules.ignores_docs && is_only_docs {
            Verdict::OtherPath
        } else {
            Verdict::Build
        };
        let commit = self.commit_ids.iter().position(|known| known == id).expect("a commit of the story");
        Some(BuildRequest { ref_name, commit, verdict })
    }

    pub(super) fn receive(&mut self, request: &BuildRequest, origin: Origin) {
        if request.verdict == Verdict::Build {
            self.start(&request.ref_name, request.commit, self.rules.context_for(&request.ref_name), origin);
        }
    }

    pub(super) fn respond_to_surehook(&mut self, webhook: &Request) -> MockResponse {
        let body = serde_json::from_slice(&webhook.body).unwrap();
        let Some(request) = self.evaluate(webhook.header("x-gitea-event").unwrap(), &body) else {
            return MockResponse::status(200);
        };
        self.note(&format!("  surehook sends {} c{}: {:?}", request.ref_name, request.commit, request.verdict));
        if let Some(position) = self.losing.iter().position(|name| *name == request.ref_name) {
            self.losing.remove(position);
            return MockResponse::status(200);
        }
        if request.verdict != Verdict::Build && self.rules.is_woodpecker {
            self.declined.push((request.ref_name, request.commit));
            return MockResponse::with_header(204, "Pipeline-Filtered", "true");
        }
        self.receive(&request, Origin::Surehook);
        MockResponse::status(200)
    }

    pub(super) fn run_by_hand(&mut self, head: CommitNumber) {
        if self.rules.builds.contains(&Main) {
            self.note("a person runs main by hand");
            let context = if self.rules.is_woodpecker { "ci/manual/build" } else { SINGLE_CONTEXT };
            self.start(MAIN, head, context, Origin::Person);
        }
    }

    pub(super) fn roll_back(&mut self, head: CommitNumber) {
        let older = self.pipelines.iter().rfind(|pipeline| pipeline.ref_name == MAIN && pipeline.commit < head);
        if let Some(&Pipeline { commit, context, .. }) = older {
            self.note("a person rolls back");
            self.start(MAIN, commit, context, Origin::Person);
        }
    }

    pub(super) fn approve(&mut self) {
        if std::mem::take(&mut self.is_newest_blocked) {
            let number = self.pipelines.len() - 1;
            self.note(&format!("a person approves pipeline {number}"));
            self.pipelines[number].approved_at = Some(self.now);
            self.run(number);
        }
    }

    /// Removes the statuses that are due, oldest first.
    pub(super) fn take_due_statuses(&mut self) -> Vec<PlannedStatus> {
        self.planned.sort_by_key(|status| status.at_s);
        let due = self.planned.partition_point(|status| status.at_s <= self.now.time_s);
        self.planned.drain(..due).collect()
    }

    /// Adds a line to the story that a failing seed prints.
    pub(super) fn note(&mut self, text: &str) {
        self.log.push(format!("{:>6} s  {text}", self.now.time_s));
    }

    fn start(&mut self, ref_name: &str, commit: CommitNumber, context: &'static str, origin: Origin) {
        if self.rules.cancels_previous {
            self.cancel(ref_name);
        }
        let number = self.pipelines.len();
        let at = self.now;
        self.pipelines.push(Pipeline { ref_name: ref_name.into(), commit, context, origin, at, approved_at: None });
        self.note(&format!("  pipeline {number}: {ref_name} c{commit} as {context}, started by {origin:?}"));
        self.is_newest_blocked = origin != Origin::Person && self.rules.needs_approval.contains(&RefKind::of(ref_name));
        if self.is_newest_blocked {
            self.note(&format!("  pipeline {number} awaits approval"));
            self.plan(number, REPORT_DELAY_S, "pending", "Pipeline is pending approval");
        } else {
            self.run(number);
        }
    }

    fn run(&mut self, number: usize) {
        self.plan(number, REPORT_DELAY_S, "pending", "Pipeline is pending");
        self.plan(number, REPORT_DELAY_S + 1, "pending", "Pipeline is running");
        self.plan(number, self.rules.duration_s, "success", "Pipeline was successful");
    }

    fn cancel(&mut self, ref_name: &str) {
        let running = self.planned.iter().rfind(|status| self.pipelines[status.pipeline].ref_name == ref_name);
        if let Some(number) = running.map(|status| status.pipeline) {
            self.planned.retain(|status| status.pipeline != number);
            self.plan(number, REPORT_DELAY_S, "failure", "Pipeline was canceled");
            self.note(&format!("  pipeline {number} is canceled"));
        }
    }

    fn plan(&mut self, pipeline: usize, delay_s: u64, state: &'static str, description: &'static str) {
        self.planned.push(PlannedStatus { at_s: self.now.time_s + delay_s, pipeline, state, description });
    }
}
