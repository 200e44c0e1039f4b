//! The rules of `docs/reference/builds.md`, one row each.
//!
//! A row is a timeline in seconds. At 0, `main` is fast-forwarded to the new commit `a`, and delivered to an endpoint that
//! expects any status within 300 s. Each `expect` runs the check of the deadlines at its time, so keep the steps in order.

mod actions;
mod excuses;
mod own_builds;
mod passed;
mod precedents;
mod queues;
mod records;
mod reporters;
mod rescues;
mod runs;
mod timeline;
mod twins;
mod verdicts;

use uuid::Uuid;

use self::timeline::{at, check, commit, row};
use super::ExpectationState::{Dismissed, Expected, Finished, Missing, Running};
use super::UpdateKind::{Advance, NoCommits, Reset, Tag};
use super::status::StatusState::{Error, Failure, Pending, Success};
use super::*;
use crate::model::builds::demand::Demand;
use crate::model::pushes::payload::{Commit, PushEvent};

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
        row("one from just before the push of a known commit does not")
            .also_pushed(-100, "topic")
            .status(-1, "a", "ci", Success)
            .expect(300, Missing),
        row("one from the time of the push does")
            .also_pushed(-100, "topic")
            .status(0, "a", "ci", Success)
            .expect(0, Finished),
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
fn an_update_without_a_new_commit_accepts_an_earlier_build() {
    let built = |name, state| row(name).also_pushed(-100, "topic").status(-90, "a", "ci", state);
    check([
        built("a branch that is cut or renamed", Success).kind(NoCommits).expect(0, Finished),
        built("also if that build failed", Failure).kind(NoCommits).expect(0, Finished).expect_status("a", Failure),
        built("also if it is still running", Pending).kind(NoCommits).expect(300, Running),
        built("if it hangs, only its own push is missing", Pending)
            .kind(NoCommits)
            .result_within(600)
            .expect(600, Dismissed),
        built("also if the forge attributes it to another ref", Success)
            .of("topic")
            .kind(NoCommits)
            .expect(0, Finished),
        built("a new branch at a commit of another", Success).kind(Reset).expect(0, Finished),
        row("also a build that predates surehook")
            .kind(NoCommits)
            .status(-9999, "a", "ci", Success)
            .expect(0, Finished),
        built("a fast-forward needs its own", Success).expect(300, Missing),
        built("a tag needs its own", Success).kind(Tag).expect(300, Missing),
        row("also at a commit that predates surehook").kind(Tag).status(-9999, "a", "ci", Success).expect(300, Missing),
        built("a build that was running before a fast-forward is not its own", Pending)
            .status(10, "a", "ci", Success)
            .expect(300, Missing),
        built("a build of the new branch takes precedence", Success)
            .kind(NoCommits)
            .expect(0, Finished)
            .status(10, "a", "ci", Pending)
            .expect(10, Running)
            .status(20, "a", "ci", Failure)
            .expect_status("a", Failure),
        row("a branch at a commit that was never built needs no build")
            .kind(NoCommits)
            .expect(299, Expected)
            .expect(300, Dismissed),
        row("but one that starts must end")
            .kind(NoCommits)
            .result_within(600)
            .status(10, "a", "ci", Pending)
            .expect(600, Missing),
        row("a new branch with commits needs a build").kind(Reset).expect(300, Missing),
        row("a force push back to a built commit covers the push that it discards")
            .status(-90, "z", "ci", Success)
            .status(5, "a", "ci", Pending)
            .push_as(10, "z", NoCommits)
            .expect(10, Finished),
    ]);
}

#[test]
fn an_expectation_ends_with_its_subject() {
    check([
        row("an expected build").ended(10, Ending::RefDeleted).expect(10, Dismissed),
        row("a running one").status(5, "a", "ci", Pending).ended(10, Ending::Closed).expect(10, Dismissed),
        row("a missing one").expect(300, Missing).ended(400, Ending::Unfollowed).expect(400, Dismissed),
        row("a deletion before the delivery").delivered_at(20).ended(10, Ending::RefDeleted).expect(20, Dismissed),
        row("a result stays").status(5, "a", "ci", Failure).ended(10, Ending::RefDeleted).expect(10, Finished),
        row("a rerun does not reopen it")
            .status(5, "a", "ci", Failure)
            .expect(5, Finished)
            .ended(10, Ending::RefDeleted)
            .status(20, "a", "ci", Pending)
            .expect(20, Finished),
        row("a branch that is created again is a new subject").ended(-10, Ending::RefDeleted).expect(300, Missing),
        row("and its builds do not cover the old one")
            .ended(10, Ending::RefDeleted)
            .push(20, "b")
            .status(30, "b", "ci", Success)
            .expect(30, Dismissed),
    ]);
}

#[test]
fn a_build_can_precede_the_capture() {
    let polled = |name| row(name).last_polled_at(-60).also_pushed(-100, "topic");
    check([
        row("any status of a new commit counts").status(-8, "a", "ci", Success).expect(0, Finished),
        row("also hours before").kind(Reset).status(-9999, "a", "ci", Success).expect(0, Finished),
        row("also for a later push").push(10, "b").status(2, "b", "ci", Success).expect(10, Finished),
        row("also for a tag that was captured with its commit")
            .kind(Tag)
            .also_pushed(0, "topic")
            .status(-8, "a", "ci", Success)
            .expect(0, Finished),
        row("also if the push was first seen as an update of its pull request")
            .in_pull_request(-2, Some("main"))
            .status(-1, "a", "ci", Success)
            .expect(0, Finished),
        polled("a fast-forward's own build since the last poll counts")
            .status(-90, "a", "ci", Success)
            .status(-8, "a", "ci", Failure)
            .expect_status("a", Failure),
        polled("so does a tag's")
            .kind(Tag)
            .status(-90, "a", "test", Success)
            .status(-8, "a", "release", Success)
            .expect(0, Finished),
        polled("the feature branch's build does not, even since the last poll")
            .status(-20, "a", "ci", Pending)
            .status(-8, "a", "ci", Success)
            .expect(300, Missing),
        polled("nor does its rerun before the last poll")
            .status(-90, "a", "ci", Failure)
            .status(-70, "a", "ci", Success)
            .expect(300, Missing),
        row("nor does the build of a pull request from a fork")
            .last_polled_at(-60)
            .in_pull_request(-30, None)
            .status(-8, "a", "ci", Success)
            .expect(300, Missing),
        row("a branch that the endpoint did not get takes no build")
            .last_polled_at(-60)
            .also_filtered(-100, "topic")
            .status(-8, "a", "ci", Success)
            .expect(0, Finished),
    ]);
}

#[test]
fn independent_checks_are_not_folded_by_name() {
    let failed = |name| row(name).status(10, "a", "Build", Failure).run("app 1", 1, 5);
    check([
        failed("another app").status(20, "a", "Build", Success).run("app 2", 2, 15).expect_status("a", Failure),
        failed("a plain status").status(20, "a", "Build", Success).expect_status("a", Failure),
        failed("a parallel suite").status(20, "a", "Build", Success).run("app 1", 2, 6).expect_status("a", Failure),
        failed("a rerun in the suite")
            .status(11, "a", "Build", Success)
            .run("app 1", 1, 11)
            .expect_status("a", Success),
        failed("a rerun in a new suite, after the build counted as finished")
            .expect(10, Finished)
            .status(600, "a", "Build", Pending)
            .run("app 1", 2, 600)
            .expect(600, Running)
            .status(610, "a", "Build", Success)
            .run("app 1", 2, 600)
            .expect_status("a", Success),
        row("a suite that is still running is not replaced")
            .status(5, "a", "Build", Pending)
            .run("app 1", 1, 5)
            .status(20, "a", "Build", Success)
            .run("app 1", 2, 15)
            .expect(20, Running),
        row("a canceled run does not replace the run that canceled it")
            .status(20, "a", "Build", Success)
            .run("app 1", 1, 15)
            .status(21, "a", "Build", Error)
            .run("app 1", 1, 5)
            .expect_status("a", Success),
    ]);
}

#[test]
fn a_result_belongs_to_one_ref() {
    let branched = |name, state| row(name).status(10, "a", "ci", state).expect(10, Finished).also_pushed(20, "topic");
    check([
        row("the forge names another ref").status(10, "a", "ci", Success).of("topic").expect(300, Missing),
        row("also for a later push").push(5, "b").status(10, "b", "ci", Success).of("topic").expect(300, Missing),
        branched("the forge names this ref", Success).status(30, "a", "ci", Error).of("main").expect_status("a", Error),
        branched("otherwise a later push claims the builds that start after it", Success)
            .status(30, "a", "ci", Pending)
            .expect(30, Finished)
            .status(40, "a", "ci", Error)
            .expect_status("a", Success),
        branched("also those of other checks", Success).status(30, "a", "release", Failure).expect_status("a", Success),
        branched("also a success, but not the rerun after it", Failure)
            .status(30, "a", "ci", Success)
            .expect_status("a", Failure)
            .status(40, "a", "ci", Success)
            .expect_status("a", Success),
        row("it does not claim a build that was still queued")
            .also_pushed(5, "topic")
            .status(10, "a", "ci", Failure)
            .expect_status("a", Failure)
            .status(20, "a", "ci", Success)
            .expect_status("a", Success),
        row("the links tell two builds apart")
            .status(10, "a", "ci", Pending)
            .link("1")
            .also_pushed(20, "topic")
            .status(30, "a", "ci", Pending)
            .link("2")
            .status(40, "a", "ci", Error)
            .link("2")
            .status(50, "a", "ci", Success)
            .link("1")
            .expect_status("a", Success),
    ]);
}

#[test]
fn a_pull_request_needs_a_build_of_its_head() {
    let opened = |name| row(name).pull_request(false);
    check([
        opened("without a status").expect(300, Missing),
        opened("with a status").status(10, "a", "ci", Success).expect(10, Finished),
        opened("the earlier build of its branch is not enough")
            .also_pushed(-100, "main")
            .status(-90, "a", "ci", Success)
            .expect(300, Missing),
        opened("unless it is reopened or leaves draft")
            .kind(Reset)
            .in_pull_request(-100, Some("main"))
            .status(-90, "a", "ci", Success)
            .expect(0, Finished),
        opened("a newer head covers it").push(10, "b").status(20, "b", "ci", Success).expect(20, Finished),
        opened("it becomes a draft").ended(10, Ending::Draft).expect(300, Dismissed),
        opened("filters can demand no build").demanding(Demand::NoBuild(Ending::Filtered)).expect(300, Dismissed),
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
        let update = Update::of_push(Uuid::nil(), at(0), push);
        assert_eq!(update.map(|update| update.target.commit_sha).as_deref(), expected, "{name}");
    }
}

#[test]
fn the_payload_gives_the_kind_of_an_update() {
    let push = PushEvent { name: "refs/heads/x".into(), head_commit: Some(commit("a", &[])), ..PushEvent::default() };
    let created = PushEvent { created: true, ..push.clone() };
    for (name, push, expected) in [
        ("a fast-forward", PushEvent { total_commits: 1, ..push.clone() }, Advance),
        ("a new branch with commits", PushEvent { total_commits: 1, ..created.clone() }, Reset),
        ("a new branch without commits", created.clone(), NoCommits),
        ("a branch whose commits are unreadable", PushEvent { incomplete: vec!["x".into()], ..created.clone() }, Reset),
        ("a force push back", PushEvent { forced: true, ..push }, NoCommits),
        ("a tag", PushEvent { name: "refs/tags/v1".into(), ..created }, Tag),
    ] {
        assert_eq!(Update::of_push(Uuid::nil(), at(0), push).unwrap().kind, expected, "{name}");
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
        let target = &timeline.update.target;
        let mut labeled = timeline.labeled();
        labeled.facts.limit_to(&history.containing(target));
        assert_eq!(labeled.coverage(target).has_result(), is_contained, "{name}");
    }
}
