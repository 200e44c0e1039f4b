//! A CI server that behaves like Woodpecker with Gitea. It decides from a webhook's body and its own random rules.

use serde_json::Value;
use surehook_testkit::receiver::{MockResponse, Request};
use surehook_testkit::rng::SeededRng;

use super::people::RefKind::{Main, Ordinary, PullRequest, Release, Tag};
use super::people::{BOT, CommitNumber, MAIN, RefKind};
use super::record::{Contexts, Moment, Origin, Pipeline, Verdict};

/// The time from a pipeline's start to its first status.
pub(super) const REPORT_DELAY_S: u64 = 3;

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
    &[Main, Ordinary, PullRequest],
    &[Main, Ordinary, PullRequest],
    &[Main, Release, Ordinary, Tag, PullRequest],
];
const APPROVED_KINDS: &[&[RefKind]] = &[&[], &[], &[PullRequest], &[Main, Tag]];

#[derive(Clone, Copy, Debug)]
pub(super) struct CiRules {
    builds: &'static [RefKind],
    needs_approval: &'static [RefKind],
    ignores_docs: bool,
    /// It builds a branch only until that has a pull request.
    prefers_pull_requests: bool,
    /// `main` has a second workflow.
    deploys: bool,
    /// The pipeline of `main` ends with a push, whose pusher it skips.
    pub(super) has_bot: bool,
    /// It responds with 503 to the first attempt of each webhook that would start a pipeline.
    refuses_once: bool,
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
            prefers_pull_requests: rng.one_in(2) && builds.contains(&PullRequest),
            deploys: rng.one_in(2),
            has_bot: rng.one_in(4),
            refuses_once: rng.one_in(4),
            honors_skip_markers: !rng.one_in(5),
            cancels_previous: rng.one_in(2),
            is_woodpecker: !rng.one_in(3),
            duration_s: *rng.pick(&[8, 120]),
        }
    }

    /// Those of the pipeline that a webhook for this ref starts.
    pub(super) fn contexts_for(&self, ref_name: &str) -> Contexts {
        match (RefKind::of(ref_name), self.is_woodpecker) {
            (Main, false) if self.deploys => &["ci/build", "ci/deploy"],
            (_, false) => &["ci/build"],
            (Main, true) if self.deploys => &["ci/push/build", "ci/push/deploy"],
            (Main | Release | Ordinary, true) => &["ci/push/build"],
            (Tag, true) => &["ci/tag/build"],
            (PullRequest, true) => &["ci/pr/build"],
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
    pub(super) refused: Vec<(String, CommitNumber)>,
    /// The branch that has an open pull request.
    pub(super) reviewed_ref: Option<String>,
    pub(super) commit_ids: Vec<String>,
    rules: CiRules,
    planned: Vec<PlannedStatus>,
    is_newest_blocked: bool,
}

impl SimulatedCi {
    pub(super) fn new(rules: CiRules) -> Self {
        Self {
            now: Moment::default(),
            pipelines: Vec::new(),
            declined: Vec::new(),
            losing: Vec::new(),
            log: Vec::new(),
            rules,
            commit_ids: Vec::new(),
            refused: Vec::new(),
            reviewed_ref: None,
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
        } else if text("/sender/login") == BOT {
            Verdict::OtherPusher
        } else if self.rules.prefers_pull_requests && self.reviewed_ref.as_ref() == Some(&ref_name) {
            Verdict::HasPullRequest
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
            self.start(&request.ref_name, request.commit, self.rules.contexts_for(&request.ref_name), origin);
        }
    }

    pub(super) fn respond_to_surehook(&mut self, webhook: &Request) -> MockResponse {
        let body = serde_json::from_slice(&webhook.body).unwrap();
        let Some(request) = self.evaluate(webhook.header("x-gitea-event").unwrap(), &body) else {
            return MockResponse::status(200);
        };
        self.note(&format!("  surehook sends {} c{}: {:?}", request.ref_name, request.commit, request.verdict));
        let subject = (request.ref_name.clone(), request.commit);
        if self.rules.refuses_once && request.verdict == Verdict::Build && !self.refused.contains(&subject) {
            self.note("  the CI server refuses it");
            self.refused.push(subject);
            return MockResponse::with_header(503, "Retry-After", "300");
        }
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
            let contexts: Contexts =
                if self.rules.is_woodpecker { &["ci/manual/build"] } else { self.rules.contexts_for(MAIN) };
            self.start(MAIN, head, contexts, Origin::Person);
        }
    }

    pub(super) fn roll_back(&mut self, head: CommitNumber) {
        let older = self.pipelines.iter().rfind(|pipeline| pipeline.ref_name == MAIN && pipeline.commit < head);
        if let Some(&Pipeline { commit, contexts, .. }) = older {
            self.note("a person rolls back");
            self.start(MAIN, commit, contexts, Origin::Person);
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

    /// When a running pipeline of `main` will push. Git rejects that unless the pipeline's commit is the head.
    pub(super) fn release_at_s(&self, head: CommitNumber) -> Option<u64> {
        let is_release = |status: &&PlannedStatus| {
            let pipeline = &self.pipelines[status.pipeline];
            status.state == "success" && pipeline.ref_name == MAIN && pipeline.commit == head
        };
        self.planned.iter().find(is_release).filter(|_| self.rules.has_bot).map(|status| status.at_s - 1)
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

    fn start(&mut self, ref_name: &str, commit: CommitNumber, contexts: Contexts, origin: Origin) {
        if self.rules.cancels_previous {
            self.cancel(ref_name);
        }
        let number = self.pipelines.len();
        let at = self.now;
        self.pipelines.push(Pipeline { ref_name: ref_name.into(), commit, contexts, origin, at, approved_at: None });
        self.note(&format!("  pipeline {number}: {ref_name} c{commit} as {contexts:?}, started by {origin:?}"));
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
