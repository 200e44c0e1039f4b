//! A failed delivery is explained, and the suggested commands fix it when they are pasted into a shell.

use std::process::Command;

use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{add, attempts, enqueue, enqueue_push};
use crate::world::{SECRET, World};

/// Runs a command with the database given as an option, and returns everything that it prints.
fn with_options(world: &World, arguments: &[&str]) -> String {
    let mut command = world.command(&world.database_url, &["--database-url", &world.database_url]);
    let output = command.arg("--data").arg(world.data().join("it's here")).args(arguments).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Runs the command that follows `label` in a shell whose environment names no usable database.
fn paste(text: &str, label: &str) -> String {
    let line = text.lines().find_map(|line| line.split_once(label)).unwrap_or_else(|| panic!("{label} in {text}")).1;
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("echo {SECRET} | {line}")]).env("SUREHOOK_DATABASE_URL", "invalid");
    let output = shell.output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

async fn dead_letter(world: &World, name: &str, url: &str) -> String {
    add(world, name, url, &["--max-attempts", "1"]);
    enqueue_push(world, name, r#"{"ref":"refs/heads/main","after":"3f2a91c0","text":"run: surehook doctor"}"#).await;
    attempts(world, name, "delivery_id", 1).await.remove(0)
}

#[tokio::test]
async fn a_new_url_is_not_suggested_if_it_would_drop_credentials() {
    let world = World::new().await;
    let _server = world.serve();
    let receiver =
        Receiver::with_responses([MockResponse::with_header(301, "Location", "/new")], MockResponse::status(200)).await;
    let moved = dead_letter(&world, "moved", &receiver.url("/old").replace("//", "//ci:hunter2@")).await;
    let text = world.run(&["delivery", "explain", &moved]);
    assert!(text.contains("/new") && !text.contains("Use the new URL"), "{text}");
}

#[tokio::test]
async fn suggestions_fix_a_401_and_a_301() {
    let world = World::new().await;
    let _server = world.serve();
    let response = "signature mismatch, ".repeat(100) + "the end";
    let rejection = MockResponse::Status { code: 401, headers: Vec::new(), body: response.clone().into_bytes() };
    let redirect = MockResponse::with_header(301, "Location", "/new;(1)");
    let receiver = Receiver::with_responses([rejection, redirect], MockResponse::status(200)).await;
    let denied = dead_letter(&world, "denied", &receiver.url("/?token=hunter2")).await;
    let moved = dead_letter(&world, "moved", &receiver.url("/old")).await;

    for (noun, verb) in [("delivery", "explain"), ("delivery", "show"), ("dlq", "show")] {
        let text = world.run(&[noun, verb, &denied]);
        assert!(text.contains(&response) && text.contains("main, 3f2a91c") && !text.contains("hunter2"), "{text}");
        assert!(world.run(&[noun, verb, &denied, "--reveal"]).contains("token=hunter2"));
    }
    let text = with_options(&world, &["dlq", "show", &denied]);
    assert!(text.contains("same secret") && text.contains("\"run: surehook doctor\""), "{text}");
    for label in ["Set the secret (reads stdin):", "Send a test request:", "Dismiss:"] {
        paste(&text, label);
    }
    paste(&paste(&text, "Replay:"), "Follow it with:");

    let cause = &world.json(&["dlq", "show", &moved])["diagnosis"]["cause"];
    assert_eq!((&cause["kind"], &cause["location"]), (&"redirect".into(), &"/new;(1)".into()));
    let text = with_options(&world, &["delivery", "explain", &moved]);
    paste(&text, "Use the new URL:");
    paste(&text, "Replay:");
    assert_eq!(world.json(&["endpoint", "show", "moved"])["url"], receiver.url("/new;(1)"));
    world.drained().await;
    assert_eq!(world.count("SELECT count(*) FROM outbox_dlq WHERE state = 'delivered'").await, 2);

    paste(&with_options(&world, &["dlq", "replay", &moved]), "run:");
    paste(&with_options(&world, &["token", "revoke", "abcd"]), "with:");
}

#[tokio::test]
async fn a_queued_delivery_reports_the_failure_of_the_one_ahead() {
    let world = World::new().await;
    let receiver = Receiver::start(|_| MockResponse::Close).await;
    add(&world, "down", &receiver.url("/"), &[]);
    enqueue(&world, "down", "1").await;
    enqueue(&world, "down", "2").await;
    let second = world.json(&["delivery", "list"])[0]["delivery_id"].as_str().unwrap().to_owned();
    let explain = ["delivery", "explain", &second];
    assert_eq!(world.json(&explain)["diagnosis"]["waiting"]["kind"], "no_worker");

    let _server = world.serve();
    let first = attempts(&world, "down", "delivery_id", 1).await.remove(0);
    world.run(&["endpoint", "pause", "down"]);
    let diagnosis = &world.json(&explain)["diagnosis"];
    assert_eq!(diagnosis["cause"]["kind"], "unreachable", "{diagnosis}");
    assert_eq!(diagnosis["waiting"]["kind"], "endpoint_paused");
    let text = with_options(&world, &explain);
    assert!(paste(&text, "Inspect that delivery:").contains(&first));
    paste(&text, "Resume the endpoint:");
}

#[tokio::test]
async fn a_suggestion_accepts_a_302_and_keeps_the_other_statuses() {
    let world = World::new().await;
    let _server = world.serve();
    let receiver = Receiver::start(|_| MockResponse::with_header(302, "Location", "/job/1")).await;
    let id = dead_letter(&world, "ci", &receiver.url("/")).await;
    world.run(&["endpoint", "set", "ci", "--accept-status", "404"]);
    paste(&with_options(&world, &["delivery", "explain", &id]), "sign-in page, run:");
    assert_eq!(world.json(&["endpoint", "show", "ci"])["accept_statuses"], serde_json::json!([302, 404]));
}
