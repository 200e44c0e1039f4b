//! The rules for statuses that look alike: those of two refs at one commit, and those of two jobs with one name.

use super::timeline::{Timeline, check, row};
use crate::model::builds::ExpectationState::{Expected, Finished, Missing, Running};
use crate::model::builds::UpdateKind::{Advance, NoCommits, Reset, Tag};
use crate::model::builds::status::StatusState::{self, Failure, Pending, Success};

const MAIN: &str = "refs/heads/main";

/// The tag of `git push --follow-tags`.
fn followed(name: &'static str) -> Timeline {
    row(name).tag().rival(0, MAIN, Advance)
}

/// BuildFacts these statuses of the context `ci` ten seconds apart, each with its link unless that is empty.
fn reported(mut timeline: Timeline, statuses: &[(StatusState, &str)]) -> Timeline {
    for (seconds, (state, link)) in (10..).step_by(10).zip(statuses) {
        timeline = timeline.status(seconds, "a", "ci", *state);
        if !link.is_empty() {
            timeline = timeline.link(link);
        }
    }
    timeline
}

#[test]
fn one_build_does_not_count_for_a_branch_and_its_tag() {
    let unbuilt = |name, statuses: &[_]| reported(followed(name), statuses).expect(300, Missing).expect_assumed("main");
    check([
        unbuilt("a result", &[(Success, "")]),
        unbuilt("a start and a result", &[(Pending, "build/1"), (Success, "build/1")]),
        unbuilt("pending twice", &[(Pending, ""), (Pending, ""), (Success, "")]),
        unbuilt(
            "pending when queued, and when started",
            &[(Pending, "queue/7"), (Pending, "build/1"), (Success, "build/1")],
        ),
        unbuilt("a new link in each status", &[(Pending, "log/1"), (Pending, "log/2"), (Success, "log/3")]),
        unbuilt("a result that is sent twice", &[(Pending, "build/1"), (Success, "build/1"), (Success, "build/1")]),
        followed("several contexts")
            .status(10, "a", "lint", Success)
            .status(20, "a", "test", Success)
            .expect(300, Missing),
        followed("a context that the branch always has")
            .usually("main", &["release"])
            .status(10, "a", "release", Success)
            .expect(300, Missing),
        row("a new branch").tag().rival(0, MAIN, Reset).status(10, "a", "ci", Success).expect(300, Missing),
        row("the tag follows in a second push")
            .tag()
            .rival(-2, MAIN, Advance)
            .status(10, "a", "ci", Success)
            .expect(300, Missing),
        row("or precedes the branch").tag().rival(2, MAIN, Advance).status(10, "a", "ci", Success).expect(300, Missing),
        row("the branch's build was queued before the tag, and starts after it")
            .tag()
            .rival(-20, MAIN, Advance)
            .status(-19, "a", "ci", Pending)
            .status(10, "a", "ci", Pending)
            .status(20, "a", "ci", Success)
            .expect(300, Missing),
        row("the commit was built on another branch before")
            .tag()
            .rival(-100, "refs/heads/topic", Reset)
            .status(-90, "a", "ci", Success)
            .rival(0, MAIN, Advance)
            .status(10, "a", "ci", Success)
            .expect(300, Missing),
        reported(
            followed("a second tag needs a third").rival(0, "refs/tags/nightly", Tag),
            &[(Success, "1"), (Success, "2")],
        )
        .expect(300, Missing),
        row("two tags in one capture do not make an old commit new")
            .tag()
            .rival(0, "refs/tags/nightly", Tag)
            .status(-3600, "a", "ci", Success)
            .expect(300, Missing),
        row("the branch needs one too")
            .rival(0, "refs/tags/v1", Tag)
            .usually("main", &["test"])
            .status(10, "a", "publish", Success)
            .expect(300, Missing)
            .expect_assumed("v1"),
    ]);
}

#[test]
fn a_second_build_counts_for_the_tag() {
    let built = |name, statuses: &[_]| reported(followed(name), statuses);
    check([
        built("two results", &[(Success, ""), (Success, "")]).expect(300, Finished),
        built("in parallel", &[(Pending, "job"), (Pending, "job"), (Success, "job"), (Success, "job")])
            .expect(300, Finished),
        built("it has started", &[(Pending, ""), (Success, ""), (Pending, "")]).expect(300, Running),
        built("it fails", &[(Pending, ""), (Success, ""), (Pending, ""), (Failure, "")]).expect_status("a", Failure),
        built("it outlasts the first", &[(Pending, "build/1"), (Pending, "build/2"), (Success, "build/1")])
            .expect(300, Running),
        built(
            "it is still queued",
            &[(Pending, "queue/7"), (Pending, "queue/8"), (Pending, "build/1"), (Success, "build/1")],
        )
        .expect(300, Running),
        built("each ref has its job", &[(Pending, "job/main/3"), (Pending, "job/v1/1"), (Success, "job/main/3")])
            .expect(300, Running),
        followed("the forge names the tag").status(10, "a", "ci", Success).of("v1").expect(10, Finished),
        followed("a context that the branch never has")
            .usually("main", &["test"])
            .status(10, "a", "test", Success)
            .expect(10, Expected)
            .status(20, "a", "publish", Success)
            .expect(20, Finished),
        followed("or, before its first build, one that names tags")
            .status(10, "a", "ci/tag/x", Success)
            .expect(10, Finished),
        followed("a context that names the tag as its trigger")
            .usually("main", &["ci/tag/x"])
            .status(10, "a", "ci/tag/x", Success)
            .expect(10, Finished),
        row("the branch had its result before the tag")
            .tag()
            .rival(-100, MAIN, Advance)
            .status(-90, "a", "test", Success)
            .status(10, "a", "publish", Success)
            .expect(10, Finished),
    ]);
}

#[test]
fn a_force_push_and_its_tag_each_need_a_build() {
    for kind in [NoCommits, Reset] {
        let of_old_commit = |name| row(name).also_pushed(-3600, "topic").status(-3590, "a", "ci", Success);
        let tag = |name| of_old_commit(name).tag().rival(-2, MAIN, kind).forced_rival("main");
        let branch = |name| of_old_commit(name).kind(kind).forced().rival(2, "refs/tags/v1", Tag);
        check([
            reported(tag("one build"), &[(Success, "1")]).expect(300, Missing).expect_assumed("main"),
            reported(tag("two builds"), &[(Success, "1"), (Success, "2")]).expect(300, Finished),
            reported(tag("one build per commit").per_commit(), &[(Success, "1")]).expect(300, Finished),
            tag("a context for tags").status(10, "a", "ci/tag/x", Success).expect(300, Finished),
            reported(branch("the branch keeps the first build"), &[(Success, "1")]).expect(300, Finished),
            branch("unless it is the tag's").status(10, "a", "release", Success).expect(300, Missing),
        ]);
    }
}

#[test]
fn a_ref_that_needs_no_build_takes_none() {
    let built = |timeline: Timeline| timeline.status(10, "a", "ci", Success).expect(300, Finished);
    let second_branch = |name| row(name).rival(0, "refs/heads/develop", Advance);
    check([
        built(row("the branch keeps the first build").rival(0, "refs/tags/v1", Tag)),
        built(row("a branch without new commits").tag().rival(0, MAIN, NoCommits)),
        built(row("and it accepts any").kind(NoCommits).rival(0, "refs/heads/develop", Advance)),
        built(row("a branch that the endpoint filters out").tag().also_filtered(0, "main")),
        built(followed("a branch that moved on before the build").replaced(5, "main")),
        built(row("a branch that was pushed long before").tag().rival(-601, MAIN, Advance)),
        built(second_branch("a CI that builds a commit once for two branches").usually("main", &["ci"])),
        second_branch("unless it has never built this one").status(10, "a", "ci", Success).expect(300, Missing),
    ]);
}

#[test]
fn a_twin_does_not_replace_a_job() {
    let failed = |name| row(name).status(10, "a", "Build", Failure).run("app", 1, 5);
    let then_skipped =
        |timeline: Timeline, suite| timeline.status(20, "a", "Build", Success).run("app", suite, 15).skipped();
    check([
        then_skipped(failed("skipped in the same suite"), 1).expect_status("a", Failure),
        then_skipped(failed("skipped in a later suite"), 2).expect_status("a", Failure),
        then_skipped(failed("queued, and then skipped").status(15, "a", "Build", Pending).run("app", 1, 15), 1)
            .expect_status("a", Failure),
        then_skipped(row("skipped while the other runs").status(5, "a", "Build", Pending).run("app", 1, 5), 1)
            .expect_status("a", Pending),
        then_skipped(row("a job that is only skipped passes").status(15, "a", "Build", Pending).run("app", 1, 15), 1)
            .expect_status("a", Success),
        then_skipped(failed("a rerun replaces both"), 1)
            .status(40, "a", "Build", Success)
            .run("app", 1, 30)
            .expect_status("a", Success),
        failed("one that ran beside the failed job")
            .status(20, "a", "Build", Success)
            .run("app", 1, 6)
            .expect_status("a", Failure),
        reported(row("plain statuses"), &[(Pending, "1"), (Failure, "1"), (Pending, "2"), (Success, "2")])
            .skipped()
            .expect_status("a", Failure),
        reported(row("a plain skipped status ends its pending one"), &[(Pending, "1"), (Success, "2")])
            .skipped()
            .expect_status("a", Success),
    ]);
}
