//! Which waits of a reported push open an alert, and what ends them. The pager's property test covers the timing.

use serde_json::json;
use surehook_app::alerts::doctor::monitor::Monitor;
use surehook_core::config::file::FollowConfig;
use surehook_test_app::{ForgeSite, TestApp};
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::receiver::MockResponse;

const HOOK: &str = "UPDATE remotes SET signals = signals + 1, last_hook_at = now()";
const ALERTS: &str = "SELECT count(*) FROM alerts WHERE resolved_at IS NULL AND details LIKE '%a push is waiting%'";

async fn site_with_reported_pushes(names: &[&str]) -> ForgeSite {
    let site = ForgeSite::new(TestApp::new().await, Dialect::Gitea).await;
    for name in names {
        site.create(name, &[]);
    }
    site.connect(json!({})).await;
    site.test.execute(HOOK).await;
    site
}

#[tokio::test]
async fn an_unfinished_fetch_alerts_unless_its_wait_is_expected() {
    let site = site_with_reported_pushes(&["acme/app"]).await;
    let test = &site.test;
    for (change, expected) in [
        ("UPDATE remotes SET is_poll_slow = true", 0),
        ("UPDATE remotes SET waiting_since = waiting_since - interval '70 seconds'", 1),
        (HOOK, 1),
        ("UPDATE remotes SET first_fetch = '{}'", 0),
        ("UPDATE remotes SET first_fetch = NULL, rate_limited = true", 0),
        ("UPDATE remotes SET rate_limited = false; UPDATE forge_budgets SET held_until = now()", 0),
        ("UPDATE remotes SET connection_id = NULL", 1),
        ("INSERT INTO alert_checks (due_at) VALUES (now() - interval '1 minute'); DELETE FROM alert_monitors", 0),
        ("DELETE FROM alert_checks", 1),
    ] {
        test.execute(change).await;
        test.check_health().await;
        assert_eq!(test.count(ALERTS).await, expected, "{change}");
    }
    let mut patient = FollowConfig::default();
    patient.alert_after_s *= 2;
    Box::pin(Monitor::new(test.app.clone().with_follow_config(&patient)).run_once()).await.unwrap();
    assert_eq!(test.count(ALERTS).await, 0);
}

#[tokio::test]
async fn one_successful_fetch_retries_the_other_pushes_of_its_host() {
    let site = site_with_reported_pushes(&["acme/app", "acme/web"]).await;
    site.mock.commit("acme/web", "main");
    site.mock.fail(Fault::Route(".git", MockResponse::status(502)));
    site.test.run_triggered_polls().await;
    site.test
        .execute("UPDATE remotes SET next_poll_at = now() + interval '1 hour'; UPDATE forges SET signals = 0")
        .await;
    site.mock.recover();
    site.fetch("acme/app").await;
    site.test.run_due_polls().await;
    assert_eq!(site.events().await, ["acme/web updated main"]);
    assert_eq!(site.test.count("SELECT count(waiting_since) FROM remotes").await, 0);
}
