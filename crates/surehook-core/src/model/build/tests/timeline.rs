//! Plays the rows of the tables: gathers the facts as the store does, and runs the decision.

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use crate::model::build::pull_request::ExpectedPullRequests;
use crate::model::build::{
    BuildTarget, Ending, Expectation, ExpectationState, Limits, Report, Reports, Sighting, SightingKind, Update,
    UpdateKind,
};
use crate::model::event::Commit;
use crate::model::status::{CommitStatus, StatusOrigin, StatusState};

const ENDPOINT_ID: Uuid = Uuid::from_u128(1);

/// A row that is being played.
pub(super) struct Timeline {
    name: &'static str,
    pub(super) update: Update,
    glob: &'static str,
    pull_requests: ExpectedPullRequests,
    limits: Limits,
    /// The facts other than the update and the statuses.
    facts: Reports,
    statuses: Vec<Report>,
    expectation: Expectation,
    failures: Vec<String>,
}

pub(super) fn row(name: &'static str) -> Timeline {
    Timeline {
        name,
        update: update(0, 1, "a", UpdateKind::Advance),
        glob: "*",
        pull_requests: ExpectedPullRequests::All,
        limits: (300, None),
        facts: Reports::default(),
        statuses: Vec::new(),
        expectation: Expectation { state: ExpectationState::Expected, started_at: None, counted_from: at(0) },
        failures: Vec::new(),
    }
}

impl Timeline {
    /// `--expect-status`
    pub(super) fn glob(self, glob: &'static str) -> Self {
        Self { glob, ..self }
    }

    /// `--expect-result-within`
    pub(super) fn result_within(mut self, seconds: i32) -> Self {
        self.limits.1 = Some(seconds);
        self
    }

    /// `--expect-pull-requests`
    pub(super) fn expecting(self, pull_requests: ExpectedPullRequests) -> Self {
        Self { pull_requests, ..self }
    }

    pub(super) fn delivered_at(mut self, seconds: i64) -> Self {
        self.expectation.counted_from = at(seconds);
        self
    }

    pub(super) fn kind(mut self, kind: UpdateKind) -> Self {
        self.update.kind = kind;
        self
    }

    /// The push was that of this tag object, which points to the commit `a`.
    pub(super) fn annotated_tag(mut self, id: &str) -> Self {
        self.update.target.after_sha = id.into();
        self.kind(UpdateKind::Tag)
    }

    /// The update was that of a pull request from the branch `main`.
    pub(super) fn pull_request(mut self, is_from_fork: bool) -> Self {
        self.update.target.ref_name = "refs/pull/1/head".into();
        self.update.target.sequence = 0;
        self.update.is_from_fork = is_from_fork;
        self
    }

    /// The last poll that did not find the push.
    pub(super) fn last_polled_at(mut self, seconds: i64) -> Self {
        self.update.earliest_at = at(seconds);
        self
    }

    /// The statuses were read from a forge.
    pub(super) fn on_forge(mut self) -> Self {
        self.facts.time_error = SignedDuration::from_secs(30);
        self
    }

    /// Another fast-forward of the same ref.
    pub(super) fn push(self, seconds: i64, commit: &str) -> Self {
        self.push_as(seconds, commit, UpdateKind::Advance)
    }

    pub(super) fn push_as(mut self, seconds: i64, commit: &str, kind: UpdateKind) -> Self {
        let update = update(seconds, 2 + self.facts.later.len() as i64, commit, kind);
        self.facts.later.insert(update.target.order(), update);
        self
    }

    /// The commit `a` is pushed to this branch, and delivered to the endpoint.
    pub(super) fn also_pushed(self, seconds: i64, branch: &str) -> Self {
        self.sighting(seconds, SightingKind::Pushed { ref_name: format!("refs/heads/{branch}") }, vec![ENDPOINT_ID])
    }

    /// The commit `a` is pushed to a branch that the endpoint filters out.
    pub(super) fn also_filtered(self, seconds: i64, branch: &str) -> Self {
        self.sighting(seconds, SightingKind::Pushed { ref_name: format!("refs/heads/{branch}") }, Vec::new())
    }

    /// The commit `a` is the head of a pull request from this branch, or else from a fork.
    pub(super) fn in_pull_request(self, seconds: i64, branch: Option<&str>) -> Self {
        self.sighting(seconds, SightingKind::PullRequest { branch: branch.map(String::from) }, vec![ENDPOINT_ID])
    }

    pub(super) fn ended(mut self, seconds: i64, ending: Ending) -> Self {
        self.facts.endings.insert((at(seconds), i64::MAX), ending);
        self
    }

    pub(super) fn status(mut self, seconds: i64, commit: &str, context: &str, state: StatusState) -> Self {
        let status = CommitStatus {
            status_id: self.statuses.len() as i64,
            sha: commit.into(),
            state,
            context: context.into(),
            description: None,
            target_url: None,
            creator: "ci".into(),
            created_at: at(seconds),
        };
        self.statuses.push(Report { status, origin: StatusOrigin::default() });
        self
    }

    /// The last status has this target URL.
    pub(super) fn link(mut self, url: &str) -> Self {
        self.statuses.last_mut().unwrap().status.target_url = Some(url.into());
        self
    }

    /// The forge attributes the last status to this branch.
    pub(super) fn of(mut self, branch: &str) -> Self {
        self.statuses.last_mut().unwrap().origin.branch = Some(branch.into());
        self
    }

    /// The last status is a check run or a job.
    pub(super) fn run(mut self, source: &str, suite_id: i64, started_s: i64) -> Self {
        self.statuses.last_mut().unwrap().origin = StatusOrigin {
            source: source.into(),
            suite_id: Some(suite_id),
            run_id: Some(started_s),
            branch: None,
            started_at: Some(at(started_s)),
        };
        self
    }

    pub(super) fn expect(mut self, seconds: i64, expected: ExpectationState) -> Self {
        let reports = self.reports();
        self.expectation = self.expectation.advance(reports.coverage(&self.update.target), self.limits, at(seconds));
        let state = self.expectation.state;
        if state != expected {
            self.failures.push(format!("{}: at {seconds} s, expected {expected}, got {state}", self.name));
        }
        self
    }

    /// The status that decides the state.
    pub(super) fn expect_status(mut self, commit: &str, state: StatusState) -> Self {
        let reports = self.reports();
        let found = reports.coverage(&self.update.target).status.map(|status| (status.sha.as_str(), status.state));
        if found != Some((commit, state)) {
            self.failures.push(format!("{}: expected {state} on {commit}, got {found:?}", self.name));
        }
        self
    }

    pub(super) fn reports(&self) -> Reports {
        let mut reports = self.facts.clone();
        reports.own.insert(self.update.target.event_id, self.update.clone());
        for report in &self.statuses {
            reports.statuses.entry(report.status.sha.clone()).or_default().push(report.clone());
        }
        reports.for_endpoint(ENDPOINT_ID, self.glob, self.pull_requests)
    }

    fn sighting(mut self, seconds: i64, kind: SightingKind, expected_by: Vec<Uuid>) -> Self {
        let sighting = Sighting { event_id: Uuid::nil(), at: at(seconds), kind, expected_by };
        self.facts.sightings.entry("a".into()).or_default().push(sighting);
        self
    }
}

/// Reports every row that fails.
pub(super) fn check(rows: impl IntoIterator<Item = Timeline>) {
    let failures: Vec<String> = rows.into_iter().flat_map(|row| row.failures).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

pub(super) fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + seconds).unwrap()
}

pub(super) fn commit(id: &str, parents: &[&str]) -> Commit {
    Commit { id: id.into(), parents: parents.iter().map(ToString::to_string).collect(), ..Commit::default() }
}

/// An update of `main`.
fn update(seconds: i64, sequence: i64, commit: &str, kind: UpdateKind) -> Update {
    let target = BuildTarget {
        event_id: Uuid::from_u128(sequence as u128),
        repository_id: Uuid::nil(),
        ref_name: "refs/heads/main".into(),
        after_sha: commit.into(),
        commit_sha: commit.into(),
        sequence,
        pushed_at: at(seconds),
    };
    Update { kind, ..Update::of_expired(target) }
}
