//! A connection's request budget: what it polls and when, and which responses hold all its requests.

use std::time::Duration;

use serde_json::json;
use surehook_app::forges::{self, recovery};
use surehook_test_app::{ForgeSite, request};
use surehook_testkit::forge::{Dialect, Fault, TOKEN};
use surehook_testkit::receiver::MockResponse;

use super::new_site;
use crate::problems::{assert_cleared, assert_reported, assert_shown_everywhere};

const STEP_S: u64 = 20;

fn requests(site: &ForgeSite) -> usize {
    site.mock.counts().api + site.mock.counts().git
}

async fn pass_in_steps(site: &ForgeSite, seconds: u64) {
    for _ in 0..seconds / STEP_S {
        site.pass_time(STEP_S).await;
    }
}

/// A connection with only the repository `acme/b`.
async fn connected_to_one(dialect: Dialect) -> ForgeSite {
    let site = new_site(dialect).await;
    site.create("acme/b", &[]);
    site.connect(json!({})).await;
    site
}

/// A connection with the repositories `acme/a` and `acme/b`.
async fn connected(dialect: Dialect, settings: serde_json::Value) -> ForgeSite {
    let site = new_site(dialect).await;
    site.create("acme/a", &[]);
    site.create("acme/b", &[]);
    site.connect(settings).await;
    site
}

#[tokio::test]
async fn a_group_is_followed_within_the_limits_of_the_free_plan() {
    let site = new_site(Dialect::Gitlab).await;
    site.mock.set_git_operations_max(100);
    for number in 0..30 {
        site.create(&format!("acme/{number}"), &[]);
    }
    site.connect_without_fetching(json!({})).await;
    site.test.execute("UPDATE forges SET last_hook_at = now()").await;
    pass_in_steps(&site, 400).await;
    let shown = site.show().await;
    assert_eq!([&shown["pending"], &shown["skipped"]], [&json!(0), &json!([])]);
    assert_eq!([&shown["budget"]["sweep_s"], &shown["budget"]["longest_delay_s"]], [240, 300]);

    let before = requests(&site);
    site.mock.git("acme/7", ["branch", "unlisted", "main"]);
    pass_in_steps(&site, 300).await;
    site.test.end_report_waits().await;
    assert_eq!(site.events().await, ["acme/7 created unlisted"]);
    let idle = requests(&site) - before;
    assert!(idle < 1500 / 12, "{idle} requests in five minutes");

    // The listing shows only the first push of an hour, so it is followed by rechecks.
    site.mock.pass_time(Duration::from_secs(7200));
    for _ in 0..2 {
        site.test.execute("UPDATE remotes SET next_poll_at = now() + interval '1 hour'").await;
        site.mock.commit("acme/8", "main");
        site.pass_time(60).await;
        site.test.end_report_waits().await;
        assert_eq!(site.events().await, ["acme/8 updated main"]);
    }
    assert_eq!(site.mock.counts().refused, 0);
}

#[tokio::test]
async fn a_listing_makes_only_the_changed_repository_due_and_dates_its_push() {
    let site = connected(Dialect::Gitlab, json!({ "interval_s": 86_400 })).await;
    site.test.execute("UPDATE remotes SET next_poll_at = now() + interval '1 day'").await;
    site.pass_time(7200).await;
    site.sync().await;
    let before = site.mock.requests().len();
    site.mock.commit("acme/a", "main");
    site.sync().await;
    site.test.run_due_polls().await;
    assert_eq!(site.events().await, ["acme/a updated main"]);
    assert!(site.mock.requests()[before..].iter().all(|request| !request.path.contains("acme/b.git")));
    // A status from before that period belongs to an earlier push of the commit.
    let recent = "SELECT count(*) FROM poll_periods WHERE unchanged_at > now() - interval '30 minutes'";
    assert_eq!(site.test.count(recent).await, 1);
    assert_eq!(site.test.count("SELECT count(changed_at) FROM remote_hints").await, 0);
}

#[tokio::test]
async fn a_short_budget_goes_to_webhooks_and_then_to_changed_repositories() {
    let site = new_site(Dialect::Github).await;
    for name in ["acme/changed", "acme/hooked", "acme/swept"] {
        site.create(name, &[]);
    }
    site.connect(json!({})).await;
    site.mock.commit("acme/changed", "topic");
    site.mock.git("acme/hooked", ["branch", "topic", "main"]);
    site.mock.git("acme/swept", ["branch", "topic", "main"]);
    site.sync().await;
    let all_due = "UPDATE remotes SET next_poll_at = now();
                   UPDATE remotes SET signals = 1, last_hook_at = now() WHERE url LIKE '%/hooked.git'";
    site.test.execute(all_due).await;
    for (backlog_s, expected) in [(530, "hooked"), (470, "changed"), (0, "swept")] {
        site.test.execute(&format!("UPDATE forge_budgets SET spent_until = now() + interval '{backlog_s} s'")).await;
        site.test.run_due_polls().await;
        assert_eq!(site.events().await, [format!("acme/{expected} created topic")]);
    }
}

#[tokio::test]
async fn the_api_and_git_are_charged_to_one_budget() {
    let site = connected(Dialect::Gitlab, json!({})).await;
    site.test.execute("UPDATE forge_budgets SET spent_until = created_at + interval '5 minutes' FROM forges").await;
    let before = requests(&site);
    site.sync().await;
    site.push("acme/a").await;
    let charged = "SELECT round(extract(epoch FROM spent_until - created_at - interval '5 minutes') / 0.9)::bigint
                     FROM forge_budgets, forges";
    let made = (requests(&site) - before) as i64;
    let charged = site.test.count(charged).await;
    assert!((made..=made + 1).contains(&charged), "{made} requests were made, and {charged} charged");
}

#[tokio::test]
async fn a_response_about_the_connection_holds_all_its_requests() {
    for route in [".git/", "/api/"] {
        let site = connected(Dialect::Gitlab, json!({})).await;
        site.mock.commit("acme/b", "main");
        site.mock.fail(Fault::Route(route, MockResponse::with_header(429, "Retry-After", "60")));
        site.test.run_scheduled_polls().await;
        assert_eq!(site.mock.requests().last().map(|request| request.path.contains(route)), Some(true));
        assert!(site.show().await["budget"]["held_until"].is_string(), "{route}");
        site.mock.recover();
        let before = requests(&site);
        site.test.run_scheduled_polls().await;
        assert_eq!(requests(&site), before, "{route}");

        site.pass_time(130).await;
        assert_eq!(site.events().await, ["acme/b updated main"], "{route}");
    }
}

#[tokio::test]
async fn a_revoked_token_holds_the_polls_until_it_works_again_even_if_the_api_is_down() {
    let site = connected_to_one(Dialect::Gitlab).await;
    site.mock.commit("acme/b", "main");
    site.mock.set_token("renewed");
    let before = site.mock.counts().git;
    site.test.run_scheduled_polls().await;
    assert_eq!(site.mock.counts().git, before);
    site.mock.set_token(TOKEN);
    site.mock.fail(Fault::Route("/api/", MockResponse::status(500)));
    site.test.run_scheduled_polls().await;
    assert_eq!(site.events().await, ["acme/b updated main"]);
}

#[tokio::test]
async fn polls_that_a_rejected_token_held_are_not_overdue_once_it_works() {
    for is_replaced in [true, false] {
        let site = connected_to_one(Dialect::Gitlab).await;
        site.mock.set_token("renewed");
        site.test.run_scheduled_polls().await;
        site.test.execute("UPDATE remotes SET next_poll_at = now() - interval '1 day'").await;
        let shown = if is_replaced {
            site.update(json!({ "token": "renewed" })).await
        } else {
            site.mock.set_token(TOKEN);
            site.sync().await
        };
        assert_eq!(shown["status"], "healthy");
        assert_cleared(&site.test, "polls_overdue").await;
    }
}

#[tokio::test]
async fn a_401_for_one_repository_holds_no_polls() {
    let site = connected(Dialect::Github, json!({})).await;
    site.mock.commit("acme/b", "main");
    site.mock.update("acme/a", |repository| repository.is_listed = false);
    site.mock.fail(Fault::Route("/repositories/", MockResponse::status(401)));
    site.test.run_scheduled_polls().await;
    assert_eq!(site.events().await, ["acme/b updated main"]);
}

#[tokio::test]
async fn a_used_up_allowance_of_githubs_api_does_not_hold_git() {
    let site = connected_to_one(Dialect::Github).await;
    site.mock.commit("acme/b", "main");
    site.mock.set_allowance(0, Duration::from_secs(3600));
    site.test.run_scheduled_polls().await;
    assert_eq!(site.events().await, ["acme/b updated main"]);
}

#[tokio::test]
async fn a_failed_look_up_of_one_repository_affects_no_other() {
    // A refusal ends `acme/a`. After a server's error, it stays, and the fork waits for its parent instead.
    for status in [403, 451, 500] {
        let site = connected(Dialect::Github, json!({})).await;
        site.mock.update("acme/a", |repository| repository.is_listed = false);
        site.mock.fail(Fault::Route("/repositories/", MockResponse::status(status)));
        site.create("acme/new", &[]);
        site.mock.fork("acme/b", "acme/fork");
        assert_eq!(site.sync().await["repositories"], 3, "{status}");
        assert!(site.events().await.contains(&"acme/new created main".to_owned()), "{status}");
        let pruned = site.test.sync_forge("acme", json!({ "prune": true })).await.unwrap();
        assert_eq!(pruned["gone"], json!(["acme/a"]), "{status}");
    }
}

#[tokio::test]
async fn polls_that_wait_for_the_budget_are_overdue_only_after_an_hour() {
    let site = connected_to_one(Dialect::Gitlab).await;
    let test = &site.test;
    test.execute("UPDATE remotes SET next_poll_at = now() - interval '30 minutes'").await;
    assert_shown_everywhere(test, "polls_overdue", true).await;
    test.execute("UPDATE forge_budgets SET spent_until = now() + interval '8 minutes'").await;
    test.run_due_polls().await;
    assert_cleared(test, "polls_overdue").await;
    test.execute("UPDATE remotes SET next_poll_at = now() - interval '70 minutes'").await;
    assert_reported(test, "polls_overdue").await;
}

#[tokio::test]
async fn a_lost_webhook_that_the_sweep_finds_hours_later_is_no_silence() {
    let site = new_site(Dialect::Github).await;
    let names = ["acme/a", "acme/b", "acme/c"];
    for name in names {
        site.create(name, &[]);
    }
    site.connect(json!({})).await;
    recovery::listen(&site.test.app, true).await.unwrap();
    for (last_hook, silent) in [("30 minutes", json!([])), ("3 hours", json!(names))] {
        for name in names {
            site.mock.git(name, ["branch", &last_hook.replace(' ', "-"), "main"]);
        }
        site.test
            .execute(&format!(
                "DELETE FROM forge_unreported_changes;
                 UPDATE forge_listeners SET topics = '{{other_branch}}', listening_since = now() - interval '1 day';
                 UPDATE forges SET last_hook_at = now() - interval '{last_hook}';
                 UPDATE remotes SET last_success_at = now() - interval '2 hours'"
            ))
            .await;
        recovery::listen(&site.test.app, false).await.unwrap();
        site.test.run_scheduled_polls().await;
        site.test.execute("UPDATE forge_unreported_changes SET found_at = found_at - interval '2 minutes'").await;
        assert_eq!(site.show().await["silent"], silent, "the last webhook was {last_hook} ago");
    }
}

#[tokio::test]
async fn a_chosen_interval_holds_with_a_warning_even_if_it_is_the_default() {
    let site = new_site(Dialect::Gitlab).await;
    for number in 0..30 {
        site.mock.create(&format!("acme/{number}"));
    }
    site.connect_without_fetching(json!({})).await;
    for (change, sweep_s, is_excessive) in [
        (json!({ "interval_s": 60 }), 60, true),
        (json!({ "paused": false }), 60, true),
        (json!({ "interval_s": 0 }), 240, false),
        (json!({ "interval_s": 120 }), 120, false),
    ] {
        site.test.execute("UPDATE remotes SET next_poll_at = now() + interval '4 minutes'").await;
        let before = site.show().await["budget"]["sweep_s"].as_u64().unwrap();
        let saved = Box::pin(forges::update(&site.test.app, "acme", request(change.clone()))).await.unwrap();
        assert_eq!(saved.value.forge.budget.sweep_s, sweep_s, "{change}");
        let has_warning = saved.warnings.iter().any(|warning| warning.to_string().contains("exceeds the budget"));
        assert_eq!(has_warning, is_excessive, "{change}");
        let late = "SELECT count(*) FROM remotes WHERE next_poll_at > now() + interval '2 minutes'";
        assert!(u64::from(sweep_s) >= before || site.test.count(late).await == 0, "{change}");
    }
}

#[tokio::test]
#[ignore = "takes over two minutes; ./test --long runs it"]
async fn a_pack_that_takes_minutes_to_prepare_is_fetched() {
    let site = connected(Dialect::Gitea, json!({})).await;
    site.mock.fail(Fault::SlowPack);
    let prepare = async {
        tokio::time::sleep(Duration::from_secs(135)).await;
        site.mock.recover();
    };
    tokio::join!(site.push("acme/a"), prepare);
    assert_eq!(site.events().await, ["acme/a updated main"]);
}
