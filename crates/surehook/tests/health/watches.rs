//! The server tests its watched directories, and notices ref updates that it does not capture.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually, prerequisite};

use super::support::{assert_cleared, assert_reported};
use super::watchdog::{add_alert_endpoint, changes, serve};
use crate::disk::volume::LoopVolume;
use crate::world::{World, payloads, program};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

async fn until_webhook(receiver: &Receiver, commit: &str) {
    let has_arrived = || receiver.requests().iter().any(|request| request.text().contains(commit));
    eventually(DEADLINE, async || has_arrived().then_some(())).await;
}

#[tokio::test]
#[ignore = "long: waits until two disks count as stalled"]
async fn a_frozen_disk_pages_for_its_repositories_and_delays_no_others() {
    let Some(volume) = LoopVolume::mount() else { return };
    let mut world = World::new().await;
    world.enable_loop_control();
    world.set_timing("disk_stall", Duration::from_secs(6));
    let (ci, ops) = (Receiver::accepting().await, Receiver::accepting().await);
    world.endpoint("ci", "*", &ci.url("/"), &[]);
    add_alert_endpoint(&world, "ops", &ops.url("/"), &[]);
    let (forge, other) = (volume.root().join("forge"), world.git.path().join("other"));
    // As many as there are concurrent captures.
    let mut frozen_paths = Vec::from_iter((1..=4).map(|number| forge.join(format!("app{number}.git"))));
    frozen_paths.push(volume.root().join("alone.git"));
    let healthy = other.join("web.git");
    for path in frozen_paths.iter().chain([&healthy]) {
        world.git.ok(["init", "--bare", text(path)]).await;
    }
    world.run(&["repo", "watch", text(&forge)]);
    world.run(&["repo", "watch", text(&other)]);
    world.run(&["repo", "import", text(&frozen_paths[4]), "--name", "alone"]);
    let work = world.git.init("work").await;
    let waiting = work.commit("file", "1").await;
    for path in &frozen_paths {
        work.ok(["push", text(path), "HEAD:refs/heads/main"]).await;
    }

    // It is declared first, so that the volume thaws before the server is killed.
    let server;
    let frozen = volume.freeze();
    server = serve(&world, "");
    let pages = payloads(&ops.wait_for(2).await);
    let page = |kind: &str| pages.iter().find(|page| page["kind"] == kind).unwrap_or_else(|| panic!("{pages:#?}"));
    let watch_page = page("files_inaccessible");
    assert!(watch_page["details"].as_str().unwrap().contains(text(&forge)), "{watch_page}");
    assert_eq!(watch_page["members"], serde_json::json!(["app1", "app2", "app3", "app4"]));
    assert_eq!(page("capture_failing")["name"], "alone");
    assert!(pages.iter().all(|page| page["cause"] == "stalled"), "{pages:#?}");

    let commit = work.commit("file", "2").await;
    work.ok(["push", text(&healthy), "HEAD:refs/heads/main"]).await;
    until_webhook(&ci, &commit).await;
    world.git.ok(["init", "--bare", text(&other.join("new.git"))]).await;
    world.until("the discovery", "SELECT count(*) FROM repositories WHERE name = 'new'").await;
    world.run_loop("scan").await;
    assert_eq!(server.get("/readyz/git").await.0, 200);

    drop(frozen);
    let delivered = payloads(&ci.wait_for(6).await);
    assert_eq!(delivered.iter().filter(|body| body["after"] == waiting).count(), 5);
    let mut sent = changes(&ops.wait_for(4).await);
    sent.sort();
    assert_eq!(
        sent,
        ["capture_failing open", "capture_failing resolved", "files_inaccessible open", "files_inaccessible resolved"]
    );
}

#[tokio::test]
async fn a_capture_that_stalls_for_any_reason_is_reported_until_it_ends() {
    let mut world = World::new().await;
    world.set_timing("capture_stall", Duration::from_secs(1));
    let server = serve(&world, "");
    let work = world.checkout(&world.repository(&server, "app")).await;
    work.commit("file", "1").await;
    let hang = "CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                    WHILE (SELECT name = 'app' FROM repositories WHERE repository_id = NEW.repository_id)
                          AND NOT pg_try_advisory_xact_lock(7) LOOP
                        PERFORM pg_sleep(0.1);
                    END LOOP;
                    RETURN NEW;
                END $$;
                CREATE TRIGGER hang BEFORE INSERT ON repository_refs FOR EACH ROW EXECUTE FUNCTION hang();
                SELECT pg_advisory_lock(7)";
    world.sql.batch_execute(hang).await.unwrap();
    let release_after_alert = async {
        let open = "SELECT count(*) FROM alerts WHERE kind = 'capture_failing' AND name = 'app' AND cause = 'stalled'";
        world.until("the alert", open).await;
        world.sql.batch_execute("SELECT pg_advisory_unlock(7)").await.unwrap();
    };
    tokio::join!(work.ok(["push", "origin", "HEAD:main"]), release_after_alert);
    world.until("its resolution", "SELECT count(resolved_at) FROM alerts WHERE kind = 'capture_failing'").await;
}

#[tokio::test]
async fn a_directory_that_is_read_only_for_the_server_names_the_setting() {
    if !Command::new("unshare").args(["--mount", "true"]).status().is_ok_and(|status| status.success()) {
        return prerequisite::skip("unshare --mount");
    }
    let mut world = World::new().await;
    world.enable_loop_control();
    world.set_loop_interval("health", Duration::from_millis(300));
    world.set_timing("watch_test_wait", DEADLINE);
    let root = world.git.path().canonicalize().unwrap().join("git");
    world.git.ok(["init", "--bare", text(&root.join("app.git"))]).await;
    // This is what systemd's ProtectSystem does.
    let script = r#"mount --bind -o ro "$1" "$1" && exec "$0" serve --listen 127.0.0.1:0"#;
    let mut sandboxed = Command::new("unshare");
    sandboxed.args(["--mount", "sh", "-c", script, program(), text(&root)]).stderr(Stdio::null());
    let plain = world.command(&world.database_url, &[]);
    let mut server =
        world.start_command(sandboxed.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?)))));

    let setting = format!("ReadWritePaths={}", root.display());
    let names_setting = |value: &Value| value.to_string().contains(&setting);
    let output = world.command(&world.database_url, &["repo", "watch", text(&root)]).output().unwrap();
    assert!(output.status.success() && String::from_utf8_lossy(&output.stderr).contains(&setting), "{output:?}");
    assert!(names_setting(&world.json(&["repo", "watches"])));
    let alert = assert_reported(&world, &server, "watch_skipped").await;
    assert!(names_setting(&alert["details"]), "{alert}");
    assert_eq!(server.get("/readyz/git").await.0, 200);

    server.signal("TERM");
    server.ended().await;
    let server = serve(&world, "");
    assert_cleared(&world, &server, "watch_skipped").await;
    assert_eq!(world.json(&["repo", "watch", text(&root)])["write_error"], Value::Null);
}
