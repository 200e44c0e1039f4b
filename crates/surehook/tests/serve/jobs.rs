//! Dead letters in bulk, with the program as processes that are killed.

use std::collections::BTreeMap;

use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::try_eventually;

use crate::world::{DEADLINE, SECRET, World};

const LETTERS: i64 = 120;

#[tokio::test]
async fn replay_job_replays_each_dead_letter_once_across_kills() {
    let world = World::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(500)).await;
    let url = receiver.url("/");
    let add = ["endpoint", "add", "ci", "--repo", "*", "--url", &url, "--secret", SECRET, "--allow-private"];
    world.run(&[&add[..], &["--max-attempts", "1"]].concat());
    for n in 0..LETTERS {
        let payload = format!(r#"{{"ref":"refs/heads/{n}"}}"#);
        let sql = "SELECT outbox_enqueue('RepositoryPushed', $1, $2)";
        world.sql.query_one(sql, &[&format!("repo-{}", n % 4), &payload.as_bytes()]).await.unwrap();
    }
    let mut first = world.worker();
    world.until("the dead", &format!("SELECT (count(*) = {LETTERS})::integer::bigint FROM outbox_dlq")).await;
    first.signal("KILL");
    first.ended().await;
    receiver.respond_to_all(MockResponse::status(200));
    let counted = world.json(&["dlq", "replay", "--all", "--dry-run"]);
    assert_eq!((&counted["letters"], &counted["counts"][0]["endpoint_name"]), (&LETTERS.into(), &"ci".into()));

    // Without a worker, the command runs the job itself until it is killed.
    let mut command =
        world.command(&world.database_url, &["dlq", "replay", "--all", "--rate", "10", "--json"]).spawn().unwrap();
    world.until_job_items(15).await;
    command.kill().unwrap();
    command.wait().unwrap();
    // A worker continues the job until it is killed too, and then two workers finish it.
    let mut second = world.worker();
    world.until_job_items(60).await;
    second.signal("KILL");
    second.ended().await;
    let nodes = [world.worker(), world.worker()];
    world.until("the end of the job", "SELECT (state = 'done')::integer::bigint FROM outbox_jobs").await;
    world.drained().await;

    let job = &world.json(&["job", "list"])[0];
    assert_eq!(
        (&job["items_done"], &job["state"], &job["skipped"]),
        (&LETTERS.into(), &"done".into(), &serde_json::json!({}))
    );
    let shown = world.run(&["job", "show", job["job_id"].as_str().unwrap()]);
    assert!(shown.contains("replay") && shown.contains("10 per second"), "{shown}");
    let once = "SELECT count(*) FROM outbox_dlq WHERE state = 'delivered' AND replays = 1";
    assert_eq!(world.count(once).await, LETTERS);
    assert_eq!(world.count("SELECT count(*) FROM outbox_deliveries WHERE replay").await, LETTERS);
    let mut arrived: BTreeMap<String, usize> = BTreeMap::new();
    for request in receiver.requests() {
        *arrived.entry(request.header("x-webhook-id").unwrap().to_owned()).or_default() += 1;
    }
    assert_eq!(i64::try_from(arrived.len()), Ok(LETTERS));
    assert!(arrived.values().all(|times| *times >= 2), "each arrived again");

    let (_, metrics) = nodes[0].get("/metrics").await;
    assert!(metrics.contains("surehook_jobs_running 0"), "{metrics}");
    let counted = try_eventually(DEADLINE, async || {
        let mut items = 0;
        for node in &nodes {
            let (_, text) = node.get("/metrics").await;
            let line =
                text.lines().find(|line| line.contains(r#"surehook_job_items_total{ended="done",kind="replay"}"#))?;
            items += line.rsplit_once(' ')?.1.parse::<i64>().ok()?;
        }
        (items > 0 && items <= LETTERS - 60).then_some(())
    })
    .await;
    assert!(counted.is_some(), "the two nodes count the items that they did");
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
