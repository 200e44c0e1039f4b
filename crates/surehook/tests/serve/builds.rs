//! Build deadlines: which statuses cover a push, and the alert for a push that none covers.

use std::process::Command;

use serde_json::{Value, json};
use surehook_testkit::git::Checkout;
use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio_util::sync::CancellationToken;

use super::statuses::Api;
use crate::health::support::{assert_cleared, assert_reported};
use crate::world::{NEVER, Running, World};

/// A world whose deadline check runs only on request, and whose endpoint `ci` expects `ci/*` within an hour.
async fn start(receiver: &Receiver, options: &[&str]) -> (World, Running) {
    let mut world = World::new().await;
    world.enable_loop_control();
    world.set_loop_interval("builds", NEVER);
    let server = world.serve();
    let deadline = ["--expect-status", "ci/*", "--expect-within", "1h"];
    world.endpoint("ci", "*", &receiver.url("/"), &[&deadline[..], options].concat());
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

#[tokio::test]
async fn only_pushes_that_no_status_covers_are_missing() {
    let release = CancellationToken::new();
    let receiver =
        Receiver::with_responses([MockResponse::status(200).held_until(&release)], MockResponse::status(200)).await;
    let (world, server) = start(&receiver, &["--format", "github", "--branch", "!ignored", "--tag", "*"]).await;
    let checkout = world.checkout(&world.repository(&server, "team/app")).await;
    let ci = Api::new(&world, &server, &["--status", "*"]);
    let report = |sha: &str, state: &str, context: &str| assert_eq!(ci.report("team/app", sha, state, context), 201);

    let before_response = push(&checkout, "early", "1").await;
    receiver.wait_for(1).await;
    report(&before_response, "success", "CI/test");
    release.cancel();
    // The same commit again, whose status is older than this push.
    checkout.ok(["push", "origin", "HEAD:refs/heads/again"]).await;
    push(&checkout, "combined", "2").await;
    report(&push(&checkout, "combined", "3").await, "failure", "ci/test");
    report(&push(&checkout, "other-context", "4").await, "success", "lint");
    let not_the_head = checkout.commit("file", "5").await;
    push(&checkout, "combined", "6").await;
    report(&not_the_head, "success", "ci/test");
    let tagged = push(&checkout, "ignored", "7").await;
    checkout.ok(["tag", "-a", "v1", "-m", "v1"]).await;
    checkout.ok(["push", "origin", "v1", ":refs/heads/again"]).await;
    report(&tagged, "pending", "ci/test");
    assert_eq!(states_after(&world, 0).await, "finished expected finished finished expected expected running");
    assert_eq!(states_after(&world, 2).await, "finished missing finished finished missing missing running");

    world.run(&["endpoint", "set", "ci", "--expect-status", "{ci/*,lint}", "--expect-result-within", "90m"]);
    assert_eq!(states_after(&world, 0).await, "finished missing finished finished finished missing missing");
    report(&tagged, "error", "ci/test");
    assert_eq!(states_after(&world, 0).await, "finished missing finished finished finished missing finished");

    for options in [
        &["--expect-status", "ci/["][..],
        &["--expect-within", "500ms"],
        &["--expect-status", "none", "--expect-within", "1m"],
    ] {
        let mut command = world.command(&world.database_url, &[&["endpoint", "set", "ci"], options].concat());
        assert!(!command.output().unwrap().status.success(), "{options:?}");
    }
    world.run(&["endpoint", "set", "ci", "--expect-status", "none"]);
    push(&checkout, "unchecked", "8").await;
    assert_eq!(states_after(&world, 0).await, "");
    world.run(&["endpoint", "set", "ci", "--expect-status", "*"]);
    assert_eq!(states_after(&world, 2).await, "finished finished finished finished finished");
}

/// Pushes, and waits for the capture and the delivery.
async fn deliver(world: &World, checkout: &Checkout<'_>, refspec: &str) {
    let before = world.push_events().await;
    checkout.ok(["push", "origin", refspec]).await;
    world.until_push_events(before + 1).await;
    world.drained().await;
}

async fn deliver_commit(world: &World, checkout: &Checkout<'_>, branch: &str, text: &str) -> String {
    let sha = checkout.commit("file", text).await;
    deliver(world, checkout, &format!("+HEAD:refs/heads/{branch}")).await;
    sha
}

/// Checks the exit code of `status --wait`, and the endpoint's line.
fn assert_status(world: &World, sha: &str, code: i32, line: &str) {
    let arguments = ["status", sha, "--repo", "app", "--wait", "--timeout", "1ms"];
    let output = world.command(&world.database_url, &arguments).output().unwrap();
    let shown = String::from_utf8_lossy(&output.stdout).split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(output.status.code() == Some(code) && shown.contains(line), "{line}: {output:?}");
}

#[tokio::test]
async fn only_a_later_commit_that_contains_a_push_passes_it() {
    let receiver = Receiver::accepting().await;
    let (world, server) = start(&receiver, &[]).await;
    let checkout = world.checkout(&world.repository(&server, "app")).await;
    let ci = Api::new(&world, &server, &["--status", "*"]);
    let report = |sha: &str, state: &str| assert_eq!(ci.report("app", sha, state, "ci/test"), 201);

    let kept = deliver_commit(&world, &checkout, "main", "1").await;
    let discarded = deliver_commit(&world, &checkout, "main", "2").await;
    checkout.ok(["reset", "--hard", kept.as_str()]).await;
    deliver(&world, &checkout, "+HEAD:refs/heads/main").await;
    report(&kept, "success");
    assert_status(&world, &discarded, 1, &format!("ci superseded no result; the CI built {kept:.7}"));

    let parent = deliver_commit(&world, &checkout, "main", "3").await;
    let amended = deliver_commit(&world, &checkout, "main", "4").await;
    report(&amended, "pending");
    checkout.ok(["reset", "--hard", parent.as_str()]).await;
    let amendment = deliver_commit(&world, &checkout, "main", "5").await;
    report(&amendment, "success");
    assert_status(&world, &parent, 0, &format!("ci passed ci/test on the later commit {amendment:.7}"));
    assert_status(&world, &amended, 1, "ci superseded");

    let deleted = deliver_commit(&world, &checkout, "topic", "6").await;
    deliver(&world, &checkout, ":refs/heads/topic").await;
    checkout.ok(["checkout", "--orphan", "unrelated"]).await;
    let unrelated = deliver_commit(&world, &checkout, "topic", "7").await;
    report(&unrelated, "success");
    assert_status(&world, &deleted, 1, "ci superseded");
    assert_eq!(states_after(&world, 2).await, ["finished"; 8].join(" "));
}

#[tokio::test]
async fn the_list_and_the_status_agree_on_combined_staged_and_repeated_builds() {
    let receiver = Receiver::accepting().await;
    let (world, server) = start(&receiver, &["--expect-result-within", "3h"]).await;
    let checkout = world.checkout(&world.repository(&server, "app")).await;
    let ci = Api::new(&world, &server, &["--status", "*"]);
    let report = |sha: &str, state: &str, context: &str| assert_eq!(ci.report("app", sha, state, context), 201);
    let first = deliver_commit(&world, &checkout, "main", "1").await;
    let second = deliver_commit(&world, &checkout, "main", "2").await;
    report(&first, "pending", "ci/lint");
    report(&second, "success", "ci/lint");
    assert_eq!(states_after(&world, 2).await, "finished finished");
    assert_status(&world, &first, 0, "ci passed ci/lint on the later commit");

    // A further stage has a deadline of its own.
    report(&second, "pending", "other");
    assert_eq!(states_after(&world, 0).await, "finished finished");
    report(&second, "pending", "ci/test");
    assert_eq!(states_after(&world, 2).await, "running running");
    assert_eq!(states_after(&world, 2).await, "missing missing");
    assert_status(&world, &second, 1, "ci missing");
    report(&second, "success", "ci/test");
    assert_eq!(states_after(&world, 100).await, "finished finished");

    // The first commit reports after the result of the second, so it has a build of its own.
    report(&first, "pending", "ci/lint");
    assert_eq!(states_after(&world, 2).await, "running finished");
    assert_status(&world, &first, 1, "ci running");
    report(&first, "failure", "ci/lint");
    assert_eq!(states_after(&world, 2).await, "finished finished");
    assert_status(&world, &first, 1, "ci failed");
}

#[tokio::test]
async fn missing_builds_share_one_alert_until_each_is_reported_or_dismissed() {
    let body = br#"{"result": "no job matched", "token": "hunter2", "see": "https://ci.test/?k=v4lue"}"#;
    let receiver =
        Receiver::start(move |_| MockResponse::Status { code: 202, headers: Vec::new(), body: body.to_vec() }).await;
    let (world, server) = start(&receiver, &[]).await;
    let checkout = world.checkout(&world.repository(&server, "team/app")).await;
    let (ci, admin) = (Api::new(&world, &server, &["--status", "*"]), Api::new(&world, &server, &["--admin"]));
    let mut shas = Vec::new();
    for branch in ["a", "b", "c", "d"] {
        shas.push(push(&checkout, branch, branch).await);
    }
    assert_eq!(states_after(&world, 2).await, "missing missing missing missing");
    let alert = assert_reported(&world, &server, "build_missing").await;
    let details = alert["details"].as_str().unwrap();
    for part in [&shas[3][..12], "3 other pushes", "HTTP 202", "no job matched", "Likely causes"] {
        assert!(
            details.contains(part) && !details.contains("hunter2") && !details.contains("v4lue"),
            "{part}: {details}"
        );
    }
    assert_eq!(receiver.requests().len(), 4, "nothing is resent without a request");

    let builds = world.json(&["build", "list", "--state", "missing", "--endpoint", "ci"]);
    let field = |newest: usize, name: &str| builds[newest][name].as_str().unwrap();
    assert_eq!(ci.report("team/app", &shas[0], "pending", "ci/late"), 201);
    let request = json!({ "endpoint": "ci", "event_id": field(2, "event_id") }).to_string();
    assert_eq!(admin.call("/api/v1/builds/dismiss", Some(&request)).body["dismissed"], 1);
    dismiss_in_dashboard(&world, &server, field(1, "event_id"));
    world.run(&["delivery", "redeliver", field(0, "delivery_id")]);
    assert_eq!(states_after(&world, 0).await, "running dismissed dismissed missing");
    assert_eq!(ci.report("team/app", &shas[3], "success", "ci/redelivered"), 201);
    assert_eq!(states_after(&world, 0).await, "running dismissed dismissed finished");
    assert_cleared(&world, &server, "build_missing").await;
    assert_eq!(world.count("SELECT count(*) FROM alerts WHERE kind = 'build_missing'").await, 1);

    world.run(&["delivery", "redeliver", field(1, "delivery_id")]);
    assert_eq!(states_after(&world, 2).await, "running dismissed finished missing");
    assert_eq!(world.json(&["build", "dismiss", "--endpoint", "ci"]), json!({ "dismissed": 1, "remaining": 0 }));
}

fn dismiss_in_dashboard(world: &World, server: &Running, event_id: &str) {
    let token: Value = world.json(&["token", "create", "--admin"])["token"].clone();
    let curl = |path: &str, arguments: &[&str]| {
        let (mut curl, jar) = (Command::new("curl"), world.data().join("cookies"));
        curl.args(["--silent", "--fail", "--header", "Sec-Fetch-Site: same-origin"]).args(arguments);
        curl.arg("--cookie").arg(&jar).arg("--cookie-jar").arg(&jar);
        let output = curl.arg(format!("http://{}/-/{path}", server.address)).output().unwrap();
        assert!(output.status.success(), "{path}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    curl("sign-in", &["--data", &format!("token={}", token.as_str().unwrap())]);
    let (page, action) = (curl("builds?state=missing", &[]), format!("builds/dismiss?endpoint=ci&event={event_id}"));
    assert!(page.contains(&action.replace('&', "&amp;")), "{page}");
    let csrf = page.split("name=\"csrf\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    curl(&action, &["--data", &format!("csrf={csrf}")]);
}

#[tokio::test]
async fn deadlines_survive_kills_and_do_not_count_downtime() {
    let receiver = Receiver::accepting().await;
    let (world, mut server) = start(&receiver, &[]).await;
    let checkout = world.checkout(&world.repository(&server, "app")).await;
    let sha = push(&checkout, "main", "1").await;
    world.drained().await;
    assert_eq!(Api::new(&world, &server, &["--status", "app"]).report("app", &sha, "success", "other"), 201);
    // The first kill comes before the check has seen the delivery. Each outage lasts a day, and the fifth start only
    // resumes the deadline.
    for _ in 0..5 {
        drop(server);
        let outage = "UPDATE expected_builds SET counted_from = counted_from - interval '1 day 40 minutes';
                      UPDATE build_checks SET alive_at = alive_at - interval '1 day';
                      UPDATE commit_statuses SET created_at = created_at - interval '10 days'";
        world.sql.batch_execute(outage).await.unwrap();
        server = world.serve();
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
