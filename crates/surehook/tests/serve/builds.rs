//! Build deadlines through the command line, and across kills of the server.

use std::process::Command;

use serde_json::json;
use surehook_testkit::git::Checkout;
use surehook_testkit::receiver::Receiver;

use crate::health::support::{assert_cleared, assert_reported};
use crate::world::{NEVER, Running, World};

/// A world whose deadline check runs only on request, and whose endpoint `ci` expects `ci/*` within an hour.
async fn start(receiver: &Receiver) -> (World, Running) {
    let mut world = World::new().await;
    world.enable_loop_control();
    world.set_loop_interval("builds", NEVER);
    let server = world.serve_alerting();
    world.endpoint("ci", "*", &receiver.url("/"), &["--expect-status", "ci/*", "--expect-within", "1h"]);
    (world, server)
}

async fn push(checkout: &Checkout<'_>, branch: &str, text: &str) -> String {
    let sha = checkout.commit("file", text).await;
    checkout.ok(["push", "origin", &format!("HEAD:refs/heads/{branch}")]).await;
    sha
}

/// Runs the check as if this many hours had passed since the deliveries, and returns the states, oldest first.
async fn states_after(world: &World, hours: u32) -> String {
    world.drained().await;
    for hours in [0, hours] {
        // The pause between two runs must not count as an outage.
        let wait = format!(
            "UPDATE expected_builds SET counted_from = counted_from - interval '{hours} hours';
             UPDATE build_checks SET alive_at = now() + interval '1 hour'"
        );
        world.sql.batch_execute(&wait).await.unwrap();
        world.run_loop("builds").await;
    }
    let builds = world.json(&["build", "list"]);
    Vec::from_iter(builds.as_array().unwrap().iter().rev().map(|build| build["state"].as_str().unwrap())).join(" ")
}

fn status_token(world: &World) -> String {
    world.json(&["token", "create", "--status", "app"])["token"].as_str().unwrap().to_owned()
}

fn report_success(server: &Running, token: &str, sha: &str, context: &str) {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--output", "/dev/null", "--write-out", "%{http_code}", "--oauth2-bearer", token]);
    curl.args(["--data-raw", &json!({ "state": "success", "context": context }).to_string()]);
    let output = curl.arg(format!("http://{}/api/v3/repos/surehook/app/statuses/{sha}", server.address)).output();
    assert_eq!(output.unwrap().stdout, b"201");
}

#[tokio::test]
async fn commands_show_and_dismiss_builds_and_a_status_token_cannot_clone() {
    let receiver = Receiver::accepting().await;
    let (world, server) = start(&receiver).await;
    let checkout = world.checkout(&world.repository(&server, "app")).await;
    let token = status_token(&world);
    assert_eq!(world.head(&server, "/app.git/info/refs?service=git-upload-pack", Some(&token)).0, 403);

    let kept = push(&checkout, "main", "1").await;
    let discarded = push(&checkout, "main", "2").await;
    checkout.ok(["push", "origin", &format!("+{kept}:refs/heads/main")]).await;
    report_success(&server, &token, &kept, "ci/test");
    push(&checkout, "ignored", "3").await;
    assert_eq!(states_after(&world, 2).await, "finished finished finished missing");
    let status = ["status", &discarded, "--repo", "app", "--ref", "main", "--wait", "--timeout", "1ms"];
    let output = world.command(&world.database_url, &status).output().unwrap();
    let shown = Vec::from_iter(String::from_utf8_lossy(&output.stdout).split_whitespace()).join(" ");
    assert_eq!(output.status.code(), Some(1));
    assert!(shown.contains(&format!("ci superseded no result; the CI built {kept:.7}")), "{shown}");
    assert_eq!(world.json(&["build", "list", "--state", "missing", "--endpoint", "ci"]).as_array().unwrap().len(), 1);
    let missing = world.run(&["build", "list", "--state", "missing"]);
    for format in ["--format=%s", "--format=%an"] {
        assert!(missing.contains(&format!(" {} ", checkout.ok(["log", "-1", format]).await)), "{missing}");
    }
    assert!(missing.contains("the CI accepted the webhook, but reported no build"), "{missing}");
    let output = world.command(&world.database_url, &["endpoint", "show", "ci"]).output().unwrap();
    let shown = Vec::from_iter(String::from_utf8_lossy(&output.stdout).split_whitespace()).join(" ");
    assert!(shown.contains("SEEN LATE NEVER BUILT RESCUED app 3 0 1 0"), "{shown}");
    assert_eq!(world.json(&["build", "dismiss", "--endpoint", "ci"]), json!({ "dismissed": 1, "remaining": 0 }));

    let set = ["endpoint", "set", "ci"];
    assert_eq!(world.json(&[&set[..], &["--expect-result-within", "90m"]].concat())["expect_result_within_s"], 5400);
    for options in [&["--expect-within", "500ms"][..], &["--expect-status", "none", "--expect-within", "1m"]] {
        let output = world.command(&world.database_url, &[&set[..], options].concat()).output().unwrap();
        assert!(!output.status.success(), "{options:?}");
    }
    assert!(world.json(&[&set[..], &["--expect-status", "none"]].concat())["expect_status"].is_null());
}

#[tokio::test]
async fn the_list_omits_what_says_nothing_while_endpoints_only_alert() {
    let receiver = Receiver::accepting().await;
    let (world, server) = start(&receiver).await;
    let checkout = world.checkout(&world.repository(&server, "app")).await;
    let headings = || {
        let table = world.run(&["build", "list"]);
        Vec::from_iter(table.lines().next().unwrap().split_whitespace()).join(" ")
    };

    world.json(&["endpoint", "set", "ci", "--send", "never"]);
    push(&checkout, "main", "1").await;
    assert_eq!(states_after(&world, 2).await, "missing");
    assert_eq!(headings(), "DELIVERY REPOSITORY REF COMMIT TITLE AUTHOR RESULT PUSHED STARTED REASON");

    // The help lists few states, but the others still work.
    let help = world.command(&world.database_url, &["build", "list", "--help"]).output().unwrap();
    let help = String::from_utf8(help.stdout).unwrap();
    assert!(help.contains("running") && !help.contains("never_built"), "{help}");
    assert_eq!(world.json(&["build", "list", "--state", "never_built"]).as_array().unwrap().len(), 1);

    world.json(&["endpoint", "set", "ci", "--send", "always"]);
    push(&checkout, "other", "2").await;
    assert_eq!(states_after(&world, 0).await, "missing expected");
    let all = "DELIVERY EVENT ENDPOINT REPOSITORY REF COMMIT TITLE AUTHOR RESULT DELIVERED STARTED REASON";
    assert_eq!(headings(), all);
}

#[tokio::test]
async fn deadlines_survive_kills_and_do_not_count_downtime() {
    let receiver = Receiver::accepting().await;
    let (world, mut server) = start(&receiver).await;
    let checkout = world.checkout(&world.repository(&server, "app")).await;
    let sha = push(&checkout, "main", "1").await;
    world.drained().await;
    report_success(&server, &status_token(&world), &sha, "other");
    // The first kill comes before the check has seen the delivery. Each outage lasts a day, and the fifth start only
    // resumes the deadline.
    for _ in 0..5 {
        drop(server);
        let outage = "UPDATE expected_builds SET counted_from = counted_from - interval '1 day 40 minutes';
                      UPDATE build_checks SET alive_at = alive_at - interval '1 day';
                      UPDATE process_starts SET started_at = started_at - interval '1 day', seen_at = seen_at - interval '1 day';
                      UPDATE commit_statuses SET created_at = created_at - interval '10 days'";
        world.sql.batch_execute(outage).await.unwrap();
        server = world.serve_alerting();
        world.run_loop("builds").await;
        assert_eq!(world.count("SELECT count(*) FROM expected_builds WHERE state = 'expected'").await, 1);
    }
    assert_eq!(world.count("SELECT count(*) FROM commit_statuses").await, 0, "statuses follow retention");
    world
        .sql
        .batch_execute("UPDATE expected_builds SET counted_from = counted_from - interval '30 minutes'")
        .await
        .unwrap();
    assert_eq!(states_after(&world, 0).await, "missing");

    world.sql.batch_execute("UPDATE build_checks SET checked_at = now() - interval '3 minutes'").await.unwrap();
    let alert = assert_reported(&world, &server, "loop_failing").await;
    assert!(alert["details"].as_str().unwrap().contains("build deadlines"), "{alert}");
    world.run_loop("builds").await;
    assert_cleared(&world, &server, "loop_failing").await;
}

#[tokio::test]
async fn a_commit_names_a_build_or_a_delivery_only_if_it_has_no_other() {
    let receiver = Receiver::accepting().await;
    let (world, server) = start(&receiver).await;
    assert_eq!(states_after(&world, 0).await, "");
    let checkout = world.checkout(&world.repository(&server, "app")).await;
    world.run(&["repo", "create", "other"]);
    let inner = checkout.commit("file", "0").await;
    let single = push(&checkout, "main", "1").await;
    let shared = checkout.commit("file", "2").await;
    checkout.ok(["push", "origin", "HEAD:refs/heads/a", "HEAD:refs/heads/b"]).await;
    assert_eq!(states_after(&world, 2).await, "missing missing missing");
    assert!(world.run(&["build", "list", "--repo", "app"]).contains(&single[..8]));
    assert!(world.run(&["build", "list", "--repo", "other"]).contains("No builds found"));

    for (arguments, reason) in [
        (["delivery", "redeliver", shared.as_str()], "has 2 deliveries"),
        (["delivery", "redeliver", inner.as_str()], "was not the last of its push"),
        (["build", "dismiss", shared.as_str()], "matches 2 missing builds"),
        (["build", "dismiss", ""], "at least 4 digits"),
    ] {
        let output = world.command(&world.database_url, &arguments).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && error.contains(reason), "{arguments:?}: {error}");
    }
    assert_eq!(world.json(&["build", "dismiss", &single[..8]])["remaining"], 2);
    assert_eq!(world.json(&["event", "list", "--ref", "main"])[0]["outcome"]["result"], "dismissed");
    assert!(world.command(&world.database_url, &["delivery", "redeliver", &single]).output().unwrap().status.success());
    world.drained().await;
    let requests = receiver.requests();
    assert_eq!((requests.len(), requests[3].text()), (4, requests[0].text()));
}
