//! A build's input, order, limits and recorded result.

use std::time::Duration;

use uuid::Uuid;

use crate::receiver_world::{COMMIT, Request, World, ZEROS, body, push};

#[tokio::test]
async fn new_delivery_is_built_with_the_push_in_variables_and_stdin() {
    let world = World::new().await;
    let receiver =
        world.receiver("env | grep ^SUREHOOK_ | sort >$HERE/env; cat >$HERE/stdin; echo out; echo err >&2; pwd").await;
    let body = body(&format!(
        r#","event_id":"e-1","sequence":7,"sequence_epoch":"ep","repository":{{"id":"r-1","name":"team/app"}},"pusher":{{"name":"eve"}},"head_commit":{{"id":"{COMMIT}"}},"forced":false,"message":"é \n{}""#,
        "x".repeat(200_000)
    ));
    let id = Uuid::new_v4();
    let response = Request::signed(id, body.as_bytes()).send(receiver.address);
    assert_eq!((response.status, response.json["status"].as_str().unwrap()), (202, "accepted"));
    let build_id = response.json["build"].as_i64().unwrap();
    let build = world.ended(build_id).await;
    assert_eq!((build.state.as_str(), build.exit_code, build.attempt), ("finished", Some(0), 1));
    assert_eq!((build.repository.as_deref(), build.commit.as_deref()), (Some("team/app"), Some(COMMIT)));
    assert!(build.duration_ms.is_some() && build.started_at.unwrap() <= build.finished_at.unwrap());
    assert_eq!(world.text("stdin"), body);
    let log = std::fs::read_to_string(build.log.unwrap()).unwrap();
    assert_eq!(log, format!("out\nerr\n{}\n", std::env::current_dir().unwrap().display()));

    let environment = world.text("env");
    let directory = world.path("receive/builds").join(build_id.to_string());
    for line in [
        format!("SUREHOOK_WEBHOOK_ID={id}"),
        format!("SUREHOOK_BUILD={build_id}"),
        format!("SUREHOOK_BUILD_FOLDER={}", directory.join("work").display()),
        format!("SUREHOOK_BEFORE={ZEROS}"),
        format!("SUREHOOK_AFTER={COMMIT}"),
        format!("SUREHOOK_COMMIT={COMMIT}"),
        "SUREHOOK_REF=refs/heads/main".into(),
        "SUREHOOK_BRANCH=main".into(),
        "SUREHOOK_CREATED=true".into(),
        "SUREHOOK_DELETED=false".into(),
        "SUREHOOK_FORCED=false".into(),
        "SUREHOOK_EVENT_ID=e-1".into(),
        "SUREHOOK_REPOSITORY=team/app".into(),
        "SUREHOOK_REPOSITORY_ID=r-1".into(),
        "SUREHOOK_PUSHER=eve".into(),
        "SUREHOOK_SEQUENCE=7".into(),
        "SUREHOOK_SEQUENCE_EPOCH=ep".into(),
        "SUREHOOK_ATTEMPT=1".into(),
    ] {
        assert!(environment.lines().any(|known| known == line), "{line} is missing in\n{environment}");
    }
    assert!(!environment.contains("SUREHOOK_TAG="));
}

#[tokio::test]
async fn exit_code_or_signal_is_recorded() {
    let world = World::new().await;
    let exec = r#"eval "$(cat | sed 's/.*"run":"\([^"]*\)".*/\1/')""#;
    let receiver = world
        .receiver_with(exec, |settings| {
            settings.timeout = Some(Duration::from_secs(600));
            settings.log_bytes_max = 2_000_000;
        })
        .await;
    let runs = ["exit 7", "kill -9 $$", "sleep 1000 & exit 0", "yes", "no-such-command-anywhere"];
    for (nth, run) in runs.iter().enumerate() {
        // Each in a repository of its own, so that they need not wait for each other.
        let body = body(&format!(r#","repository":{{"id":"{nth}"}},"run":"{run}""#));
        assert_eq!(Request::signed(Uuid::new_v4(), body.as_bytes()).send(receiver.address).status, 202);
    }
    let mut builds = Vec::new();
    for build_id in 1..=5 {
        builds.push(world.ended(build_id).await);
    }
    let outcomes: Vec<_> = builds.iter().map(|build| (build.exit_code, build.exit_signal, build.timed_out)).collect();
    assert_eq!(
        outcomes,
        [
            (Some(7), None, false),
            (None, Some(9), false),
            (Some(0), None, false),
            (None, Some(15), false),
            (Some(127), None, false),
        ]
    );
    assert!(builds[3].note.as_ref().unwrap().contains("log"));
}

#[tokio::test]
async fn build_that_exceeds_the_timeout_is_terminated() {
    let world = World::new().await;
    let receiver = world.receiver_with("sleep 1000", |settings| settings.timeout = Some(Duration::from_secs(1))).await;
    assert_eq!(Request::signed(Uuid::new_v4(), push().as_bytes()).send(receiver.address).status, 202);
    let build = world.ended(1).await;
    assert_eq!((build.exit_code, build.exit_signal, build.timed_out), (None, Some(15), true));
    assert!(build.note.unwrap().contains("1000 ms"));
}

#[tokio::test]
async fn large_log_is_stored_in_full() {
    let world = World::new().await;
    let receiver = world.receiver("head -c 30000000 /dev/zero; head -c 30000000 /dev/zero >&2").await;
    assert_eq!(Request::signed(Uuid::new_v4(), push().as_bytes()).send(receiver.address).status, 202);
    let build = world.ended(1).await;
    assert_eq!(build.exit_code, Some(0));
    assert_eq!(std::fs::metadata(build.log.unwrap()).unwrap().len(), 60_000_000);
}

#[tokio::test]
async fn builds_run_in_order_per_repository_and_concurrently_across_repositories() {
    let world = World::new().await;
    // Builds of "a" fail if they overlap. Builds of "b" finish only after all builds of "a" have started.
    let exec = "case $SUREHOOK_REPOSITORY in
        a) mkdir $HERE/place || exit 1; echo $SUREHOOK_SEQUENCE >>$HERE/order; sleep 0.02; rmdir $HERE/place;;
        b) while [ $(wc -l <$HERE/order) -lt 12 ]; do sleep 0.02; done;; esac";
    std::fs::write(world.path("order"), "").unwrap();
    let receiver = world.receiver_with(exec, |settings| settings.jobs = 4).await;
    for sequence in 0..12 {
        let name = if sequence == 5 { "b" } else { "a" };
        let numbers = if sequence == 5 { vec![5, 5] } else { vec![sequence] };
        for sequence in numbers {
            let body = body(&format!(r#","sequence":{sequence},"repository":{{"name":"{name}"}}"#));
            assert_eq!(Request::signed(Uuid::new_v4(), body.as_bytes()).send(receiver.address).status, 202);
        }
    }
    let last = body(r#","sequence":12,"repository":{"name":"a"}"#);
    assert_eq!(Request::signed(Uuid::new_v4(), last.as_bytes()).send(receiver.address).status, 202);
    for build_id in 1..=14 {
        assert_eq!(world.ended(build_id).await.exit_code, Some(0), "{build_id}");
    }
    assert_eq!(world.text("order"), "0\n1\n2\n3\n4\n6\n7\n8\n9\n10\n11\n12\n");
}
