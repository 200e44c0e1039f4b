//! Search, pulling events and the overview.

use std::process::Command;

use serde_json::{Value, json};

use super::{command, seeded};
use crate::world::{DEADLINE, Running, World};

/// Returns a function that reads API paths with a new token.
fn client(world: &World, server: &Running, grant: &str) -> impl Fn(&str) -> Value + use<> {
    let token = command(world, &format!("token create {grant}"))["token"].as_str().unwrap().to_owned();
    let base = format!("http://{}/api/v1", server.address);
    move |path| {
        let mut curl = Command::new("curl");
        curl.args([
            "--silent",
            "--max-time",
            &DEADLINE.as_secs().to_string(),
            "--oauth2-bearer",
            &token,
            &format!("{base}/{path}"),
        ]);
        serde_json::from_slice(&curl.output().unwrap().stdout).unwrap()
    }
}

fn sequences(page: &Value) -> Vec<i64> {
    let items = page["items"].as_array().unwrap_or_else(|| panic!("{page}"));
    items.iter().map(|item| item["sequence"].as_i64().unwrap()).collect()
}

#[tokio::test]
async fn a_search_matches_fields_and_no_payload_breaks_its_indexes() {
    let world = World::new().await;
    let push =
        br#"{"ref":"refs/heads/fix/\"main","before":"aaaaaaa1","after":"bbbbbbb2","head_commit":{"id":"ccccccc3"},
                    "commits":[{"id":"ddddddd4","message":"fixes eeeeeee5 \u0000"}]}"#;
    let noise: String = (0..400).map(|_| uuid::Uuid::new_v4().to_string()).collect();
    let long = json!({ "ref": noise, "sequence": noise, "commits": 1 }).to_string();
    let enqueue = "SELECT outbox_enqueue($1, 'app', $2)";
    for payload in
        [&push[..], b"", b"\xff\0", b"[1]", b"7", br#"{"ref":"\ud800"}"#, long.as_bytes(), &vec![b'['; 200_000]]
    {
        world.sql.execute(enqueue, &[&"RepositoryPushed", &payload]).await.unwrap();
    }
    world.sql.execute(enqueue, &[&"Mirrored", &&br#"{"ref":"refs/heads/x","after":"fffffff6"}"#[..]]).await.unwrap();
    let found = |option: &str, term: &str| world.json(&["event", "list", option, term]).as_array().unwrap().len();
    let commits = ["aaaaaaa", "BBBBBBB", "ccccccc3", "ccccccc9", "ddddddd", "eeeeeee", "fffffff"];
    assert_eq!(commits.map(|commit| found("--commit", commit)), [0, 1, 1, 0, 1, 0, 1]);
    assert_eq!(["\"main", "fix/\"main", "refs/heads/fix/\"main"].map(|name| found("--ref", name)), [0, 1, 1]);
}

#[tokio::test]
async fn a_token_finds_and_pulls_only_its_repositories_events() {
    let world = seeded(1_200).await;
    let server = world.serve();
    let (admin, own) = (client(&world, &server, "--admin"), client(&world, &server, "--read dormant"));
    assert_eq!(sequences(&own("events?limit=2")), [60, 59]);
    assert_eq!(sequences(&own("deliveries?limit=3")), [60, 60, 59]);
    assert_eq!(sequences(&own("events?repository=dormant&from_sequence=9&to_sequence=11")), [11, 10, 9]);
    let first = own("search?q=main&limit=1");
    assert_eq!(
        (&first["items"][0]["subject"], &first["items"][0]["statuses"]["failed"]),
        (&json!("Change 60"), &json!(1))
    );
    assert_eq!(
        sequences(&own(&format!("search?q=main&limit=1&cursor={}", first["next_cursor"].as_str().unwrap()))),
        [59]
    );
    let other = &admin("deliveries?limit=1")["items"][0];
    for field in ["commit", "event_id", "delivery_id"] {
        let path = format!("search?q={}", &other[field].as_str().unwrap()[..8]);
        assert_eq!((&admin(&path)["items"][0]["event_id"], &own(&path)["items"]), (&other["event_id"], &json!([])));
    }

    let expire = "DELETE FROM outbox_events WHERE aggregate_name = 'dormant' AND surehook_push_field(payload, 'sequence') IN ('1', '2', '4', '60')";
    world.sql.batch_execute(expire).await.unwrap();
    let pull = |query: &str| own(&format!("repositories/dormant/events?{query}"));
    let summary = |page: Value| json!([sequences(&page), page["missing"], page["next_after"], page["has_more"]]);
    assert_eq!(
        summary(pull("limit=2")),
        json!([[3, 5], [{ "first": 1, "last": 2 }, { "first": 4, "last": 4 }], 5, true])
    );
    assert_eq!(summary(pull("after=58")), json!([[59], [{ "first": 60, "last": 60 }], 60, false]));
    assert_eq!(summary(pull("after=60")), json!([[], [], 60, false]));
    assert_eq!(pull("after=6")["items"][0]["payload"]["ref"], "refs/tags/v0.1");
    assert_eq!(pull("after=61")["status"], 409);
    assert_eq!(pull(&format!("epoch={}", uuid::Uuid::nil()))["status"], 409);
    assert_eq!(own("repositories/empty/events")["status"], 404);

    let overview = admin("overview");
    assert_eq!(overview["pending"], world.count("SELECT sum(last_seq - done_seq)::bigint FROM outbox_lanes").await);
    assert_eq!(overview["dead_letters"], world.count("SELECT count(*) FROM outbox_dlq").await);
    assert_eq!(overview["endpoints"][0]["health"], "failing");
}
