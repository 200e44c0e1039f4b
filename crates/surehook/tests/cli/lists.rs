//! Paging and searching lists, and the counts of a dry run.

use serde_json::{Value, json};

use super::world::*;

/// Two endpoints, and pushes to these branches that share one timestamp.
async fn with_pushes(branches: &[&str]) -> World {
    let world = world().await;
    for name in ["a", "b"] {
        world.text(&["endpoint", "add", name, "--aggregate", "app", "--url", "https://ci.example.com/"]);
    }
    let sql = "SELECT outbox_enqueue_many(array_agg('RepositoryPushed'::text), array_agg('app'::text), array_agg(convert_to(
                   json_build_object('ref', 'refs/heads/' || name, 'before', repeat((n - 1)::text, 40), 'after', repeat(n::text, 40))::text,
                   'UTF8') ORDER BY n))
                 FROM unnest($1::text[]) WITH ORDINALITY AS branch (name, n)";
    world.client.execute(sql, &[&branches]).await.unwrap();
    world
}

/// Dead-letters the first `count` deliveries of each lane.
async fn fail_first(world: &World, count: i64) {
    let sql = "SELECT delivery_id::text FROM outbox_deliveries WHERE seq <= $1 ORDER BY seq";
    for row in world.client.query(sql, &[&count]).await.unwrap() {
        world.dead_letter_head(row.get(0)).await;
    }
}

fn all_pages(world: &World, noun: &str) -> Vec<Value> {
    let (mut items, mut page) = (Vec::new(), world.json(&[noun, "list", "--limit", "2"]));
    loop {
        items.append(page.as_array_mut().unwrap());
        let Some(cursor) = items.last_mut().unwrap().as_object_mut().unwrap().remove("next_cursor") else {
            return items;
        };
        assert!(items.len() < 10, "{noun} pages do not end");
        page = world.json(&[noun, "list", "--limit", "2", "--cursor", &text_of(&cursor)]);
    }
}

#[tokio::test]
async fn pages_add_up_to_the_list_when_timestamps_are_equal() {
    let world = with_pushes(&["main", "fix/main", "main"]).await;
    fail_first(&world, 2).await;
    for _ in 0..3 {
        world.text(&["dlq", "replay", "--all", "--detach"]);
    }
    let same_time = "UPDATE outbox_dlq SET failed_at = now(); UPDATE outbox_jobs SET created_at = now()";
    world.client.batch_execute(same_time).await.unwrap();
    for (noun, count) in [("event", 3), ("delivery", 6), ("dlq", 4), ("job", 3)] {
        let items = all_pages(&world, noun);
        assert_eq!((items.len(), Value::from(items)), (count, world.json(&[noun, "list"])), "{noun}");
        assert!(world.fails(&[noun, "list", "--cursor", "x"]).0.contains("cursor"));
    }
    for noun in ["event", "delivery", "dlq"] {
        let text = world.text(&[noun, "list"]);
        assert!(text.lines().any(|line| line.contains(" fix/main ") && line.contains(" 2222222 ")), "{text}");
    }
    assert!(world.text(&["event", "list", "--limit", "1"]).contains("--cursor "));
    assert_eq!(world.json(&["event", "list", "--ref", "main"]).as_array().unwrap().len(), 2);
    // The next push has this commit as `before`, and must not use up the limit.
    assert_eq!(world.json(&["event", "list", "--commit", "2222222", "--limit", "1"])[0]["ref"], "refs/heads/fix/main");
}

#[tokio::test]
async fn a_dry_run_counts_what_the_replay_does() {
    let world = with_pushes(&["main", "topic", "topic", "other", "main"]).await;
    fail_first(&world, 4).await;
    world.text(&["endpoint", "remove", "b"]);
    // As after a replay that failed again: the job now reaches the newer push to `topic` first.
    world.client.batch_execute("UPDATE outbox_dlq SET seq = 9 WHERE seq = 2").await.unwrap();
    for (command, skipped) in [
        (&["dlq", "replay", "--all"][..], json!({ "outdated": 2, "endpoint_removed": 4 })),
        (&["dlq", "replay", "--all", "--force"], json!({ "endpoint_removed": 4 })),
    ] {
        let preview = world.json(&[command, &["--dry-run"]].concat());
        let job: Value = serde_json::from_slice(&world.run(&[command, &["--json"]].concat()).stdout).unwrap();
        assert_eq!((&preview["replayable"], &preview["skipped"]), (&json!(2), &skipped));
        assert_eq!((&job["replayed"], &job["skipped"]), (&json!(2), &skipped));
    }
}
