//! The updates that need a new build of a commit which has one, and builds that wait for a person.

use super::timeline::{Timeline, at, check, row};
use crate::model::builds::ExpectationState::{Expected, Finished, Missing, Running};
use crate::model::builds::UpdateClass::OrdinaryBranch;
use crate::model::builds::UpdateKind::{NoCommits, Reset};
use crate::model::builds::status::StatusState::{Failure, Pending, Success};

#[test]
fn only_one_build_per_commit_excuses_a_rollback_or_a_merge_from_the_queue() {
    let built_on = |name, branch| row(name).also_pushed(-100, branch).status(-90, "a", "ci", Success);
    let forced = |name, kind| built_on(name, "topic").kind(kind).forced();
    let queue = "gh-readonly-queue/main/pr-1";
    check([
        forced("a force push back", NoCommits).expect(300, Missing),
        forced("a force push to a commit of another branch", Reset).expect(300, Missing),
        forced("it is built", NoCommits).status(10, "a", "ci", Success).expect(300, Finished),
        forced("one build per commit", NoCommits).per_commit().expect(0, Finished),
        built_on("the merge queue's build", queue).expect(300, Missing),
        built_on("with one build per commit", queue).per_commit().expect(0, Finished),
        row("also if no poll saw the queue").status(-90, "a", "ci", Success).of(queue).per_commit().expect(0, Finished),
        built_on("but not an ordinary branch's", "topic").per_commit().expect(300, Missing),
    ]);
}

#[test]
fn an_approval_restarts_the_deadline_for_the_result() {
    check([row("approved just before the deadline")
        .result_within(600)
        .status(10, "a", "ci", Pending)
        .described("Pipeline is pending approval")
        .status(590, "a", "ci", Pending)
        .expect(1189, Running)
        .expect(1190, Missing)]);
}

#[test]
fn a_run_of_gitea_actions_awaits_approval_if_all_its_jobs_are_blocked() {
    let blocked = "Blocked by required conditions";
    let job = |run: Timeline, seconds, name: &str, state, text| {
        let context = format!("CI / {name} (pull_request)");
        run.status(seconds, "a", &context, state).described(text).link(&format!("/actions/runs/4/jobs/{name}"))
    };
    let run = |lint| job(job(row("").pull_request(true), 1, "lint", Pending, lint), 1, "test", Pending, blocked);
    for (name, run, expected) in [
        ("an outsider's run", run(blocked), (true, None)),
        ("a job that needs another", run("Waiting to run"), (false, None)),
        ("also if the glob omits the other", run("Waiting to run").glob("*test*"), (false, None)),
        ("an approved run", job(run(blocked), 900, "lint", Success, "Successful"), (false, Some(at(900)))),
    ] {
        let labeled = run.labeled();
        let coverage = labeled.coverage(&run.update.target);
        assert_eq!((coverage.awaits_approval, coverage.approved_at), expected, "{name}");
    }
}

#[test]
fn the_build_of_a_branch_that_starts_at_the_commit_does_not_hide_a_lost_push() {
    let branch = |timeline: Timeline, seconds| {
        timeline.rival(seconds, "refs/heads/topic", NoCommits).usually("main", &["test", "deploy"])
    };
    let tested = |name, state| branch(row(name), 60).status(70, "a", "test", state);
    let single = |name, seconds: i64, context| {
        row(name).with_own_webhook().rival(seconds, "refs/heads/topic", NoCommits).status(
            seconds + 3,
            "a",
            context,
            Success,
        )
    };
    check([
        tested("it does not deploy", Success).expect(300, Missing).expect_assumed("topic"),
        tested("it deploys", Success).status(80, "a", "deploy", Success).expect(300, Finished),
        tested("the glob omits the deployment", Success).glob("test").expect(300, Finished),
        tested("a failure explains the lack", Failure).expect(300, Finished),
        tested("each branch has a build", Success).status(80, "a", "test", Success).expect(300, Finished),
        tested("a further stage gets a deadline", Pending)
            .expect(300, Running)
            .status(400, "a", "test", Success)
            .expect(400, Expected)
            .expect(700, Missing),
        branch(row("the build precedes the branch").status(10, "a", "test", Success), 60).expect(300, Finished),
        branch(row("a poll finds the branch late").status(70, "a", "test", Success).expect(80, Finished), 60)
            .expect(90, Expected)
            .expect(390, Missing),
        branch(row("an hour later").expect(300, Missing), 3600)
            .status(3610, "a", "test", Success)
            .expect(3610, Missing),
        single("a CI server that reports at once", 60, "ci/push/all").expect(300, Missing),
        single("unless both pushes can be the cause", 5, "ci/push/all").expect(300, Finished),
        row("a lost tag").tag().also_pushed(60, "topic").status(63, "a", "ci/push/all", Success).expect(300, Missing),
        single("another CI server can have a queue", 60, "ci").expect(300, Finished),
    ]);
}

#[test]
fn an_old_build_of_the_commit_does_not_let_a_new_branch_hide_a_lost_push() {
    let updates: [fn(&'static str) -> Timeline; 2] = [row, |name| row(name).kind(NoCommits).forced()];
    for update in updates {
        let tested = |name| {
            update(name)
                .also_pushed(-3600, "old")
                .status(-3590, "a", "test", Success)
                .rival(60, "refs/heads/topic", NoCommits)
                .usually("main", &["test", "deploy"])
                .status(70, "a", "test", Success)
        };
        check([
            tested("it does not deploy").expect(300, Missing).expect_assumed("topic"),
            tested("it deploys").status(80, "a", "deploy", Success).expect(300, Finished),
            tested("each branch has a build").status(80, "a", "test", Success).expect(300, Finished),
        ]);
    }
}

#[test]
fn a_later_push_covers_an_earlier_one_only_with_its_own_build() {
    let tested = |name| {
        let branched = row(name).rival(60, "refs/heads/topic", NoCommits).usually("main", &["test", "deploy"]);
        branched
            .for_earlier_push()
            .status(70, "a", "test", Pending)
            .expect(70, Running)
            .status(80, "a", "test", Success)
    };
    check([
        tested("the build of another branch").expect(80, Expected).expect(380, Missing),
        tested("its own").status(80, "a", "deploy", Success).expect(80, Finished),
    ]);
}

#[test]
fn the_precedents_show_the_contexts_of_a_branch_without_recent_builds() {
    let tested = |name| {
        let branched = row(name).rival(60, "refs/heads/topic", NoCommits).formerly("main", &["test", "deploy"]);
        branched.status(70, "a", "Test", Success)
    };
    check([
        tested("it does not deploy").expect(300, Missing),
        tested("it deploys").status(80, "a", "Deploy", Success).expect(300, Finished),
        tested("the glob omits the deployment").glob("test").expect(300, Finished),
        tested("the previous head did not deploy either").usually("main", &["Test"]).expect(300, Finished),
        tested("only its tag was built").usually("main", &["ci/tag/publish"]).expect(300, Missing),
    ]);
}

#[test]
fn a_branch_that_skips_a_job_loses_its_build_only_to_a_ref_that_is_known_to_be_built() {
    let main = || row("").update.class;
    let tested = |name| {
        let branched = row(name).rival(60, "refs/heads/topic", NoCommits).usually("main", &["test", "deploy"]);
        branched.status(70, "a", "test", Success)
    };
    check([
        tested("only main has been built").with_precedents(&[main()]).expect(300, Finished),
        tested("nothing has been built").with_precedents(&[]).expect(300, Finished),
        tested("other branches have too").with_precedents(&[main(), OrdinaryBranch]).expect(300, Missing),
        tested("the endpoint's filters select only main").filtering_rivals().expect(300, Finished),
    ]);
}
