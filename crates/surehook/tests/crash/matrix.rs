//! The table of the matrix, and the tests that walk through it. One row is one point; each of its cells is one case.

use surehook_testkit::git::{Checkout, Sandbox};

use super::deployment::{APP, Deployment};

/// Who is killed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Victim {
    /// The surehook process that is paused at the point, or the server whose git is.
    Surehook,
    /// The git that the server started for the push.
    GitChild,
    /// The postmaster and its backends. It is restarted immediately.
    Postgres,
}

/// The action that brings a process to the point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    Push,
    Replay,
    Publish,
}

/// A row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) point: &'static str,
    pub(crate) victims: &'static [Victim],
    pub(crate) trigger: Trigger,
}

use Trigger::{Publish, Push, Replay};
use Victim::{GitChild, Postgres, Surehook};

/// Where no git child lives, there is none to kill.
const BOTH: &[Victim] = &[Surehook, Postgres];
const ALL: &[Victim] = &[Surehook, GitChild, Postgres];

const fn row(point: &'static str, victims: &'static [Victim], trigger: Trigger) -> Row {
    Row { point, victims, trigger }
}

/// The push, up to the refs on disk.
const PUSH: &[Row] = &[
    row("push.git_started", ALL, Push),
    row("git.pack_stored", ALL, Push),
    row("git.refs_locked", ALL, Push),
    row("git.refs_moved", ALL, Push),
    row("git.refs_settled", ALL, Push),
    row("push.git_answers", ALL, Push),
    row("push.git_ended", BOTH, Push),
    row("push.announced", BOTH, Push),
];

/// The capture.
const CAPTURE: &[Row] = &[
    row("announce.cursors_read", BOTH, Push),
    row("announce.disk_read", BOTH, Push),
    row("accept_push.locked", BOTH, Push),
    row("accept_push.cursors_moved", BOTH, Push),
    row("accept_push.written", BOTH, Push),
    row("accept_push.committed", BOTH, Push),
    row("announce.marked", BOTH, Push),
];

/// The fan-out of published events.
pub(crate) const FAN_OUT: &[Row] = &[row("fan_out.written", BOTH, Publish), row("fan_out.committed", BOTH, Publish)];

/// The delivery.
const DELIVER: &[Row] = &[
    row("claim.chosen", BOTH, Push),
    row("claim.committed", BOTH, Push),
    row("claim.read", BOTH, Push),
    row("send.ready", BOTH, Push),
    row("send.answered", BOTH, Push),
    row("record.gathered", BOTH, Push),
    row("record.written", BOTH, Push),
    row("record.committed", BOTH, Push),
];

/// The replay of a dead letter.
const REPLAY: &[Row] =
    &[row("replay.chosen", BOTH, Replay), row("replay.written", BOTH, Replay), row("replay.committed", BOTH, Replay)];

/// The receiver and its builds.
const RECEIVE: &[Row] = &[
    row("receive.believed", BOTH, Push),
    row("receive.recorded", BOTH, Push),
    row("receive.answering", BOTH, Push),
    row("run.taken", BOTH, Push),
    row("run.started", BOTH, Push),
    row("runner.begun", BOTH, Push),
    row("runner.command_ended", BOTH, Push),
    row("runner.result_left", BOTH, Push),
    row("run.result_found", BOTH, Push),
    row("run.recorded", BOTH, Push),
];

/// All rows, in the order in which a push comes by them.
pub(crate) fn rows() -> impl Iterator<Item = Row> {
    [PUSH, CAPTURE, FAN_OUT, DELIVER, REPLAY, RECEIVE].into_iter().flatten().copied()
}

/// Kills the victim at the point `kills` times in a row, and checks the outcome.
async fn case(deployment: &mut Deployment, work: &Checkout<'_>, row: Row, victim: Victim, kills: usize) {
    let what = format!("{victim:?} killed at {}, {kills} in a row", row.point);
    let by_git = row.point.starts_with("git.");
    if (row.point, victim) == ("runner.command_ended", Surehook) {
        // The command's result is lost, so it runs again with a higher attempt number.
        deployment.repeats_allowed += kills;
    }
    let earlier = deployment.repeats();
    let (mut pushes, mut replays) = (Vec::new(), Vec::new());
    for _ in 0..kills {
        if row.trigger == Replay {
            // The previous victim may have been the server, which must finish the interrupted replay.
            deployment.start_missing();
            deployment.dead_letter(work).await;
        }
        // Arm before restarting, because recovery may reach the point first.
        deployment.arm(if row.point == CAPTURE_START { AFTER_THE_REFS } else { row.point });
        deployment.start_missing();
        match row.trigger {
            Push => pushes.push(deployment.push(work, APP).await),
            Replay => replays.push(deployment.replay()),
            Publish => unreachable!("fan_out.rs walks these rows"),
        }
        if row.point == CAPTURE_START {
            deployment.reached(AFTER_THE_REFS).await;
            deployment.arm(CAPTURE_START);
            deployment.release(AFTER_THE_REFS);
        }
        let process = deployment.reached(row.point).await;
        match victim {
            Surehook => deployment.kill(if by_git { deployment.server_id() } else { process }).await,
            GitChild => deployment.kill(if by_git { process } else { deployment.git_child() }).await,
            Postgres => {
                deployment.cluster.kill().await;
                deployment.cluster.resume().await;
            }
        }
        if by_git && victim == Surehook {
            // The dead server's git resumes only after the next server's first scan.
            deployment.start_missing();
        }
        deployment.release(row.point);
    }
    deployment.start_missing();
    for push in pushes {
        deployment.end(push).await;
    }
    for mut replay in replays {
        replay.wait().unwrap();
    }
    if row.trigger == Replay {
        deployment.replay().wait().unwrap();
    }
    deployment.settle(&what).await;
    deployment.restart_all().await;
    let push = deployment.push(work, APP).await;
    let output = deployment.end(push).await;
    let message = String::from_utf8_lossy(&output.stdout);
    assert!(message.contains("refs/heads/main\t"), "{what}: {message}{}", String::from_utf8_lossy(&output.stderr));
    deployment.settle(&format!("{what}, and a restart afterwards")).await;
    let mut repeats = deployment.repeats();
    repeats.retain(|id, times| {
        *times -= earlier.get(id).unwrap_or(&0);
        *times > 0
    });
    let at_most_once_a_kill = repeats.values().all(|times| *times <= kills);
    assert!(at_most_once_a_kill, "{what}: deliveries that came again: {repeats:?}");
    if victim == Surehook && ["send.answered", "record.gathered"].contains(&row.point) {
        assert!(!repeats.is_empty(), "{what}: the receiver had it, and nobody knew");
    }
}

/// Scans also start captures, so this point is armed only after the push has updated its refs.
const CAPTURE_START: &str = "announce.cursors_read";
const AFTER_THE_REFS: &str = "git.refs_settled";

/// The number of deployments that run one test's cases concurrently. The cases mostly wait.
const WORLDS: usize = 2;

/// Kills each victim of these rows `kills` times in a row.
fn run_cases(rows: &[Row], kills: usize) {
    let cases: Vec<(Row, Victim, usize)> =
        rows.iter().flat_map(|row| row.victims.iter().map(move |victim| (*row, *victim, kills))).collect();
    std::thread::scope(|scope| {
        for world in 0..WORLDS {
            let share: Vec<_> = cases.iter().copied().skip(world).step_by(WORLDS).collect();
            scope.spawn(move || {
                let runtime =
                    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
                runtime.block_on(run_in_one_deployment(&share));
            });
        }
    });
}

/// These cases one after another, in one world.
async fn run_in_one_deployment(cases: &[(Row, Victim, usize)]) {
    let git = Sandbox::new();
    let work = git.init("work").await;
    let mut deployment = Deployment::new().await;
    for (row, victim, kills) in cases {
        let begun = std::time::Instant::now();
        case(&mut deployment, &work, *row, *victim, *kills).await;
        println!("{:6.1?} {} {victim:?} {kills}", begun.elapsed(), row.point);
    }
}

/// Deleting a ref also deletes its reflog. The second push deletes a branch whose creation is not yet captured.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ref_deleted_before_its_capture_keeps_both_events() {
    let git = Sandbox::new();
    let work = git.init("work").await;
    let mut deployment = Deployment::new().await;
    deployment.arm("push.git_ended");
    let first = deployment.push(&work, APP).await;
    deployment.reached("push.git_ended").await;
    let second = deployment.push(&work, APP).await;
    let output = deployment.end(second).await;
    assert!(String::from_utf8_lossy(&output.stdout).contains("[deleted]"), "{output:?}");
    deployment.release("push.git_ended");
    deployment.end(first).await;
    deployment.settle("a deletion before the capture").await;
}

#[test]
fn kill_during_a_push_records_each_ref_update_once() {
    run_cases(PUSH, 1);
}

#[test]
fn kill_during_a_capture_records_each_ref_update_once() {
    run_cases(CAPTURE, 1);
}

#[test]
fn kill_during_a_delivery_records_one_success() {
    run_cases(DELIVER, 1);
}

#[test]
fn kill_during_a_replay_delivers_once() {
    run_cases(REPLAY, 1);
}

#[test]
fn kill_in_the_receiver_builds_each_push_once() {
    run_cases(RECEIVE, 1);
}

#[test]
#[ignore = "long: the whole matrix again"]
fn a_second_kill_during_recovery_loses_nothing() {
    std::thread::scope(|scope| {
        for rows in [PUSH, CAPTURE, DELIVER, REPLAY, RECEIVE] {
            scope.spawn(|| run_cases(rows, 2));
        }
    });
}
