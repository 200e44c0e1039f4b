//! The rules of `docs/guides/builds.md`, one row each.
//!
//! A row is a timeline in seconds. At 0, the commit `a` is pushed and delivered to an endpoint that expects any status
//! within 300 s. Each `expect` runs the check of the deadlines at its time, so keep the steps in order.

use super::ExpectationState::{Expected, Finished, Missing, Running};
use super::*;
use crate::model::event::Commit;
use crate::model::status::StatusState::{Error, Failure, Pending, Success};

#[test]
fn a_build_is_missing_at_its_deadline() {
    check([
        row("no status until just before the deadline").expect(0, Expected).expect(299, Expected),
        row("no status at the deadline").expect(300, Missing),
        row("the deadline counts from the delivery").delivered_at(100).expect(399, Expected).expect(400, Missing),
        row("pending is a first status").status(10, "a", "ci", Pending).expect(300, Running),
        row("a result has no deadline by default").status(10, "a", "ci", Pending).expect(1_000_000, Running),
        row("the deadline for a result counts from the delivery, not from the first status")
            .result_within(600)
            .status(200, "a", "ci", Pending)
            .expect(599, Running)
            .expect(600, Missing),
        row("a longer deadline for a result does not delay the first").result_within(600).expect(300, Missing),
        row("a shorter deadline for a result also applies without a status")
            .result_within(60)
            .expect(59, Expected)
            .expect(60, Missing),
        row("a missing build stays missing").expect(300, Missing).expect(1_000_000, Missing),
        row("a late result counts").expect(300, Missing).status(900, "a", "ci", Success).expect(900, Finished),
        row("a late first status starts the deadline for the result again")
            .result_within(600)
            .expect(300, Missing)
            .status(1000, "a", "ci", Pending)
            .expect(1000, Running)
            .expect(1599, Running)
            .expect(1600, Missing),
        row("repeating pending does not extend the deadline for a result")
            .result_within(600)
            .status(10, "a", "ci", Pending)
            .expect(10, Running)
            .status(599, "a", "ci", Pending)
            .expect(600, Missing),
    ]);
}

#[test]
fn a_result_finishes_a_build() {
    check([
        row("a success").status(10, "a", "ci", Success).expect(10, Finished).expect(1_000_000, Finished),
        row("a failure").status(10, "a", "ci", Failure).expect(300, Finished),
        row("an error").status(10, "a", "ci", Error).expect(300, Finished),
        row("a success is no result while another context is pending")
            .status(10, "a", "test", Pending)
            .status(20, "a", "lint", Success)
            .expect(20, Running),
        row("a failure is a result although another context is pending")
            .status(10, "a", "lint", Failure)
            .status(20, "a", "test", Pending)
            .expect(20, Finished)
            .expect_status("a", Failure),
        row("a failure outweighs a newer success of another context")
            .status(10, "a", "lint", Failure)
            .status(20, "a", "test", Success)
            .expect_status("a", Failure),
        row("a rerun replaces the result of its context, in any case")
            .status(10, "a", "CI", Failure)
            .status(20, "a", "ci", Success)
            .expect_status("a", Success),
    ]);
}

#[test]
fn only_some_statuses_count() {
    check([
        row("one from just before the push does not").status(-1, "a", "ci", Success).expect(300, Missing),
        row("one from the time of the push does").status(0, "a", "ci", Success).expect(0, Finished),
        row("one from before the receiver's response does")
            .delivered_at(20)
            .status(10, "a", "ci", Success)
            .expect(20, Finished),
        row("one on an earlier commit of the push does not").status(10, "parent", "ci", Success).expect(300, Missing),
        row("one on the commit of an annotated tag does")
            .annotated_tag("tag")
            .status(10, "a", "ci", Success)
            .expect(10, Finished),
        row("one on the tag object does").annotated_tag("tag").status(10, "tag", "ci", Success).expect(10, Finished),
        row("another context does not").glob("ci/*").status(10, "a", "deploy", Success).expect(300, Missing),
        row("a context in another case does").glob("ci/*").status(10, "a", "CI/Test", Success).expect(10, Finished),
        row("any one alternative does").glob("{lint,test}").status(10, "a", "test", Success).expect(10, Finished),
        row("a context that looks like a glob matches itself")
            .glob("test [linux]")
            .status(10, "a", "test [linux]", Success)
            .expect(10, Finished),
        row("an invalid glob matches nothing").glob("{ci").status(10, "a", "ci", Success).expect(300, Missing),
        row("a pending status of another context does not delay the result")
            .glob("ci")
            .status(10, "a", "ci", Success)
            .status(20, "a", "deploy", Pending)
            .expect(20, Finished),
    ]);
}

#[test]
fn a_later_push_covers_an_earlier_one() {
    check([
        row("with its result").push(10, "b").status(20, "b", "ci", Success).expect(20, Finished),
        row("with its pending status").push(10, "b").status(20, "b", "ci", Pending).expect(300, Running),
        row("not without a status").push(10, "b").expect(300, Missing),
        row("also if both were captured together").push(0, "b").status(20, "b", "ci", Success).expect(20, Finished),
        row("an earlier push does not").push(-1, "z").status(20, "z", "ci", Success).expect(300, Missing),
        row("not with another context").glob("ci").push(10, "b").status(20, "b", "x", Success).expect(300, Missing),
        row("a push's own result takes precedence")
            .push(10, "b")
            .status(20, "a", "ci", Failure)
            .status(30, "b", "ci", Success)
            .expect_status("a", Failure),
        row("the first later push with a result decides")
            .push(10, "b")
            .push(11, "c")
            .push(12, "d")
            .status(20, "b", "ci", Pending)
            .status(30, "d", "ci", Success)
            .status(40, "c", "ci", Failure)
            .expect_status("c", Failure),
        row("a push's own pending status takes precedence over a later one")
            .push(10, "b")
            .status(20, "a", "ci", Pending)
            .status(30, "b", "ci", Pending)
            .expect_status("a", Pending),
        row("a later result ends a build that has not reported since")
            .push(10, "b")
            .status(20, "a", "ci", Pending)
            .status(20, "b", "ci", Success)
            .expect(20, Finished)
            .expect_status("b", Success),
        row("a build that reports after the later result needs its own")
            .push(10, "b")
            .status(20, "b", "ci", Success)
            .status(21, "a", "ci", Pending)
            .expect(21, Running),
        row("on a forge, a pending status that is 30 s newer does not outlast the result")
            .on_forge()
            .push(10, "b")
            .status(20, "b", "ci", Success)
            .status(50, "a", "ci", Pending)
            .expect(50, Finished),
        row("on a forge, a pending status that is 31 s newer does")
            .on_forge()
            .push(10, "b")
            .status(20, "b", "ci", Success)
            .status(51, "a", "ci", Pending)
            .expect(51, Running),
    ]);
}

#[test]
fn a_pending_status_reopens_a_finished_build() {
    check([
        row("a further stage")
            .status(10, "a", "build", Success)
            .expect(10, Finished)
            .status(20, "a", "deploy", Pending)
            .expect(20, Running)
            .status(30, "a", "deploy", Success)
            .expect(30, Finished),
        row("not if another context has failed")
            .status(10, "a", "build", Failure)
            .expect(10, Finished)
            .status(20, "a", "deploy", Pending)
            .expect(20, Finished),
        row("a rerun gets the whole time, from when its status is seen")
            .result_within(600)
            .status(10, "a", "ci", Failure)
            .expect(10, Finished)
            .status(100_000, "a", "ci", Pending)
            .expect(100_050, Running)
            .expect(100_649, Running)
            .expect(100_650, Missing),
    ]);
}

#[test]
fn only_a_push_that_leads_to_a_commit_expects_a_build() {
    let push = PushEvent { after: "after".into(), ..PushEvent::default() };
    let unread = PushEvent { incomplete: vec!["unreadable".into()], ..push.clone() };
    for (name, push, expected) in [
        ("a branch", PushEvent { head_commit: Some(commit("after", &[])), ..push.clone() }, Some("after")),
        ("an annotated tag", PushEvent { head_commit: Some(commit("a", &[])), ..push.clone() }, Some("a")),
        ("a tag of a tree", push.clone(), None),
        ("a commit that could not be read", unread.clone(), Some("after")),
        ("a deletion", PushEvent { deleted: true, ..unread }, None),
    ] {
        let target = BuildTarget::of(Uuid::nil(), at(0), push);
        assert_eq!(target.map(|target| target.commit_sha).as_deref(), expected, "{name}");
    }
}

/// `surehook status` shows a commit as passed only by the status of a commit that contains it.
#[test]
fn a_later_commit_contains_the_pushed_one_unless_it_was_discarded() {
    let push =
        |before: &str, after: &str| PushEvent { before: before.into(), after: after.into(), ..Default::default() };
    let forced = |commits: Vec<Commit>| PushEvent { forced: true, commits, ..push("a", "b") };
    let tag = PushEvent { created: true, head_commit: Some(commit("a", &[])), ..push("0", "b") };
    for (name, pushes, is_contained) in [
        ("a fast-forward", vec![push("a", "b")], true),
        ("two fast-forwards", vec![push("a", "x"), push("x", "b")], true),
        ("an amended commit", vec![forced(vec![commit("b", &["parent"])])], false),
        ("a force push that keeps the commit", vec![forced(vec![commit("b", &["a"])])], true),
        (
            "a ref that is deleted and created again",
            vec![PushEvent { deleted: true, ..push("a", "0") }, push("0", "b")],
            false,
        ),
        ("an annotated tag of the commit", vec![tag], true),
    ] {
        let mut history = History::default();
        pushes.iter().for_each(|push| history.add(push));
        let timeline = row(name).push(10, "b").status(20, "b", "ci", Success);
        let reports = timeline.reports.limited_to(&history.containing(&timeline.target));
        assert_eq!(reports.coverage(&timeline.target).has_result(), is_contained, "{name}");
    }
}

/// A row that is being played.
struct Timeline {
    name: &'static str,
    target: BuildTarget,
    glob: &'static str,
    limits: Limits,
    /// The other pushes to the ref, by their commits.
    pushes: HashMap<&'static str, PushOrder>,
    reports: Reports,
    expectation: Expectation,
    failures: Vec<String>,
}

fn row(name: &'static str) -> Timeline {
    let target = BuildTarget {
        event_id: Uuid::nil(),
        repository_id: Uuid::nil(),
        ref_name: "refs/heads/main".into(),
        after_sha: "a".into(),
        commit_sha: "a".into(),
        sequence: 1,
        pushed_at: at(0),
    };
    Timeline {
        name,
        target,
        glob: "*",
        limits: (300, None),
        pushes: HashMap::new(),
        reports: Reports::default(),
        expectation: Expectation { state: Expected, started_at: None, counted_from: at(0) },
        failures: Vec::new(),
    }
}

impl Timeline {
    /// `--expect-status`
    fn glob(self, glob: &'static str) -> Self {
        Self { glob, ..self }
    }

    /// `--expect-result-within`
    fn result_within(mut self, seconds: i32) -> Self {
        self.limits.1 = Some(seconds);
        self
    }

    fn delivered_at(mut self, seconds: i64) -> Self {
        self.expectation.counted_from = at(seconds);
        self
    }

    /// The push was that of this tag object, which points to the commit `a`.
    fn annotated_tag(mut self, id: &str) -> Self {
        self.target.after_sha = id.into();
        self
    }

    /// The statuses were read from a forge.
    fn on_forge(mut self) -> Self {
        self.reports.time_error = SignedDuration::from_secs(30);
        self
    }

    /// Another push to the same ref.
    fn push(mut self, seconds: i64, commit: &'static str) -> Self {
        let sequence = if seconds < 0 { 0 } else { 2 + self.pushes.len() as i64 };
        self.pushes.insert(commit, (at(seconds), sequence));
        self
    }

    fn status(mut self, seconds: i64, commit: &str, context: &str, state: StatusState) -> Self {
        let earlier = self.reports.by_push.values().flatten().chain(&self.reports.own);
        let status = CommitStatus {
            status_id: earlier.count() as i64,
            sha: commit.into(),
            state,
            context: context.into(),
            description: None,
            target_url: None,
            creator: "ci".into(),
            created_at: at(seconds),
        };
        match self.pushes.get(commit) {
            Some(order) => self.reports.by_push.entry(*order).or_default().push(status),
            None => self.reports.own.push(status),
        }
        self
    }

    fn expect(mut self, seconds: i64, expected: ExpectationState) -> Self {
        let reports = self.reports.clone().matching(self.glob);
        self.expectation = self.expectation.advance(reports.coverage(&self.target), self.limits, at(seconds));
        let state = self.expectation.state;
        if state != expected {
            self.failures.push(format!("{}: at {seconds} s, expected {expected}, got {state}", self.name));
        }
        self
    }

    /// The status that decides the state.
    fn expect_status(mut self, commit: &str, state: StatusState) -> Self {
        let reports = self.reports.clone().matching(self.glob);
        let found = reports.coverage(&self.target).status.map(|status| (status.sha.as_str(), status.state));
        if found != Some((commit, state)) {
            self.failures.push(format!("{}: expected {state} on {commit}, got {found:?}", self.name));
        }
        self
    }
}

/// Reports every row that fails.
fn check(rows: impl IntoIterator<Item = Timeline>) {
    let failures: Vec<String> = rows.into_iter().flat_map(|row| row.failures).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + seconds).unwrap()
}

fn commit(id: &str, parents: &[&str]) -> Commit {
    Commit { id: id.into(), parents: parents.iter().map(ToString::to_string).collect(), ..Commit::default() }
}
