//! The schedule of a comparison's reads: their backoff, their cost, the sweep, and the alerts when they fail.

use jiff::{SignedDuration, Timestamp};
use serde_json::json;
use surehook_app::forges::{self, SyncForge, recovery};
use surehook_test_app::{ForgeSite, request};
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::receiver::MockResponse;

use super::pull_requests::{APP, PullSite, minutes};
use crate::problems::{assert_cleared, assert_reported};

const SWEEP_IS_DUE: &str = "UPDATE forge_comparisons SET swept_at = now() - interval '10 minutes'";

fn requests_with(site: &ForgeSite, text: &str) -> usize {
    site.mock.requests().iter().filter(|request| request.path.contains(text)).count()
}

/// Registers further repositories, and fetches none.
async fn add_repositories(site: &ForgeSite, names: impl IntoIterator<Item = String>) {
    for name in names {
        site.mock.create(&name);
    }
    Box::pin(forges::sync(&site.test.app, "acme", SyncForge::default())).await.unwrap();
}

/// Lets the failure of a comparison last for six minutes, in which the repositories were listed.
async fn prolong_failure(site: &ForgeSite) {
    site.test.execute("UPDATE forge_comparisons SET failing_since = failing_since - interval '6 minutes'").await;
    site.test.run_triggered_polls().await;
    site.test.compare_pull_requests().await;
}

#[tokio::test]
async fn pull_requests_that_cannot_be_read_back_off_and_hold_up_no_other() {
    for status in [403, 500] {
        let pulls = PullSite::new(Dialect::Github).await;
        let ForgeSite { test, mock, .. } = &pulls.site;
        let _worker = test.start_worker();
        add_repositories(&pulls.site, ["acme/locked".to_owned()]).await;
        for _ in 0..5 {
            mock.open_pull("acme/locked", &"b".repeat(40), minutes(20));
        }
        mock.fail(Fault::Route("/locked/pulls/", MockResponse::status(status)));
        pulls.open("a", 10);
        assert_eq!(pulls.compare().await, ["ci opened 1 a*"], "{status}");
        test.run_next_comparisons().await;
        assert_eq!(requests_with(&pulls.site, "/locked/pulls/"), 5, "none is due again yet");

        pulls.push(1, "c", 5);
        assert_eq!(pulls.compare().await, ["ci updated 1 c*"], "{status}");
        let doubled = "SELECT count(*) FROM forge_pull_reads WHERE due_at > now() + interval '1 minute'";
        assert_eq!(test.count(doubled).await, 5);
        prolong_failure(&pulls.site).await;
        let alert = assert_reported(test, "recovery_failing").await.to_string();
        assert!(alert.contains("acme/locked#1"), "{alert}");

        // The failed reads are kept, although the search no longer lists them.
        mock.recover();
        assert_eq!(pulls.compare().await.len(), 5);
        assert_cleared(test, "recovery_failing").await;
    }
}

#[tokio::test]
async fn a_comparison_that_fails_in_the_database_opens_an_alert() {
    for (table, subject) in [("forge_pull_requests", "acme/app#1: "), ("forge_pull_reads", "acme: ")] {
        let pulls = PullSite::new(Dialect::Gitea).await;
        let test = &pulls.site.test;
        let _worker = test.start_worker();
        test.execute(&format!("ALTER TABLE {table} ADD CONSTRAINT broken CHECK (false)")).await;
        pulls.open("a", 10);
        pulls.assert_nothing_is_sent().await;
        assert_cleared(test, "recovery_failing").await;
        prolong_failure(&pulls.site).await;
        let alert = assert_reported(test, "recovery_failing").await.to_string();
        assert!(alert.contains(&format!("{subject}PostgreSQL query failed")), "{alert}");

        test.execute(&format!("ALTER TABLE {table} DROP CONSTRAINT broken")).await;
        assert_eq!(pulls.compare().await, ["ci opened 1 a*"]);
        assert_cleared(test, "recovery_failing").await;
    }
}

/// An endpoint also selects an event that only a redelivery can recover.
async fn site_that_needs_recovery() -> PullSite {
    let pulls = PullSite::new(Dialect::Github).await;
    let options = json!({ "repository": "acme/*", "format": "github", "event_types": ["release"] });
    pulls.site.test.add_endpoint("releases", &pulls.site.mock.url(), options).await;
    pulls
}

#[tokio::test]
async fn a_recovery_that_fails_in_the_database_opens_an_alert() {
    let pulls = site_that_needs_recovery().await;
    let test = &pulls.site.test;
    test.execute("ALTER TABLE forge_recovery ADD CONSTRAINT broken CHECK (hook_id IS NULL)").await;
    for _ in 0..2 {
        recovery::run_due(&test.app, true).await.unwrap();
    }
    let alert = assert_reported(test, "recovery_failing").await.to_string();
    assert!(alert.contains("PostgreSQL query failed"), "{alert}");
}

#[tokio::test]
async fn work_that_a_running_server_leaves_undone_is_overdue_unless_it_was_paused() {
    let pulls = site_that_needs_recovery().await;
    // With the lease below, a command would leave the first fetches to a server that does not exist.
    pulls.site.sync().await;
    let test = &pulls.site.test;
    test.compare_pull_requests().await;
    recovery::run_due(&test.app, true).await.unwrap();
    test.execute(
        "INSERT INTO storage_leases (storage_id, node, expires_at) SELECT storage_id, node, now() + interval '1 hour' FROM storages
             ON CONFLICT (storage_id) DO UPDATE SET expires_at = excluded.expires_at",
    )
    .await;
    for (late, work) in
        [("forge_comparisons SET next_run_at", "comparison"), ("forge_recovery SET started_at", "recovery")]
    {
        test.execute(&format!("UPDATE {late} = now() - interval '1 hour'")).await;
        let alert = assert_reported(test, "recovery_failing").await.to_string();
        assert!(alert.contains(&format!("the {work} of")), "{alert}");
        for paused in [true, false] {
            pulls.site.update(json!({ "paused": paused })).await;
            assert_cleared(test, "recovery_failing").await;
            if paused {
                test.execute(&format!("UPDATE {late} = now() - interval '1 hour'")).await;
            }
        }
    }
}

#[tokio::test]
async fn without_a_search_each_run_lists_its_share_of_the_repositories() {
    let pulls = PullSite::new(Dialect::Gitlab).await;
    let ForgeSite { test, mock, .. } = &pulls.site;
    let _worker = test.start_worker();
    add_repositories(&pulls.site, (1..16).map(|number| format!("acme/other-{number}"))).await;
    Box::pin(forges::update(&test.app, "acme", request(json!({ "interval_s": 300 })))).await.unwrap();
    // A user's namespace has no list of all merge requests.
    mock.fail(Fault::Route("/groups/acme/merge_requests", MockResponse::status(404)));
    mock.open_pull("acme/other-15", &"a".repeat(40), minutes(10));
    // The second run finds the pull request. The third follows early to read it again, and lists nothing. A push then
    // leaves it to the fourth, which keeps the usual interval.
    for run in 1..=4 {
        if run == 3 {
            mock.update_pull("acme/other-15", 1, minutes(5), |pull| pull.head = "b".repeat(40));
        }
        let before = requests_with(&pulls.site, "merge_requests?");
        test.execute("UPDATE forge_pull_reads SET due_at = now() WHERE due_at > now()").await;
        test.run_next_comparisons().await;
        assert_eq!(pulls.new_requests().await.len(), usize::from(run == 4), "run {run}");
        assert_eq!(requests_with(&pulls.site, "merge_requests?") - before, if run == 3 { 0 } else { 1 + 8 });
        surehook_store::installation::clock::correct(&test.database).await.unwrap();
        let waiting = "SELECT count(*) FROM forge_comparisons WHERE next_run_at > now() + interval '4 minutes'";
        assert_eq!(test.count(waiting).await, i64::from(run != 2), "run {run}");
    }
}

#[tokio::test]
async fn repositories_that_cannot_be_listed_hold_up_no_other() {
    let pulls = PullSite::new(Dialect::Gitea).await;
    let ForgeSite { test, mock, .. } = &pulls.site;
    let _worker = test.start_worker();
    let refused = (0..6).map(|number| format!("acme/search-{number}"));
    add_repositories(&pulls.site, refused.chain(["acme/last".to_owned()])).await;
    // This refuses the search of the organization, and six repositories.
    mock.fail(Fault::Route("/search", MockResponse::status(403)));
    mock.open_pull("acme/last", &"a".repeat(40), minutes(10));
    assert_eq!(pulls.compare().await, ["ci opened 1 a*"]);
    assert_eq!(test.count("SELECT count(*) FROM forge_comparisons WHERE last_error LIKE 'acme/search-0:%'").await, 1);
}

#[tokio::test]
async fn a_push_that_gitlab_does_not_date_is_sent_unless_its_webhook_arrives() {
    for has_webhook in [false, true] {
        let pulls = PullSite::new(Dialect::Gitlab).await;
        let ForgeSite { test, mock, .. } = &pulls.site;
        let _worker = test.start_worker();
        let number = pulls.open("a", 1);
        pulls.send_hook(number, "opened").await;
        assert_eq!(pulls.compare().await, ["ci opened 1 a"]);
        mock.push_to_pull(APP, number, &"b".repeat(40), SignedDuration::from_secs(25));
        // Its age is unknown, so its webhook gets the usual time from now on.
        test.run_next_comparisons().await;
        assert_eq!(pulls.new_requests().await, Vec::<String>::new());
        if has_webhook {
            pulls.send_hook(number, "synchronize").await;
        }
        assert_eq!(pulls.compare().await, [if has_webhook { "ci updated 1 b" } else { "ci updated 1 b*" }]);
        pulls.assert_nothing_is_sent().await;
    }
}

#[tokio::test]
async fn a_head_that_has_the_date_of_an_earlier_change_is_left_to_its_webhook() {
    let pulls = PullSite::new(Dialect::Gitea).await;
    let test = &pulls.site.test;
    let _worker = test.start_worker();
    let number = pulls.open("a", 10);
    pulls.send_hook(number, "opened").await;
    assert_eq!(pulls.compare().await, ["ci opened 1 a"]);

    // The date is that of a comment. The second push replaces the first one just before its wait ends.
    for head in ["b", "c"] {
        pulls.push(number, head, 5);
        test.execute("UPDATE forge_pull_reads SET due_at = now()").await;
        let started: Timestamp = test.sql.query_one("SELECT now()", &[]).await.unwrap().get(0);
        test.run_next_comparisons().await;
        let due_at: Timestamp = test.sql.query_one("SELECT due_at FROM forge_pull_reads", &[]).await.unwrap().get(0);
        assert!(due_at >= started + SignedDuration::from_secs(10), "{head}");
    }
    pulls.push(number, "c", 1);
    pulls.send_hook(number, "synchronize").await;
    assert_eq!(pulls.compare().await, ["ci updated 1 c"]);
}

#[tokio::test]
async fn an_opening_or_reopening_waits_only_if_its_head_is_new() {
    let pulls = PullSite::new(Dialect::Gitea).await;
    let test = &pulls.site.test;
    let _worker = test.start_worker();
    let [unchanged, pushed] = [(); 2].map(|()| pulls.open("a", 30));
    assert_eq!(pulls.compare().await.len(), 2);
    for number in [unchanged, pushed] {
        pulls.set_open(number, false, 10);
    }
    assert_eq!(pulls.compare().await.len(), 2);

    for number in [unchanged, pushed] {
        pulls.set_open(number, true, 5);
    }
    pulls.push(pushed, "b", 5);
    pulls.open("c", 5);
    test.run_next_comparisons().await;
    assert_eq!(pulls.new_requests().await, ["ci reopened 1 a*"]);
    assert_eq!(pulls.compare().await, ["ci opened 3 c*", "ci reopened 2 b*"]);
}

#[tokio::test]
async fn the_sweep_finds_what_a_stalled_search_omits() {
    let pulls = PullSite::new(Dialect::Gitlab).await;
    let ForgeSite { test, mock, .. } = &pulls.site;
    let _worker = test.start_worker();
    let [pushed, closed, _] = [(); 3].map(|()| pulls.open("a", 50));
    assert_eq!(pulls.compare().await.len(), 3);
    mock.set_search_stalled(true);
    pulls.push(pushed, "b", 30);
    pulls.set_open(closed, false, 30);
    pulls.open("c", 30);
    pulls.assert_nothing_is_sent().await;

    test.execute(SWEEP_IS_DUE).await;
    test.execute("UPDATE forge_budgets SET spent_until = now() + interval '8 minutes'").await;
    pulls.assert_nothing_is_sent().await;
    test.execute("UPDATE forge_budgets SET spent_until = now()").await;
    assert_eq!(pulls.compare().await, ["ci closed 2 a*", "ci opened 4 c*", "ci updated 1 b*"]);

    test.execute(SWEEP_IS_DUE).await;
    let before = mock.counts().api;
    pulls.assert_nothing_is_sent().await;
    assert_eq!(mock.counts().api - before, 2, "one search and one list");
}

#[tokio::test]
async fn the_sweep_reads_neither_a_deleted_pull_request_again_nor_the_old_ones_of_a_new_repository() {
    let pulls = PullSite::new(Dialect::Github).await;
    let ForgeSite { test, mock, .. } = &pulls.site;
    let _worker = test.start_worker();
    pulls.open("a", 50);
    assert_eq!(pulls.compare().await, ["ci opened 1 a*"]);
    add_repositories(&pulls.site, ["acme/transferred".to_owned()]).await;
    mock.open_pull("acme/transferred", &"b".repeat(40), minutes(40));
    mock.fail(Fault::Route("/app/pulls", MockResponse::status(404)));
    for _ in 0..3 {
        test.execute(SWEEP_IS_DUE).await;
        pulls.assert_nothing_is_sent().await;
    }
    assert_eq!(["/app/pulls/1", "/transferred/pulls?"].map(|route| requests_with(&pulls.site, route)), [3, 3]);
}

#[tokio::test]
async fn a_long_first_comparison_reads_each_page_of_its_search_once() {
    let pulls = PullSite::new(Dialect::Github).await;
    let ForgeSite { test, mock, .. } = &pulls.site;
    let _worker = test.start_worker();
    mock.set_page_size_max(25);
    // One run reads at most 100.
    for _ in 0..110 {
        pulls.open("a", 120);
    }
    let mut runs = 0;
    while test.count("SELECT count(*) FROM forge_pull_requests").await < 110 {
        pulls.assert_nothing_is_sent().await;
        runs += 1;
        assert!(runs < 20, "it makes no progress");
    }
    assert_eq!(["/search/", "/pulls/"].map(|route| requests_with(&pulls.site, route)), [5, 110]);
    pulls.push(110, "b", 1);
    assert_eq!(pulls.compare().await, ["ci updated 110 b*"]);
}

#[tokio::test]
async fn the_first_comparison_does_not_read_old_pull_requests_whose_heads_are_listed() {
    let pulls = PullSite::new(Dialect::Github).await;
    let ForgeSite { test, mock, .. } = &pulls.site;
    let _worker = test.start_worker();
    // The search has room for ten pages, so the repository is listed instead.
    mock.set_page_size_max(2);
    for _ in 0..21 {
        pulls.open("a", 120);
    }

    pulls.assert_nothing_is_sent().await;
    assert_eq!(requests_with(&pulls.site, "/pulls/"), 0);

    pulls.push(21, "b", 1);
    assert_eq!(pulls.compare().await, ["ci updated 21 b*"]);
}
