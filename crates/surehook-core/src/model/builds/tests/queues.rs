//! The rules for a build that waits in its CI server's queue. Other builds are named by the times of their deliveries.

use jiff::SignedDuration;
use uuid::Uuid;

use super::timeline::{Timeline, at, check, row};
use crate::model::builds::ExpectationState::{Expected, Finished, Missing, Running};
use crate::model::builds::QueueEntry;
use crate::model::builds::status::StatusState::{Pending, Success};

fn behind_two(name: &'static str) -> Timeline {
    row(name).other(-20).other(-10)
}

fn at_other_endpoint(entry: &mut QueueEntry) {
    entry.endpoint_id = Uuid::max();
}

fn in_this_repository(entry: &mut QueueEntry) {
    entry.push.repository_id = Uuid::nil();
}

fn takes_20_minutes(entry: &mut QueueEntry) {
    entry.usual_duration = SignedDuration::from_mins(20);
}

#[test]
fn a_build_is_queued_while_earlier_ones_report() {
    check([
        behind_two("it starts after them")
            .starts(-20, 1)
            .expect_queued(10, Some(2))
            .ends(-20, 250)
            .starts(-10, 250)
            .expect(300, Expected)
            .expect_queued(300, Some(1))
            .ends(-10, 500)
            .expect(550, Expected)
            .status(551, "a", "ci", Success)
            .expect(551, Finished),
        behind_two("the CI has started nothing").expect_queued(10, None).expect(300, Missing),
        behind_two("a worker dies")
            .starts(-20, 200)
            .expect(499, Expected)
            .expect_queued(500, None)
            .expect(500, Missing),
        behind_two("a restart is no progress").starts(-20, 10).starts(-20, 290).expect(310, Missing),
        behind_two("a CI that reports only results").ends(-20, 200).expect(499, Expected).expect(500, Missing),
        behind_two("a status from before the delivery postpones nothing").ends(-20, -1).expect(300, Missing),
        behind_two("another endpoint of the host").with(-20, at_other_endpoint).starts(-20, 200).expect(499, Expected),
        behind_two("a missing build stays missing when the queue moves again")
            .expect(300, Missing)
            .starts(-20, 400)
            .expect(400, Missing),
        behind_two("the wait is bounded").starts(-20, 7400).expect(7499, Expected).expect(7500, Missing),
        row("a build from long before is not ahead").other(-7201).ends(-7201, 200).expect(300, Missing),
    ]);
}

#[test]
fn a_build_is_missing_once_the_ci_has_gone_on() {
    check([
        row("later deliveries postpone nothing").other(6).starts(6, 100).ends(6, 290).expect(300, Missing),
        row("one of the same moment can be queued first").other(5).starts(5, 200).expect(499, Expected),
        row("another builder can take its whole burst first")
            .other(60)
            .with(60, at_other_endpoint)
            .starts(60, 200)
            .expect(499, Expected),
        row("but not later work").other(61).with(61, at_other_endpoint).starts(61, 200).expect(300, Missing),
        behind_two("the last start ahead counts, and no longer the results")
            .starts(-20, 10)
            .starts(-10, 100)
            .other(30)
            .starts(30, 110)
            .expect_queued(110, None)
            .ends(-10, 390)
            .expect(399, Expected)
            .expect(400, Missing),
        behind_two("one start out of order does not end the wait")
            .other(30)
            .starts(30, 40)
            .starts(-20, 250)
            .expect(300, Expected)
            .expect_queued(300, Some(1))
            .starts(-10, 500)
            .expect(799, Expected),
    ]);
}

#[test]
fn a_build_ahead_can_run_for_longer_than_the_deadline() {
    let long = |name| row(name).other(-10).with(-10, takes_20_minutes).starts(-10, 0);
    check([
        long("for its usual time, and one deadline")
            .expect(300, Expected)
            .expect_queued(1000, Some(1))
            .expect(1499, Expected)
            .expect(1500, Missing),
        long("its result ends the wait")
            .expect(300, Expected)
            .ends(-10, 400)
            .expect(699, Expected)
            .expect(700, Missing),
        long("so does the start of a later delivery").other(100).starts(100, 101).expect(300, Missing),
        long("not at another endpoint, which may have its own workers")
            .other(100)
            .with(100, at_other_endpoint)
            .starts(100, 101)
            .expect(1000, Expected),
        long("nor in another repository, if this one's job is busy")
            .with(-10, in_this_repository)
            .other(100)
            .starts(100, 101)
            .expect(1000, Expected),
        row("the build of the same commit for another ref may be this one too")
            .tag()
            .other(20)
            .with(20, in_this_repository)
            .with(20, |entry| entry.push.commit_sha = "a".into())
            .starts(20, 21)
            .expect(3000, Expected)
            .ends(20, 3100)
            .expect(3399, Expected)
            .expect(3400, Missing),
    ]);
}

#[test]
fn the_deadline_for_a_result_allows_for_a_queue_that_moves() {
    let pending =
        |name| behind_two(name).result_within(600).starts(-20, -19).starts(-10, -9).status(1, "a", "ci", Pending);
    check([
        pending("a CI that reports pending while it queues")
            .expect(1, Running)
            .expect_queued(1, None)
            .ends(-20, 500)
            .expect(600, Running)
            .ends(-10, 1000)
            .expect(1599, Running)
            .expect(1600, Missing),
        pending("its worker dies")
            .with(-10, takes_20_minutes)
            .ends(-20, 500)
            .expect(1099, Running)
            .expect(1100, Missing),
        pending("a build ahead keeps restarting").starts(-10, 590).expect(600, Missing),
        pending("a later result does not shorten the wait").other(30).ends(30, 90).ends(-20, 500).expect(1099, Running),
        pending("nor does it hide a build that hangs").other(30).ends(30, 590).expect(600, Missing),
        row("nor do its own statuses, which also cover an earlier push")
            .other(-10)
            .result_within(600)
            .status(1, "a", "ci", Pending)
            .with(-10, in_this_repository)
            .with(-10, |entry| entry.decided_by = Some("a".into()))
            .starts(-10, 590)
            .expect(600, Missing),
        behind_two("a build that was queued gets the whole time")
            .result_within(600)
            .ends(-20, 200)
            .expect(300, Expected)
            .status(450, "a", "ci", Pending)
            .expect(1049, Running)
            .expect(1050, Missing),
    ]);
}

#[test]
fn the_builds_ahead_are_read_from_their_forge_first() {
    let read_at = |seconds| move |entry: &mut QueueEntry| entry.known_until = Some(at(seconds));
    let unread = |name| row(name).other(-10).with(-10, read_at(240)).expect(300, Expected);
    check([
        unread("the read finds progress").starts(-10, 280).with(-10, read_at(302)).expect(304, Expected),
        unread("it finds none").with(-10, read_at(302)).expect(304, Missing),
        unread("it fails").expect(359, Expected).expect(360, Missing),
    ]);
}

#[test]
fn a_pull_request_that_is_opened_later_does_not_move_the_queue() {
    let opened = |name, started_s| {
        let branch = row(name).other(-10).with(-10, |entry| entry.decided_by = Some("other".into()));
        branch.other(200).starts(200, started_s).starts(-10, started_s)
    };
    check([
        opened("its build also counts for its branch", 202).expect(300, Missing),
        opened("a build that has waited can be the branch's", 290).expect(300, Expected),
    ]);
    for (seconds, expected) in [(5, Some(at(5))), (200, None)] {
        let branch =
            row("the endpoint gets no pull requests").status(seconds, "a", "CI / test (pull_request)", Pending);
        assert_eq!(branch.labeled().coverage(&branch.update.target).progressed_at, expected);
    }
}
