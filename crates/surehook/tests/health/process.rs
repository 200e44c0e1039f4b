//! Problems of the serving process: its disk, its files, its pushes and its loops.

use std::process::Command;
use std::time::Duration;

use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::{DEADLINE, eventually, prerequisite};

use super::support::{assert_cleared, assert_reported};
use super::watchdog::{add_alert_endpoint, changes, serve};
use crate::disk::full::SmallVolume;
use crate::world::{NEVER, Running, World, script};

const PUSH: [&str; 3] = ["push", "origin", "HEAD:main"];
const FAILED_PUSH: &str = "a push failed because of the server";

/// Waits for this status of `/readyz`, and returns the body, which must not name the data directory.
async fn readiness(world: &World, server: &Running, status: u16) -> String {
    let (_, body) =
        eventually(DEADLINE, async || Some(server.get("/readyz").await).filter(|got| got.0 == status)).await;
    assert!(!body.contains(world.data().to_str().unwrap()), "{body}");
    body
}

/// Runs `fill` between two rounds of the self-check. A round in flight would free its files afterwards.
async fn between_self_checks(world: &World, fill: impl FnOnce()) {
    world.set_loop_interval("self_check", NEVER);
    world.run_loop("self_check").await;
    fill();
    // The product's interval after a start or a failure.
    world.set_loop_interval("self_check", Duration::from_secs(10));
}

#[tokio::test]
async fn a_filling_disk_warns_then_pages_once() {
    let mut world = World::new().await;
    world.enable_loop_control();
    let root = world.data().join("repositories");
    let Some(volume) = SmallVolume::mount(&root) else { return };
    let ops = Receiver::accepting().await;
    add_alert_endpoint(&world, "ops", &ops.url("/"), &[]);
    let server = serve(&world, "");
    let work = world.checkout(&world.repository(&server, "app")).await;
    work.commit("file", "1").await;
    std::fs::write(root.join("ballast"), vec![0; 7500 << 10]).unwrap();
    assert_reported(&world, &server, "disk_low").await;
    readiness(&world, &server, 200).await;

    between_self_checks(&world, || volume.fill()).await;
    assert_reported(&world, &server, "disk_full").await;
    assert!(readiness(&world, &server, 503).await.contains("full"));
    assert!(!work.run(PUSH).await.status.success());
    world.until("the alert", "SELECT count(*) FROM alerts WHERE kind = 'pushes_failing'").await;
    assert!(world.log().contains(FAILED_PUSH), "{}", world.log_tail());
    std::fs::remove_file(root.join("ballast")).unwrap();
    readiness(&world, &server, 200).await;
    world
        .until("the end of all alerts", "SELECT (count(*) = 0)::int::bigint FROM alerts WHERE resolved_at IS NULL")
        .await;
    let mut sent = changes(&ops.wait_for(4).await);
    sent.sort();
    assert_eq!(sent, ["disk_full open", "disk_full resolved", "disk_low open", "disk_low resolved"]);

    assert!(Command::new("mount").args(["-o", "remount,nr_inodes=500"]).arg(&root).status().unwrap().success());
    let use_all_inodes = || assert!((0..500).any(|number| std::fs::write(root.join(number.to_string()), "").is_err()));
    between_self_checks(&world, use_all_inodes).await;
    let alert = assert_reported(&world, &server, "disk_full").await;
    assert!(alert.to_string().contains(" 0 of 500 inodes"), "{alert}");
}

#[tokio::test]
async fn only_failures_of_the_server_are_reported_until_a_push_succeeds() {
    let world = World::new().await;
    let server = serve(&world, "");
    let work = world.checkout(&world.repository(&server, "app")).await;
    work.commit("file", "1").await;
    work.ok(PUSH).await;
    assert!(!work.run(["push", "origin", "HEAD:refs/heads/main/conflict"]).await.status.success());
    work.commit("file", "2").await;
    let hooks = world.data().join("repositories/app.git/hooks");
    std::fs::create_dir_all(&hooks).unwrap();
    script(&hooks, "pre-receive", "#!/bin/sh\necho 'error: Permission denied' >&2\nexit 1\n");
    assert!(!work.run(PUSH).await.status.success());
    assert!(!world.log().contains(FAILED_PUSH), "{}", world.log_tail());

    for (hook, cause) in [("#!/bin/sh\nkill -9 $PPID\n", "git was killed"), ("#!/missing\n", "cannot run a hook")] {
        script(&hooks, "pre-receive", hook);
        assert!(!work.run(PUSH).await.status.success());
        assert!(world.log().contains(cause), "{}", world.log_tail());
    }
    assert_reported(&world, &server, "pushes_failing").await;
    std::fs::remove_file(hooks.join("pre-receive")).unwrap();
    work.ok(PUSH).await;
    assert_cleared(&world, &server, "pushes_failing").await;

    // No push can succeed in a deleted repository.
    script(&hooks, "pre-receive", "#!/missing\n");
    work.commit("file", "3").await;
    assert!(!work.run(PUSH).await.status.success());
    let open = "FROM alerts WHERE kind = 'pushes_failing' AND resolved_at IS NULL";
    world.until("the alert", &format!("SELECT count(*) {open}")).await;
    world.run(&["repo", "delete", "app", "--yes"]);
    world.until("no alert", &format!("SELECT (count(*) = 0)::int::bigint {open}")).await;
}

#[tokio::test]
async fn files_of_another_account_are_reported_with_the_command_that_repairs_them() {
    if !prerequisite::root() {
        return;
    }
    let world = World::new().await;
    std::os::unix::fs::chown(world.data(), Some(65534), Some(65534)).unwrap();
    let ops = Receiver::accepting().await;
    add_alert_endpoint(&world, "ops", &ops.url("/"), &[]);
    let server = serve(&world, "");
    let work = world.checkout(&world.repository(&server, "app")).await;
    work.commit("file", "1").await;
    work.ok(PUSH).await;
    std::os::unix::fs::chown(world.data().join("repositories/app.git/logs/refs/heads/main"), Some(0), None).unwrap();
    let alert = assert_reported(&world, &server, "files_inaccessible").await;
    assert_eq!(alert["name"], "app");
    assert_eq!(server.get("/readyz/git").await.0, 200);

    // Another repository accepts pushes, and its failure is sent.
    let other = world.repository(&server, "other");
    work.ok(["push", &other, "HEAD:refs/heads/main"]).await;
    let hooks = world.data().join("repositories/other.git/hooks");
    std::fs::create_dir_all(&hooks).unwrap();
    script(&hooks, "pre-receive", "#!/missing\n");
    assert!(!work.run(["push", &other, "HEAD:refs/heads/topic"]).await.status.success());
    assert_eq!(changes(&ops.wait_for(2).await), ["files_inaccessible open", "pushes_failing open"]);

    work.commit("file", "2").await;
    assert!(!work.run(PUSH).await.status.success());
    assert!(world.log().contains("no permission"), "{}", world.log_tail());

    let sql = "SELECT split_part(details, 'run: ', 2) FROM alerts WHERE kind = 'files_inaccessible'";
    let repair: String = world.sql.query_one(sql, &[]).await.unwrap().get(0);
    assert!(repair.starts_with("chown -R "), "{repair}");
    assert!(Command::new("sh").args(["-c", &repair]).status().unwrap().success());
    work.ok(PUSH).await;
    assert_cleared(&world, &server, "files_inaccessible").await;

    // Every push needs the storage's own directory.
    let root = world.data().join("repositories");
    std::os::unix::fs::chown(&root, Some(0), None).unwrap();
    assert!(readiness(&world, &server, 503).await.contains("files_inaccessible"));
    std::os::unix::fs::chown(&root, Some(65534), None).unwrap();
    readiness(&world, &server, 200).await;

    std::fs::rename(world.data().join("repositories"), world.data().join("unmounted")).unwrap();
    assert!(readiness(&world, &server, 503).await.contains("missing"));
}

async fn heartbeats(server: &Running, result: &str) -> u64 {
    let (page, series) = (server.get("/metrics").await.1, format!("surehook_heartbeats_total{{result=\"{result}\"}} "));
    page.lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_failing_alerting_loop_stops_the_heartbeat_and_is_reported_directly() {
    let mut world = World::new().await;
    let ops = Receiver::accepting().await;
    let monitor = Receiver::with_responses([MockResponse::status(500)], MockResponse::status(200)).await;
    add_alert_endpoint(&world, "ops", &ops.url("/"), &[]);
    world.environment.push(("SUREHOOK_HEARTBEAT_URL", monitor.url("/ping/hunter2").into()));
    assert!(!world.run(&["config", "show"]).contains("hunter2"));
    let server = serve(&world, "heartbeat_every_s = 1\nmute = ['job_failed']\n");
    assert_eq!(monitor.wait_for(2).await[1].path, "/ping/hunter2");
    assert_eq!(heartbeats(&server, "failed").await, 1);
    assert!(world.log().contains("cannot send the heartbeat") && !world.log().contains("hunter2"));

    // A health check writes only if it has an alert to open or resolve.
    let reject = "INSERT INTO alerts (kind, subject, details, source) VALUES ('job_failed', 'old', '', 'jobs');
                  CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'rejected'; END $$;
                  CREATE TRIGGER reject BEFORE INSERT OR UPDATE ON alerts EXECUTE FUNCTION reject()";
    world.sql.batch_execute(reject).await.unwrap();
    eventually(DEADLINE, async || (heartbeats(&server, "skipped").await > 0).then_some(())).await;
    let received = monitor.requests().len();
    let sent = ops.wait_for(1).await;
    assert_eq!(changes(&sent), ["loop_failing open"]);
    assert!(sent[0].text().contains("the alerting loop keeps failing"), "{}", sent[0].text());
    let is_logged = || world.log().contains("a health check keeps failing");
    eventually(DEADLINE, async || is_logged().then_some(())).await;
    let skipped = heartbeats(&server, "skipped").await;
    eventually(DEADLINE, async || (heartbeats(&server, "skipped").await > skipped + 4).then_some(())).await;
    assert_eq!(changes(&ops.requests()), ["loop_failing open"], "failing health checks are part of the same incident");
    assert_eq!(monitor.requests().len(), received);

    world.sql.batch_execute("DROP TRIGGER reject ON alerts").await.unwrap();
    monitor.wait_for(received + 1).await;
    let is_resolved = || changes(&ops.requests()).last().is_some_and(|change| change == "loop_failing resolved");
    eventually(DEADLINE, async || is_resolved().then_some(())).await;
}

#[tokio::test]
#[ignore = "long: waits until the loop is overdue"]
async fn a_hanging_jobs_loop_is_reported() {
    let world = World::new().await;
    let ci = Receiver::accepting().await;
    world.endpoint("ci", "*", &ci.url("/"), &[]);
    let hang = "SELECT outbox_enqueue('Happened', 'key', '{}');
                UPDATE outbox_lanes SET held_since = now();
                CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock(7); RETURN NEW; END $$;
                CREATE TRIGGER hang BEFORE UPDATE ON outbox_lanes FOR EACH ROW WHEN (NEW.held_since IS NULL) EXECUTE FUNCTION hang();
                SELECT pg_advisory_lock(7)";
    world.sql.batch_execute(hang).await.unwrap();
    let server = serve(&world, "[worker]\ncount = 0\nstall_timeout_s = 1\n");
    let reported =
        "SELECT count(*) FROM alerts WHERE kind = 'loop_failing' AND details LIKE '%the jobs loop is stalled%'";
    world.until("the alert", reported).await;
    assert_reported(&world, &server, "loop_failing").await;
    world.sql.batch_execute("SELECT pg_advisory_unlock(7)").await.unwrap();
    assert_cleared(&world, &server, "loop_failing").await;
}

#[cfg(feature = "crash-points")]
#[tokio::test]
async fn a_stalled_loop_fails_readiness() {
    let mut world = World::new().await;
    let points = world.enable_crash_points();
    let ci = Receiver::accepting().await;
    world.endpoint("ci", "*", &ci.url("/"), &[]);
    let server = serve(&world, "worker_stuck_s = 2\n");
    std::fs::write(points.join("claim.chosen"), "").unwrap();
    world.sql.batch_execute("SELECT outbox_enqueue('Happened', 'key', convert_to('{}', 'UTF8'))").await.unwrap();
    eventually(DEADLINE, async || points.join("claim.chosen.reached").exists().then_some(())).await;
    let is_named = async || server.get("/readyz").await.1.contains("the claims loop is stalled").then_some(());
    eventually(DEADLINE, is_named).await;
    readiness(&world, &server, 503).await;
    std::fs::remove_file(points.join("claim.chosen.reached")).unwrap();
    readiness(&world, &server, 200).await;
}
