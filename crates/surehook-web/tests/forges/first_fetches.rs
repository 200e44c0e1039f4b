//! The probe before first fetches, their order, and their wait for disk space. The binary's tests have a disk that is
//! really too small.

use jiff::SignedDuration;
use serde_json::json;
use surehook_app::forges::{self, recovery};
use surehook_test_app::{ForgeSite, request, view};
use surehook_testkit::forge::{Dialect, Fault, TOKEN};
use surehook_testkit::receiver::MockResponse;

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

/// Records what a download that filled the disk would.
async fn set_assumed_need(site: &ForgeSite, bytes: u64) {
    let need = json!({ "needed_bytes": bytes });
    site.test.execute(&format!("UPDATE remotes SET first_fetch = first_fetch || '{need}'")).await;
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
    site.set_hook(&listener, &site.connect_without_fetching(json!({})).await);
    let git_requests = mock.counts().git;
    set_assumed_need(&site, PEBIBYTE_KIB << 10).await;
    test.run_scheduled_polls().await;
    assert_cleared(test, "forge_incomplete").await;

    test.run_scheduled_polls().await;
    let alert = assert_reported(test, "forge_incomplete").await.to_string();
    assert!(alert.contains("waits for 1048576.0 GiB of disk space"), "{alert}");

    // Only its webhook tells a branch at an old commit from history, even after the retention period.
    mock.git(HUGE, ["branch", "topic", &older]);
    for (event, body) in mock.push_hooks(HUGE, "refs/heads/topic", &"0".repeat(40), &older) {
        assert_eq!(mock.send_hook(event, body.to_string()).await.status, 202);
    }
    test.execute("UPDATE forge_reports SET received_at = now() - interval '60 days'").await;
    recovery::remove_expired(&test.app, 7).await.unwrap();
    test.run_scheduled_polls().await;
    assert_eq!(mock.counts().git, git_requests, "waiting costs no request");

    set_assumed_need(&site, 1).await;
    test.run_scheduled_polls().await;
    assert_eq!(site.events().await, ["acme/huge created topic"]);
    assert_cleared(test, "forge_incomplete").await;
}

#[tokio::test]
async fn a_listed_size_that_does_not_fit_prevents_no_fetch() {
    let site = site_with_huge_repository().await;
    assert_eq!(site.connect(json!({})).await["status"], "healthy");

    site.mock.commit(HUGE, "main");
    site.test.run_scheduled_polls().await;
    assert_eq!(site.events().await, ["acme/huge updated main"]);
}

#[tokio::test]
async fn a_manual_fetch_ignores_an_assumed_need_that_is_too_high() {
    let site = site_with_huge_repository().await;
    site.connect_without_fetching(json!({})).await;
    set_assumed_need(&site, PEBIBYTE_KIB << 10).await;
    site.test.run_scheduled_polls().await;
    assert_eq!(site.show().await["status"], "incomplete");

    site.fetch(HUGE).await;
    assert_eq!(site.show().await["status"], "healthy");
}

#[tokio::test]
async fn a_new_connection_warns_if_git_cannot_fetch() {
    for (status, warns) in [(None, false), (Some(403), true), (Some(502), true), (Some(429), false)] {
        let site = new_site(Dialect::Gitea).await;
        site.create("acme/a", &[]);
        site.create("acme/b", &[]);
        if let Some(status) = status {
            site.mock.fail(Fault::Route(".git", MockResponse::status(status)));
        }

        let add = json!({ "name": "acme", "kind": "gitea", "org": "acme", "url": site.mock.url(), "token": TOKEN });
        let added = Box::pin(forges::add(&site.test.app, request(add))).await.unwrap();
        let warnings = Vec::from_iter(added.warnings.iter().map(ToString::to_string));
        assert_eq!(warnings.iter().any(|warning| warning.contains("Git cannot fetch")), warns, "{warnings:?}");
        assert_eq!(added.value.forge.pending, 2, "the probe is no fetch");

        let requests = site.mock.requests();
        let is_probed = |name: &&str| requests.iter().any(|request| request.path.contains(name));
        assert_eq!(["a.git", "b.git"].into_iter().filter(is_probed).count(), 1);
    }
}
