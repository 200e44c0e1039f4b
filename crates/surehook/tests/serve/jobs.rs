//! Replays of dead letters in bulk, as jobs that a worker runs.

use surehook_testkit::eventually;
use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::world::{DEADLINE, World};

#[tokio::test]
async fn a_worker_runs_a_replay_and_counts_its_items() {
    let world = World::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(500)], MockResponse::status(200)).await;
    world.endpoint("ci", "*", &receiver.url("/"), &["--max-attempts", "1"]);
    world.sql.batch_execute("SELECT outbox_enqueue('Happened', 'key', '{}')").await.unwrap();
    let worker = world.worker();
    world.until("the dead letter", "SELECT count(*) FROM outbox_dlq").await;
    let counted = world.json(&["dlq", "replay", "--all", "--dry-run"]);
    assert_eq!((&counted["letters"], &counted["counts"][0]["endpoint_name"]), (&1.into(), &"ci".into()));

    let job = world.json(&["dlq", "replay", "--all", "--rate", "10", "--detach"]);
    world.until("the replay", "SELECT count(*) FROM outbox_dlq WHERE state = 'delivered'").await;
    let shown = world.run(&["job", "show", job["job_id"].as_str().unwrap()]);
    assert!(shown.contains("replay") && shown.contains("10 per second"), "{shown}");
    for sample in [r#"surehook_job_items_total{ended="done",kind="replay"} 1"#, "surehook_jobs_running 0"] {
        let is_shown = async || worker.get("/metrics").await.1.lines().any(|line| line == sample).then_some(());
        eventually(DEADLINE, is_shown).await;
    }
}

#[tokio::test]
async fn detached_job_can_be_cancelled_and_resumed() {
    let world = World::new().await;
    let add = ["endpoint", "add", "ci", "--repo", "*", "--url", "https://ci.example.com/"];
    world.run(&add);
    let made = world.json(&["dlq", "replay", "--all", "--detach"]);
    let id = made["job_id"].as_str().unwrap();
    assert_eq!((&made["state"], &made["items_total"]), (&"running".into(), &0.into()));
    assert!(world.run(&["dlq", "replay", "--all", "--detach"]).contains("No worker is running"));
    assert_eq!(world.json(&["job", "cancel", id])["state"], "cancelled");
    let refused = world.command(&world.database_url, &["job", "cancel", id]).output().unwrap();
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8(refused.stderr).unwrap().contains("cancelled"));
    assert_eq!(world.json(&["job", "resume", id])["state"], "running");
    let _server = world.serve();
    world
        .until("the end of the jobs", "SELECT (count(*) = 2)::integer::bigint FROM outbox_jobs WHERE state = 'done'")
        .await;
    assert_eq!(world.json(&["job", "list", "--state", "running"]), serde_json::json!([]));
}
