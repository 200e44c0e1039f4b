//! Builds whose receiver or runner stops, and the reuse of a data directory by another receiver.

use std::path::Path;

use surehook_receiver::{Receiver, ReceiverError, store};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::receiver_world::{Request, World, push};
use crate::world::DEADLINE;

#[tokio::test]
async fn build_outlives_its_receiver_and_is_adopted_by_the_next() {
    let exec = "echo $SUREHOOK_ATTEMPT >>$HERE/runs; while [ ! -e $HERE/go ]; do sleep 0.02; done; exit 3";
    for ends_before_restart in [true, false] {
        let world = World::new().await;
        let first = world.receiver(exec).await;
        assert_eq!(Request::signed(Uuid::new_v4(), push().as_bytes()).send(first.address).status, 202);
        world.appears("runs").await;
        first.kill();
        let go = || std::fs::write(world.path("go"), "").unwrap();
        if ends_before_restart {
            go();
            world.appears("receive/builds/1/result").await;
        }
        let second = world.receiver("echo wrong >>$HERE/runs").await;
        if !ends_before_restart {
            assert_eq!(store::find(&world.database, 1).await.unwrap().unwrap().state, "running");
            go();
        }
        let build = world.ended(1).await;
        assert_eq!((build.state.as_str(), build.exit_code, build.attempt), ("finished", Some(3), 1));
        assert_eq!(world.text("runs"), "1\n");
        second.stop().await;
    }
}

#[tokio::test]
async fn shutdown_does_not_wait_for_or_stop_running_builds() {
    let world = World::new().await;
    let exec = "echo >>$HERE/runs; while [ ! -e $HERE/go ]; do sleep 0.02; done";
    let receiver = world.receiver(exec).await;
    for _ in 0..3 {
        assert_eq!(Request::signed(Uuid::new_v4(), push().as_bytes()).send(receiver.address).status, 202);
    }
    world.appears("runs").await;
    // The build cannot finish before `go` exists.
    tokio::time::timeout(DEADLINE, receiver.stop()).await.expect("the receiver waits for its build");
    std::fs::write(world.path("go"), "").unwrap();
    let next = world.receiver(exec).await;
    for build_id in 1..=3 {
        let build = world.ended(build_id).await;
        assert_eq!((build.exit_code, build.attempt), (Some(0), 1));
    }
    assert_eq!(world.text("runs"), "\n\n\n");
    next.stop().await;
}

#[tokio::test]
async fn killed_runner_is_retried_after_its_processes_are_stopped() {
    let world = World::new().await;
    let exec = "echo $SUREHOOK_ATTEMPT >>$HERE/runs; [ $SUREHOOK_ATTEMPT = 1 ] || exit 5
        setsid sh -c 'echo $$ >$HERE/left; exec sleep 1000' & while [ ! -s $HERE/left ]; do sleep 0.02; done
        echo $PPID >$HERE/runner.new; mv $HERE/runner.new $HERE/runner; wait";
    let receiver = world.receiver(exec).await;
    assert_eq!(Request::signed(Uuid::new_v4(), push().as_bytes()).send(receiver.address).status, 202);
    world.appears("runner").await;
    let runner = rustix::process::Pid::from_raw(world.text("runner").trim().parse().unwrap()).unwrap();
    rustix::process::kill_process(runner, rustix::process::Signal::KILL).unwrap();
    let build = world.ended(1).await;
    assert_eq!((build.state.as_str(), build.exit_code, build.attempt), ("finished", Some(5), 2));
    assert_eq!(world.text("runs"), "1\n2\n");
    assert!(std::fs::read_to_string(build.log.unwrap()).unwrap().contains("surehook: attempt 2"));
    let left = Path::new("/proc").join(world.text("left").trim()).join("cmdline");
    assert!(!std::fs::read_to_string(left).unwrap_or_default().contains("sleep"));
}

#[tokio::test]
#[ignore = "long: waits between five attempts"]
async fn build_is_marked_lost_after_five_runner_crashes() {
    let world = World::new().await;
    let receiver = world.receiver_with("true", |settings| settings.runner.program = "/bin/false".into()).await;
    assert_eq!(Request::signed(Uuid::new_v4(), push().as_bytes()).send(receiver.address).status, 202);
    let build = world.ended(1).await;
    assert_eq!((build.state.as_str(), build.exit_code, build.attempt), ("lost", None, 5));
    assert!(build.note.unwrap().contains("without a result"));
}

#[tokio::test]
async fn result_left_by_another_database_is_ignored() {
    let world = World::new().await;
    let receiver = world.receiver("exit 4").await;
    assert_eq!(Request::signed(Uuid::new_v4(), push().as_bytes()).send(receiver.address).status, 202);
    assert_eq!(world.ended(1).await.exit_code, Some(4));
    receiver.stop().await;
    let World { directory, .. } = world;
    let world = World { directory, ..World::new().await };
    let receiver = world.receiver("echo $SUREHOOK_ATTEMPT").await;
    assert_eq!(Request::signed(Uuid::new_v4(), push().as_bytes()).send(receiver.address).status, 202);
    let build = world.ended(1).await;
    assert_eq!((build.exit_code, build.attempt), (Some(0), 1));
    assert_eq!(std::fs::read_to_string(build.log.unwrap()).unwrap(), "1\n");
}

#[tokio::test]
async fn two_receivers_do_not_share_a_data_directory() {
    let world = World::new().await;
    let receiver = world.receiver("true").await;
    let settings = world.settings("true").await;
    let second = Receiver::start(settings, CancellationToken::new()).await;
    assert!(matches!(second.err(), Some(ReceiverError::AlreadyRunning(_))));
    receiver.stop().await;
}
