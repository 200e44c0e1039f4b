//! What becomes of the heads that a first check has found.

use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_app::builds::{self, read_forges, unbuilt_heads};
use surehook_test_app::{ForgeSite, request, view};
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::receiver::Receiver;

use super::checks::{HOUR, check, check_again, commit};
use super::old_organizations::{DAY, create};
use crate::forges::new_site;

fn only_alerting() -> Value {
    json!({ "expect_status": "*", "expect_builds": "usual", "expect_result_within_s": 3600, "send": "never" })
}

/// Creates a repository whose `main` has just lost a build, and returns that commit.
fn lose_recently(site: &ForgeSite, name: &str) -> String {
    let lost = create(site, name, SignedDuration::ZERO, &["Lost"]);
    site.mock.note_push(name, "main");
    lost
}

/// Opens a pull request whose build was lost this long ago.
fn propose(site: &ForgeSite, name: &str, branch: &str, age: SignedDuration) {
    site.mock.open_pull(name, &commit(site, name, branch, branch, &[]), age);
}

/// Each listed head, with its finding. `!` marks one that can alert.
async fn listed(site: &ForgeSite) -> Vec<String> {
    let heads = unbuilt_heads::list(&site.test.app).await.unwrap();
    let describe = |head: &unbuilt_heads::UnbuiltHeadView| {
        let mark = if head.may_alert { "!" } else { "" };
        format!("{} {}: {}{mark}", head.repository.replace("acme/", ""), head.subject(), head.finding())
    };
    let mut lines = Vec::from_iter(heads.iter().map(describe));
    lines.sort();
    lines
}

/// Reads all heads as if an hour had passed.
async fn an_hour_later(site: &ForgeSite) -> Vec<String> {
    let test = &site.test;
    test.execute(
        "UPDATE unbuilt_heads SET pushed_at = pushed_at - interval '1 h', checked_at = now() - interval '1 h'",
    )
    .await;
    let unread = "SELECT count(*) FROM unbuilt_heads
                   WHERE state IN ('expected', 'running', 'missing') AND checked_at <= now() - interval '1 h'";
    // A slow run reads only one.
    for _ in 0..test.count(unread).await {
        read_forges(&test.database, test.storage.storage_id).await.unwrap();
    }
    assert_eq!(test.count(unread).await, 0);
    listed(site).await
}

/// All messages that the chat has got, after the checks have run.
async fn messages(site: &ForgeSite, chat: &Receiver) -> Vec<String> {
    site.test.check_health().await;
    site.test.send_alerts().await;
    site.test.drained().await;
    let bodies = chat.requests().into_iter().map(|request| serde_json::from_slice::<Value>(&request.body).unwrap());
    bodies.map(|body| body["text"].as_str().unwrap().to_owned()).collect()
}

async fn add_chat(site: &ForgeSite) -> Receiver {
    let chat = Receiver::accepting().await;
    site.test.add_endpoint("chat", &chat.url("/"), json!({ "alerts": true, "format": "slack" })).await;
    chat
}

#[tokio::test]
async fn a_recent_head_pages_at_its_deadline_and_no_mode_sends_a_webhook() {
    for (dialect, send) in [(Dialect::Gitea, "never"), (Dialect::Github, "if-missing"), (Dialect::Gitlab, "always")] {
        let site = new_site(dialect).await;
        let lost = lose_recently(&site, "acme/app");
        let slow = lose_recently(&site, "acme/slow");
        create(&site, "acme/old", DAY * 3, &["Lost"]);
        site.connect(json!({})).await;
        let test = &site.test;
        let _worker = test.start_worker();
        let chat = add_chat(&site).await;

        let ci = Receiver::accepting().await;
        let options = json!({ "repository": "acme/*", "expect_status": "*", "expect_builds": "usual", "send": send });
        test.add_endpoint("ci", &ci.url("/"), options).await;
        assert_eq!(check_again(&site, "ci").await["awaited_heads"], 2);
        let mut deadline_check = test.start_deadline_check().await;
        deadline_check.states_after(0).await;
        let waiting = ["app main: too recent to tell!", "old main: no build", "slow main: too recent to tell!"];
        assert_eq!(listed(&site).await, waiting);
        assert_eq!(messages(&site, &chat).await, [""; 0]);

        site.mock.add_status("acme/slow", &slow, "ci", "success");
        assert_eq!(an_hour_later(&site).await, ["app main: no build!", "old main: no build"]);
        let [page] = &messages(&site, &chat).await[..] else { panic!("{:?}", chat.requests()) };
        assert!(page.starts_with("No build: acme/app main, \"Lost\" by Ada\n"), "{page}");
        assert!(page.contains("ci has built this branch before") && page.contains("surehook build dismiss"), "{page}");

        // Another check neither ends the alert nor repeats it.
        check_again(&site, "ci").await;
        assert_eq!(deadline_check.states_after(2).await, "");
        assert_eq!(messages(&site, &chat).await.len(), 1);

        site.mock.add_status("acme/app", &lost, "ci", "failure");
        assert_eq!(an_hour_later(&site).await, ["old main: no build"]);
        let all = messages(&site, &chat).await;
        assert!(all.len() == 2 && all[1].starts_with("Built late, and failed: acme/app main\n"), "{all:?}");

        assert!(ci.requests().is_empty());
        site.assert_no_events().await;
        let lanes = "SELECT count(*) FROM outbox_lanes JOIN endpoints USING (endpoint_id) WHERE name = 'ci'";
        assert_eq!(test.count(lanes).await, 0);
    }
}

#[tokio::test]
async fn older_findings_stay_until_they_are_built_superseded_or_dismissed() {
    let site = new_site(Dialect::Gitea).await;
    let [built, .., stuck] = ["built", "covered", "forced", "dismissed", "kept", "stuck"]
        .map(|name| create(&site, &format!("acme/{name}"), DAY * 3, &["Lost"]));
    site.mock.set_clock_offset(-DAY);
    site.mock.add_status("acme/stuck", &stuck, "ci", "pending");
    site.mock.set_clock_offset(SignedDuration::ZERO);
    site.mock.open_pull("acme/kept", &commit(&site, "acme/kept", "first", "Proposed", &["ci"]), HOUR);
    propose(&site, "acme/kept", "closed", HOUR);
    propose(&site, "acme/kept", "updated", HOUR);
    site.connect_without_fetching(json!({})).await;

    check(&site, "ci", only_alerting()).await;
    let found = an_hour_later(&site).await;
    assert_eq!((found.len(), found[7].as_str()), (8, "stuck main: no result"), "{found:?}");
    site.test.check_health().await;
    assert!(site.test.open_alerts().await.iter().all(|alert| alert["kind"] != "build_missing"));

    site.mock.add_status("acme/built", &built, "ci", "success");
    site.mock.add_status("acme/stuck", &stuck, "ci", "failure");
    commit(&site, "acme/covered", "main", "Later", &["ci"]);
    site.mock.git("acme/forced", ["update-ref", "refs/heads/main", "main^"]);
    commit(&site, "acme/kept", "main", "Edit README.md", &["deploy-preview"]);
    site.mock.update_pull("acme/kept", 2, HOUR, |pull| pull.is_open = false);
    site.mock.push_to_pull("acme/kept", 3, &commit(&site, "acme/kept", "updated", "Later", &["ci"]), HOUR / 2);
    assert_eq!(an_hour_later(&site).await, ["dismissed main: no build", "kept main: no build"]);

    let heads = unbuilt_heads::list(&site.test.app).await.unwrap();
    let head_id = heads.iter().find(|head| head.repository == "acme/dismissed").unwrap().head_id;
    let dismissed = builds::dismiss(&site.test.app, request(json!({ "endpoint": "ci", "event_id": head_id }))).await;
    assert_eq!(view(dismissed.unwrap()), json!({ "dismissed": 1, "remaining": 0 }));
    check_again(&site, "ci").await;
    assert_eq!(listed(&site).await, ["kept main: no build"]);
}

#[tokio::test]
async fn a_head_becomes_missing_only_after_a_read_and_under_the_present_settings() {
    let site = new_site(Dialect::Gitlab).await;
    lose_recently(&site, "acme/app");
    site.mock.open_pull("acme/app", &commit(&site, "acme/app", "first", "Proposed", &["ci"]), HOUR);
    propose(&site, "acme/app", "lost", SignedDuration::ZERO);
    site.connect_without_fetching(json!({})).await;

    check(&site, "mistyped", json!({ "expect_status": "cj", "expect_builds": "usual" })).await;
    assert_eq!(listed(&site).await, [""; 0]);

    check(&site, "ci", only_alerting()).await;
    site.mock.fail(Fault::Unavailable);
    let waiting = ["app main: too recent to tell!", "app pull request 2: too recent to tell!"];
    assert_eq!(an_hour_later(&site).await, waiting);

    site.mock.recover();
    assert_eq!(an_hour_later(&site).await, ["app main: no build!", "app pull request 2: no build!"]);
    let heads = unbuilt_heads::list(&site.test.app).await.unwrap();
    assert!(heads.iter().any(|head| head.ref_name == "refs/merge-requests/2/head"), "{heads:?}");

    site.test.execute("UPDATE endpoints SET expect_pull_requests = 'none'").await;
    assert_eq!(an_hour_later(&site).await, ["app main: no build!"]);
}

#[tokio::test]
async fn a_push_that_the_endpoint_has_got_is_left_to_its_own_deadline() {
    let site = new_site(Dialect::Gitea).await;
    create(&site, "acme/app", HOUR, &[]);
    site.connect(json!({})).await;
    check(&site, "ci", only_alerting()).await;
    let test = &site.test;
    let mut deadline_check = test.start_deadline_check().await;

    // Without a worker, its delivery waits, as it would for a CI server that is down.
    site.push("acme/app").await;
    check_again(&site, "ci").await;
    assert_eq!(an_hour_later(&site).await, ["app main: no build"]);

    let _worker = test.start_worker();
    deadline_check.states_after(0).await;
    assert_eq!(listed(&site).await, [""; 0]);
    assert_eq!(an_hour_later(&site).await, [""; 0]);
    check_again(&site, "ci").await;
    assert_eq!(listed(&site).await, [""; 0]);
}
