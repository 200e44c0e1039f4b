//! The order of first fetches, and their wait for disk space. The binary's tests have a disk that is really too small.

use jiff::SignedDuration;
use serde_json::json;
use surehook_app::forges::{self, recovery};
use surehook_test_app::{ForgeSite, view};
use surehook_testkit::forge::Dialect;

use super::new_site;
use crate::problems::{assert_cleared, assert_reported};

const HUGE: &str = "acme/huge";
const PEBIBYTE_KIB: u64 = 1 << 40;

async fn site_with_huge_repository() -> ForgeSite {
    let site = new_site(Dialect::Github).await;
    site.create(HUGE, &["v1"]);
    site.mock.update(HUGE, |repository| repository.size_kib = PEBIBYTE_KIB);
    site
}

#[tokio::test]
async fn active_repositories_are_fetched_first_and_archived_ones_last() {
    let site = new_site(Dialect::Gitea).await;
    for (name, idle_days) in [("archived", 0), ("dormant", 400), ("w", 4), ("x", 3), ("y", 2), ("z", 1)] {
        let full_name = format!("acme/{name}");
        site.mock.create(&full_name);
        site.mock.update(&full_name, |repository| {
            repository.is_archived = name == "archived";
            repository.activity_at -= SignedDuration::from_hours(24 * idle_days);
            repository.size_kib = 1;
        });
    }
    let added = site.connect_without_fetching(json!({})).await;
    assert_eq!(added["unfetched_bytes"], 6 * 1024);

    let after_one_round = view(Box::pin(forges::advance(&site.test.app, "acme")).await.unwrap());
    assert_eq!(after_one_round["pending_names"], json!(["acme/archived", "acme/dormant"]));
}

#[tokio::test]
async fn a_repository_that_does_not_fit_alerts_and_keeps_its_pushes() {
    let site = site_with_huge_repository().await;
    let ForgeSite { test, mock, .. } = &site;
    let older = mock.git(HUGE, ["rev-parse", "main"]);
    let listener = test.listen().await;
    site.set_hook(&listener, &site.connect(json!({})).await);
    assert_cleared(test, "forge_incomplete").await;

    test.run_scheduled_polls().await;
    let alert = assert_reported(test, "forge_incomplete").await.to_string();
    assert!(alert.contains("waits for about 1048576.0 GiB of disk space"), "{alert}");

    // Only its webhook tells a branch at an old commit from history, even after the retention period.
    mock.git(HUGE, ["branch", "topic", &older]);
    for (event, body) in mock.push_hooks(HUGE, "refs/heads/topic", &"0".repeat(40), &older) {
        assert_eq!(mock.send_hook(event, body.to_string()).await.status, 202);
    }
    test.execute("UPDATE forge_reports SET received_at = now() - interval '60 days'").await;
    recovery::remove_expired(&test.app, 7).await.unwrap();
    test.run_scheduled_polls().await;
    assert!(mock.requests().iter().all(|request| !request.path.contains(".git")), "waiting costs no request");

    mock.update(HUGE, |repository| repository.size_kib = 1);
    test.run_scheduled_polls().await;
    assert_eq!(site.events().await, ["acme/huge created topic"]);
    assert_cleared(test, "forge_incomplete").await;
}

#[tokio::test]
async fn a_manual_fetch_ignores_an_estimate_that_is_too_high() {
    let site = site_with_huge_repository().await;
    assert_eq!(site.connect(json!({})).await["status"], "incomplete");

    site.fetch(HUGE).await;
    assert_eq!(site.show().await["status"], "healthy");
}
