//! The flags that change requests and retries. No server runs.

use serde_json::json;

use super::{add, enqueue, failure};
use crate::world::World;

/// No worker runs, so nothing connects to this address.
const URL: &str = "http://127.0.0.1:9/";

#[tokio::test]
async fn flags_set_the_options_of_requests_and_retries() {
    let world = World::new().await;
    let flags = [
        "--accept-status=3xx,410",
        "--signature-prefix=sha256=",
        "--header=X-GitHub-Event: push",
        "--timeout=2m",
        "--retry-max-delay=50ms",
        "--max-transient-failures=1",
        "--count-all-failures",
        "--conflict=success",
        "--rate-max=1",
        "--json",
        "--reveal",
    ];
    let added: serde_json::Value = serde_json::from_str(&add(&world, "ci", URL, &flags)).unwrap();
    for (field, expected) in [
        ("accept_statuses", json!(Vec::from_iter((300..=399).chain([410])))),
        ("signature_prefix", json!("sha256=")),
        ("headers", json!({ "X-GitHub-Event": "push" })),
        ("timeout_ms", json!(120_000)),
        ("has_default_timeout", json!(false)),
        ("retry_max_delay_ms", json!(50)),
        ("max_unanswered", json!(1)),
        ("count_every_silence", json!(true)),
        ("conflict", json!("success")),
        ("rate_max_per_s", json!(1)),
    ] {
        assert_eq!(added[field], expected, "{field}");
    }

    for invalid in ["100", "600", "399-300", "moved"] {
        assert!(failure(&world, &["endpoint", "set", "ci", "--accept-status", invalid]).contains("200 to 599"));
    }
    let changed = world.json(&["endpoint", "set", "ci", "--accept-status", "none", "--timeout", "1h"]);
    assert_eq!(changed["accept_statuses"], json!([]));
    assert_eq!(changed["timeout_ms"], 3_600_000);
}

#[tokio::test]
async fn an_endpoint_retry_prints_its_result() {
    let world = World::new().await;
    add(&world, "ci", URL, &[]);
    assert!(world.run(&["endpoint", "retry", "ci"]).contains("no pending deliveries"));
    enqueue(&world, "ci", "{}").await;
    world.sql.execute("UPDATE outbox_lanes SET ready_at = now() + interval '1 hour'", &[]).await.unwrap();
    assert_eq!(world.json(&["endpoint", "retry", "ci"])["retried"], 1);
}

#[tokio::test]
async fn only_none_ends_the_check_of_builds() {
    let world = World::new().await;
    world.run(&["endpoint", "add", "ci", "--repo=*", "--url", URL, "--allow-private", "--expect-status=ci/*"]);
    assert!(failure(&world, &["endpoint", "set", "ci", "--expect-status="]).contains("it is empty"));
    assert_eq!(world.json(&["endpoint", "show", "ci"])["expect_status"], "ci/*");
    assert_eq!(world.json(&["endpoint", "set", "ci", "--expect-status=none"])["expect_status"], json!(null));
}

#[tokio::test]
async fn required_statuses_are_repeated_flags_and_a_list_in_a_manifest() {
    let world = World::new().await;
    let required = ["--require-status=test (a, b)", "--require-status=deploy/staging"];
    let hook =
        ["endpoint", "add", "prod", "--repo=*", "--branch=main", "--url", URL, "--allow-private", "--send=if-passed"];
    world.run(&[&hook[..], &required].concat());
    assert_eq!(world.json(&["endpoint", "show", "prod"])["require_status"], json!(["test (a, b)", "deploy/staging"]));

    let manifest: toml::Table = world.run(&["export"]).parse().unwrap();
    assert_eq!(manifest["endpoints"]["prod"]["require_status"], vec!["test (a, b)", "deploy/staging"].into());

    assert!(failure(&world, &["endpoint", "set", "prod", "--require-status="]).contains("--require-status"));
    assert_eq!(world.json(&["endpoint", "set", "prod", "--require-status=none"])["require_status"], json!([]));
}
