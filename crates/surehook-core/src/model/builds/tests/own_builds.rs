//! The updates that need a new build of a commit which has one, and builds that wait for a person.

use super::timeline::{check, row};
use crate::model::builds::ExpectationState::{Finished, Missing, Running};
use crate::model::builds::UpdateKind::{NoCommits, Reset};
use crate::model::builds::status::StatusState::{Pending, Success};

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
