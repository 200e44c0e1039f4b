//! Build deadlines of a forge connection's repositories, whose CI servers report to the forge.

use std::time::Duration;

use jiff::SignedDuration;
use surehook_testkit::forge::{Dialect, Fault, MockForge, TOKEN};
use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::health::support::{assert_cleared, assert_reported};
use crate::world::{NEVER, Running, World};

/// A world whose deadline check and reads run only on request, and whose endpoint expects `ci/*` within an hour.
async fn start(receiver: &Receiver) -> (World, Running) {
    let mut world = World::new().await;
    world.enable_loop_control();
    world.set_loop_interval("builds", NEVER);
    world.set_loop_interval("forge_statuses", NEVER);
    let server = world.serve();
    world.endpoint("ci", "*", &receiver.url("/"), &["--expect-status", "ci/*", "--expect-within", "1h"]);
    (world, server)
}

/// Follows a new forge whose organization is named after its dialect, and has the repository `app`.
async fn follow(world: &World, dialect: Dialect) -> (MockForge, String) {
    let (forge, kind, token) = (MockForge::start(dialect).await, dialect.name(), world.data().join("token"));
    let app = format!("{kind}/app");
    forge.create(&app);
    forge.commit(&app, "main");
    std::fs::write(&token, TOKEN).unwrap();
    let (url, token) = (forge.url(), token.to_str().unwrap());
    let access = ["--url", url.as_str(), "--token-file", token, "--allow-private", "true", "--interval", "1s"];
    world.run(&[&["forge", "add", kind, "--kind", kind, "--org", kind][..], &access[..]].concat());
    (forge, app)
}

async fn push(world: &World, forge: &MockForge, app: &str, branch: &str) -> String {
    let before = world.push_events().await;
    let sha = forge.commit(app, branch);
    world.until_push_events(before + 1).await;
    sha
}

/// Runs the reads and the check as if this many hours had passed, and returns the states, oldest first.
async fn states_after(world: &World, hours: u32) -> String {
    world.drained().await;
    // The pause between two runs must not count as an outage.
    let stay_alive = "UPDATE build_checks SET alive_at = now() + interval '1 hour'";
    let earlier = ["counted_from", "forge_read_at", "forge_tried_at"]
        .map(|time| format!("{time} = {time} - interval '{hours} hours'"));
    let wait = format!("UPDATE expected_builds SET {}", earlier.join(", "));
    // A slow run leaves reads to the next, but makes at least one.
    let reads = [(wait.as_str(), "forge_statuses"), ("", "forge_statuses"), ("", "forge_statuses")];
    for (sql, name) in [(stay_alive, "builds")].into_iter().chain(reads).chain([(stay_alive, "builds")]) {
        world.sql.batch_execute(sql).await.unwrap();
        world.run_loop(name).await;
    }
    world.sql.batch_execute(stay_alive).await.unwrap();
    let builds = world.json(&["build", "list"]);
    Vec::from_iter(builds.as_array().unwrap().iter().rev().map(|build| build["state"].as_str().unwrap())).join(" ")
}

async fn assert_states(world: &World, hours: u32, expected: &str) {
    assert_eq!(states_after(world, hours).await, expected, "{}", world.log_tail());
}

#[tokio::test]
async fn statuses_on_each_forge_cover_pushes_by_the_usual_rules() {
    let receiver = Receiver::accepting().await;
    let (world, server) = start(&receiver).await;
    let mut forges = Vec::new();
    for (dialect, hours) in Dialect::ALL.into_iter().zip([0, -5, 5]) {
        let (forge, app) = follow(&world, dialect).await;
        // A status from an hour before the push, by a clock that is wrong as well.
        let stale = push(&world, &forge, &app, "stale").await;
        forge.set_clock_offset(SignedDuration::from_hours(hours - 1));
        forge.add_status(&app, &stale, "ci/test", "success");
        forge.set_clock_offset(SignedDuration::from_hours(hours));
        let overtaken = push(&world, &forge, &app, "main").await;
        forge.add_status(&app, &overtaken, "ci/test", "pending");
        let combined = push(&world, &forge, &app, "main").await;
        forge.add_status(&app, &combined, "ci/test", "pending");
        forge.add_status(&app, &combined, "ci/test", "failure");
        forge.add_status(&app, &stale, "lint", "success");
        forges.push((forge, app, stale, overtaken));
    }
    assert_states(&world, 2, &["missing finished finished"; 3].join(" ")).await;
    assert_reported(&world, &server, "build_missing").await;

    let stored = world.count("SELECT count(*) FROM commit_statuses").await;
    for (index, (forge, app, stale, overtaken)) in forges.iter().enumerate() {
        forge.add_status(app, overtaken, "ci/test", "success");
        match index {
            0 => forge.set_check_run(app, stale, "ci/late", Some("success")),
            _ => forge.add_status(app, stale, "ci/late", "success"),
        }
    }
    assert_states(&world, 2, &["finished"; 9].join(" ")).await;
    assert_cleared(&world, &server, "build_missing").await;
    assert_eq!(world.count("SELECT count(*) FROM commit_statuses").await, stored + 6, "each status is stored once");
    for (sha, context) in [(&forges[0].2, "ci/late"), (&forges[0].3, "ci/test")] {
        let shown = world.run(&["status", sha, "--repo", &forges[0].1]);
        assert!(shown.contains("passed") && shown.contains(context), "{shown}");
    }
    let reads = || forges[0].0.requests().iter().filter(|request| request.path.contains("/commits/")).count();
    let before = reads();
    states_after(&world, 2).await;
    assert_eq!(reads(), before, "a finished build is not read again");
}

#[tokio::test]
async fn one_read_at_the_result_deadline_finds_a_stage_that_hangs() {
    let receiver = Receiver::accepting().await;
    let (world, _server) = start(&receiver).await;
    world.run(&["endpoint", "set", "ci", "--expect-result-within", "5h"]);
    let (forge, app) = follow(&world, Dialect::Github).await;
    let (done, staged) = (push(&world, &forge, &app, "done").await, push(&world, &forge, &app, "staged").await);
    for sha in [&done, &staged] {
        forge.add_status(&app, sha, "ci/lint", "success");
    }
    assert_states(&world, 2, "finished finished").await;
    let reads = || forge.requests().iter().filter(|request| request.path.contains(&format!("/commits/{done}"))).count();
    let first_read = reads();
    forge.add_status(&app, &staged, "ci/test", "pending");
    assert_states(&world, 4, "finished running").await;
    assert_states(&world, 6, "finished missing").await;
    assert_eq!(reads(), 2 * first_read);
}

#[tokio::test]
async fn an_unreadable_forge_opens_its_own_alert_and_makes_no_build_missing() {
    let receiver = Receiver::accepting().await;
    let (world, server) = start(&receiver).await;
    world.sql.batch_execute("UPDATE endpoints SET updated_at = updated_at - interval '1 hour'").await.unwrap();
    let (forge, app) = follow(&world, Dialect::Github).await;
    let built = push(&world, &forge, &app, "built").await;
    forge.add_status(&app, &built, "ci/test", "success");
    push(&world, &forge, &app, "ignored").await;

    for (code, kind) in [(403, "forge_rejected"), (502, "forge_unreachable")] {
        forge.fail(Fault::Route("/commits/", MockResponse::status(code)));
        assert_states(&world, 2, "expected expected").await;
        let details = assert_reported(&world, &server, kind).await["details"].to_string();
        assert!(details.contains("2 overdue builds") && details.contains(&format!("HTTP {code}")), "{details}");
    }
    // The CI server could not report during the outage either, so the deadline starts again.
    forge.fail(Fault::Route("/check-runs", MockResponse::status(403)));
    assert_states(&world, 2, "finished expected").await;
    assert_cleared(&world, &server, "forge_unreachable").await;
    assert_eq!(world.count("SELECT count(*) FROM alerts WHERE kind = 'build_missing'").await, 0);
    assert_states(&world, 2, "finished missing").await;
    let details = assert_reported(&world, &server, "build_missing").await["details"].to_string();
    assert!(details.contains("check-runs: HTTP 403"), "{details}");

    push(&world, &forge, &app, "limited").await;
    forge.throttle(Duration::from_secs(3000));
    assert_states(&world, 2, "finished missing expected").await;
}
