//! The self-check leaves no trace, `doctor` shows it, and the lease follows it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually, try_eventually};

use super::support::{assert_cleared, assert_reported};
use crate::disk::volume::LoopVolume;
use crate::world::{NEVER, Running, World, script};

const SERVER_STEPS: &str = "storage listener push sync locks authorize keys capture claim commit clock webhook";
const WORKER_STEPS: &str = "locks keys capture claim commit clock webhook";

async fn stepped_world() -> World {
    let mut world = World::new().await;
    world.enable_loop_control();
    world.set_loop_interval("self_check", NEVER);
    world
}

/// Examines a step early. A stepped round can then return before it has ended.
async fn stalling_world() -> World {
    let mut world = stepped_world().await;
    world.set_timing("self_check_stall", Duration::from_secs(2));
    world
}

fn serve_in(world: &World, data: &Path) -> Running {
    world.start_with(&world.database_url, &["serve", "--listen=127.0.0.1:0", "--data", data.to_str().unwrap()])
}

/// The result and the text of each finding of this check.
fn doctor(world: &World, check: &str) -> Vec<String> {
    let output = world.command(&world.database_url, &["doctor", "--json"]).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let findings = report["findings"].as_array().unwrap().iter().filter(|finding| finding["check"] == check);
    findings.map(|finding| format!("{} {}", finding["result"], finding["found"]).replace('"', "")).collect()
}

async fn until_git_status(world: &World, server: &Running, status: u16) {
    let met = try_eventually(DEADLINE, async || (server.get("/readyz/git").await.0 == status).then_some(())).await;
    assert!(met.is_some(), "/readyz/git is not {status}:\n{}", world.log_tail());
}

#[tokio::test]
async fn every_kind_of_process_passes_and_leaves_no_trace() {
    let mut world = stepped_world().await;
    let everything = Receiver::accepting().await;
    world.endpoint("all", "*", &everything.url("/"), &[]);
    world.environment.push(("SUREHOOK_PROXY", everything.url("").into()));
    let hooks = world.git.path().to_owned();
    script(&hooks, "pre-receive", "#!/bin/sh\nexit 1\n");
    std::fs::write(hooks.join("system"), format!("[core]\nhooksPath = {}\n", hooks.display())).unwrap();
    let git = format!("#!/bin/sh\nGIT_CONFIG_SYSTEM='{}/system' exec git \"$@\"\n", hooks.display());
    world.environment.push(("SUREHOOK_GIT", script(&hooks, "git-with-hooks", &git)));
    let mut active = world.serve_alerting();
    let standby = world.serve_alerting();
    let other_storage = serve_in(&world, &world.data().join("other"));
    let worker = world.start_with(&world.database_url, &["worker"]);
    for _ in 0..3 {
        world.run_loop("self_check").await;
    }

    let findings = doctor(&world, "self-check");
    let processes =
        [(&active, SERVER_STEPS), (&standby, SERVER_STEPS), (&other_storage, SERVER_STEPS), (&worker, WORKER_STEPS)];
    for (process, expected) in processes {
        let finding = findings.iter().find(|finding| finding.contains(&format!("(process {}) passed", process.id())));
        let times =
            finding.unwrap_or_else(|| panic!("{findings:#?}\n{}", world.log_tail())).split_once("ago: ").unwrap().1;
        let steps = times.split(", ").filter(|time| time.ends_with(" ms")).map(|time| time.split(' ').next().unwrap());
        assert_eq!(Vec::from_iter(steps).join(" "), expected);
    }
    for table in
        ["repositories", "repository_refs", "pushes", "outbox_events", "outbox_lanes", "outbox_attempts", "alerts"]
    {
        assert_eq!(world.count(&format!("SELECT count(*) FROM {table}")).await, 0, "{table}");
    }
    assert_eq!(world.count("SELECT count(*) FROM endpoints").await, 1);
    assert_eq!(world.count("SELECT count(last_value) FROM pg_sequences").await, 0);
    assert_eq!(world.data().join("repositories/.self-check/.new").read_dir().unwrap().count(), 0);
    assert_eq!(everything.connections(), 0);
    assert!(!world.log().contains("self-check"), "{}", world.log());

    active.signal("TERM");
    active.ended().await;
    assert_eq!(doctor(&world, "self-check").len(), 3);
}

#[tokio::test]
async fn the_third_failure_in_a_row_opens_an_alert_that_names_the_step() {
    let world = stepped_world().await;
    let server = world.serve_alerting();
    let reject = "CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'not today'; END $$;
                  CREATE CONSTRAINT TRIGGER reject AFTER INSERT ON repository_refs INITIALLY DEFERRED
                      FOR EACH ROW EXECUTE FUNCTION reject()";
    world.sql.batch_execute(reject).await.unwrap();
    for _ in 0..2 {
        world.run_loop("self_check").await;
    }
    world.until("the failure", "SELECT count(failure) FROM self_checks").await;
    let finding = doctor(&world, "self-check").remove(0);
    assert!(finding.starts_with("warn") && finding.contains("not today"), "{finding}");
    assert_eq!(world.count("SELECT count(*) FROM alerts").await, 0);

    world.set_loop_interval("self_check", Duration::from_millis(500));
    let alert = assert_reported(&world, &server, "self_check_failing").await;
    assert!(alert.to_string().contains("fails at its claim step"), "{alert}");
    world.sql.batch_execute("DROP FUNCTION reject CASCADE").await.unwrap();
    assert_cleared(&world, &server, "self_check_failing").await;
}

#[tokio::test]
async fn a_key_file_that_loses_the_key_in_use_fails_the_check() {
    let mut world = stepped_world().await;
    let key_file = world.data().join("master.key");
    world.run(&["key", "generate", key_file.to_str().unwrap()]);
    world.environment.push(("SUREHOOK_MASTER_KEY_FILE", key_file.clone()));
    let _worker = world.worker();
    world.run_loop("self_check").await;
    assert_eq!(world.count("SELECT count(*) FROM self_checks WHERE failure IS NULL").await, 1);

    std::fs::remove_file(&key_file).unwrap();
    world.run_loop("self_check").await;
    world.until("the failure", "SELECT count(*) FROM self_checks WHERE failure LIKE '%cannot be read%'").await;

    world.run(&["key", "generate", key_file.to_str().unwrap()]);
    world.run_loop("self_check").await;
    world.until("the failure", "SELECT count(*) FROM self_checks WHERE failure LIKE '%no longer contains it%'").await;
}

#[tokio::test]
async fn a_locked_table_that_no_push_uses_opens_an_alert() {
    let world = stalling_world().await;
    let _worker = world.worker();
    let holder = world.database.client().await;
    holder.batch_execute("BEGIN; LOCK TABLE commit_statuses IN SHARE MODE").await.unwrap();
    world.set_loop_interval("self_check", Duration::from_millis(500));
    let open = "SELECT count(*) FROM alerts WHERE kind = 'self_check_failing' AND resolved_at IS NULL
                   AND details LIKE '%locks step%holds ShareLock on commit_statuses'";
    world.until("the alert", open).await;
    holder.batch_execute("ROLLBACK").await.unwrap();
    world.until("its resolution", "SELECT count(resolved_at) FROM alerts WHERE kind = 'self_check_failing'").await;
}

#[tokio::test]
async fn a_slow_step_is_not_reported_as_a_broken_disk_and_hides_no_lock() {
    let mut world = stalling_world().await;
    let slow = world.data().join("slow");
    std::fs::write(&slow, "").unwrap();
    let git =
        format!("#!/bin/sh\nwhile [ $1 = init ] && [ -e '{}' ]; do sleep 0.2; done\nexec git \"$@\"\n", slow.display());
    world.environment.push(("SUREHOOK_GIT", script(world.git.path(), "slow-git", &git)));
    let server = world.serve_alerting();
    for _ in 0..3 {
        world.run_loop("self_check").await;
    }
    assert_eq!(server.get("/readyz").await, (200, "ready\n".into()));

    let holder = world.database.client().await;
    holder.batch_execute("BEGIN; LOCK TABLE commit_statuses IN SHARE MODE").await.unwrap();
    std::fs::remove_file(slow).unwrap();
    world.set_loop_interval("self_check", Duration::from_millis(500));
    let alerts = "SELECT count(*) FROM alerts WHERE kind = 'self_check_failing'";
    world.until("the alert", &format!("{alerts} AND subject = 'database' AND details LIKE '%locks step%'")).await;
    assert_eq!(world.count(alerts).await, 1);
}

#[tokio::test]
#[ignore = "long: holds a lock for 15 s"]
async fn a_push_that_waits_for_a_locked_row_opens_an_alert() {
    let world = stalling_world().await;
    let server = world.serve_alerting();
    let work = world.checkout(&world.repository(&server, "app")).await;
    work.commit("file", "one").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    let holder = world.database.client().await;
    holder
        .batch_execute("BEGIN; SET application_name = 'operator'; SELECT FROM repositories FOR UPDATE")
        .await
        .unwrap();
    let release_after_alert = async {
        let waiting = "SELECT least(count(*), 1) FROM pg_locks JOIN pg_stat_activity USING (pid)
                        WHERE datname = current_database() AND waitstart < now() - interval '15 seconds'";
        world.until("a long wait", waiting).await;
        world.set_loop_interval("self_check", Duration::from_millis(500));
        let open = "SELECT count(*) FROM alerts WHERE details LIKE '%locks step%(operator) has locked rows%'";
        world.until("the alert", open).await;
        holder.batch_execute("ROLLBACK").await.unwrap();
    };
    tokio::join!(work.ok(["push", "--quiet", "origin", "HEAD:topic"]), release_after_alert);
}

#[tokio::test]
async fn doctor_names_the_holder_of_a_lock() {
    let mut world = World::new().await;
    let holder = world.database.client().await;
    let pid: i32 = holder.query_one("SELECT pg_backend_pid()", &[]).await.unwrap().get(0);
    holder.batch_execute("CREATE TABLE orders (); BEGIN; LOCK TABLE orders").await.unwrap();
    assert!(doctor(&world, "database")[0].starts_with("ok"), "an application's table blocks nothing");
    let partition = "SELECT min(inhrelid::regclass::text) FROM pg_inherits WHERE inhparent = 'outbox_events'::regclass";
    let partition: String = holder.query_one(partition, &[]).await.unwrap().get(0);
    holder.batch_execute(&format!("LOCK TABLE {partition} IN SHARE MODE")).await.unwrap();
    assert!(doctor(&world, "database")[0].starts_with("ok"), "retention takes this lock");
    // The second blocks the command while it connects.
    for table in ["remotes", "surehook_migrations"] {
        holder.batch_execute(&format!("LOCK TABLE {table}")).await.unwrap();
        if table == "surehook_migrations" {
            world.set_timing("doctor_deadline", Duration::from_secs(1));
        }
        let finding = doctor(&world, "database").pop().unwrap();
        assert!(finding.starts_with(&format!("fail database process {pid}")), "{finding}");
        assert!(finding.contains("holds AccessExclusiveLock on") && finding.contains(table), "{finding}");
    }
}

#[tokio::test]
async fn a_server_with_a_hung_disk_gives_its_lease_to_a_standby_until_the_disk_works() {
    let Some(volume) = LoopVolume::mount() else { return };
    let world = stalling_world().await;
    let first = serve_in(&world, volume.data());
    let copy = world.data().join("copy");
    std::fs::create_dir(&copy).unwrap();
    // Before the copy, because a starting server renames a file there.
    let frozen = volume.freeze();
    assert!(Command::new("cp").arg("-a").arg(volume.root()).arg(&copy).status().unwrap().success());
    world.set_loop_interval("self_check", Duration::from_millis(500));
    until_git_status(&world, &first, 503).await;
    world.run_loop("lease").await;
    assert_eq!(world.count("SELECT count(server_id) FROM storage_leases").await, 1, "a single server stays active");

    let mut second = serve_in(&world, &copy);
    until_git_status(&world, &second, 200).await;
    second.signal("TERM");
    second.ended().await;
    world.run_loop("lease").await;
    assert_eq!(world.count("SELECT count(server_id) FROM storage_leases").await, 0, "its disk still hangs");
    drop(frozen);
    until_git_status(&world, &first, 200).await;
}

#[tokio::test]
async fn the_lease_is_renewed_during_the_clean_up_after_a_takeover() {
    let world = stepped_world().await;
    let mut first = world.serve_alerting();
    let second = world.serve_alerting();
    let holder = world.database.client().await;
    holder.batch_execute("BEGIN; LOCK TABLE repositories").await.unwrap();
    first.signal("KILL");
    first.ended().await;
    world.sql.batch_execute("UPDATE storage_leases SET server_id = NULL WHERE epoch = 1").await.unwrap();
    let expiry = "SELECT (extract(epoch FROM expires_at) * 1000)::bigint FROM storage_leases WHERE epoch = 2";
    world.until("the takeover", "SELECT count(*) FROM storage_leases WHERE epoch = 2").await;
    let taken = world.count(expiry).await;
    eventually(DEADLINE, async || (world.count(expiry).await > taken).then_some(())).await;
    assert_eq!(second.get("/readyz/git").await.0, 503);
    holder.batch_execute("ROLLBACK").await.unwrap();
    until_git_status(&world, &second, 200).await;
}
