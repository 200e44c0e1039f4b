//! The list of pushes has each push and pull request once, and its cost does not depend on the history.

use serde_json::json;
use surehook_app::pushes::list;
use surehook_app::{App, PageRequest};
use surehook_runtime::Database;
use surehook_test_app::{TestApp, request};
use surehook_web::WebState;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::browser::Browser;
use crate::support::test_app;

/// Each page, with the number of changes that it shows.
const PAGES: &[(&str, usize)] = &[
    ("", 5),
    ("pushes", 30),
    ("pushes?repository=busy", 30),
    ("pushes?repository=dormant", 2),
    ("pushes?repository=busy&since=90m", 2),
    ("pushes?ref=lost", 1),
    ("builds?state=missing&endpoint=ci", 1),
    ("builds?state=dismissed", 0),
    ("builds?repository=dormant", 2),
    ("builds?state=failed", 30),
    ("builds?state=failed&repository=dormant", 1),
    ("builds?state=passed&endpoint=ci", 30),
    ("builds?state=covered", 0),
    ("builds?state=missed", 1),
    ("builds?state=rescued", 0),
    ("builds?ref=lost", 1),
    ("builds?state=failed&ref=lost", 0),
];

/// An installation with 100 changes. No worker runs, so the URL gets no request.
async fn seeded() -> TestApp {
    let test = test_app().await;
    test.add_endpoint(
        "ci",
        "http://127.0.0.1:1/",
        json!({ "repository": "*", "expect_status": "ci/*", "send": "if-missing" }),
    )
    .await;
    for name in ["busy", "dormant"] {
        test.create_repository(name).await;
    }
    {
        let checkout = test.checkout("busy").await;
        checkout.commit("file", "text").await;
        test.push(&checkout, "HEAD:refs/heads/main").await;
    }
    test.execute(
        "CREATE TABLE template AS SELECT convert_from(payload, 'UTF8')::jsonb AS push FROM outbox_events;
         TRUNCATE outbox_events, outbox_deliveries",
    )
    .await;
    add_history(&test, 1, 100).await;
    test
}

async fn add_history(test: &TestApp, first: u32, last: u32) {
    let sql = include_str!("list.sql").replace(":first", &first.to_string()).replace(":last", &last.to_string());
    test.execute(&sql).await;
}

/// The rows and index entries that were read from the tables that grow. A connection reports them when it closes.
async fn rows_read(test: &TestApp) -> i64 {
    test.database.close().await;
    let connections =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'";
    test.until(&format!("({connections}) = 1")).await;
    let sql = "SELECT sum(pg_stat_get_tuples_returned(oid))::bigint FROM pg_class
                WHERE relispartition OR relname ~ '^(expected_builds|commit_statuses|pull_request_changes)'";
    test.count(sql).await
}

async fn read_each_page(mut test: TestApp) -> (TestApp, Vec<i64>) {
    let mut costs = Vec::new();
    for (path, shown) in PAGES {
        let before = rows_read(&test).await;
        test.database = Database::connect(test.database_url(), "test", 2).unwrap();
        test.app = App::new(test.database.clone());
        test = test.with_router(|app| {
            surehook_web::router(WebState::new(app, String::new(), TaskTracker::new(), CancellationToken::new()))
        });
        let page = Browser::sign_in(&test).await.page(&format!("/-/{path}")).await;
        let badges = ["Passed", "Failed", "Missing"].map(|word| page.matches(&format!("\">{word}</span>")).count());
        let results: usize = badges.iter().sum();
        assert_eq!(results, *shown, "{path}: {page}");
        costs.push(rows_read(&test).await - before);
    }
    (test, costs)
}

#[tokio::test]
async fn no_page_reads_more_rows_at_ten_times_the_history() {
    let test = seeded().await;
    // The overview samples an endpoint's newest 300 builds, so its cost grows up to that size.
    add_history(&test, 101, 300).await;
    let (test, small) = read_each_page(test).await;
    add_history(&test, 301, 3_000).await;
    let (_test, large) = read_each_page(test).await;
    println!("rows read: {small:?}, then {large:?}");
    for (index, (path, shown)) in PAGES.iter().enumerate() {
        assert!((*shown as i64..=small[index]).contains(&large[index]), "/-/{path}");
    }
}

#[tokio::test]
async fn each_change_is_listed_once_and_other_events_are_not() {
    let test = seeded().await;
    for (query, last) in [(json!({}), 100), (json!({ "repository": "busy" }), 98)] {
        let mut numbers: Vec<u32> = Vec::new();
        let mut page = PageRequest::first(13);
        loop {
            let found = Box::pin(list::list(&test.app, request(query.clone()), page.clone())).await.unwrap();
            for event in found.items {
                numbers.push(event.change.unwrap().title.trim_start_matches("Change ").parse().unwrap());
            }
            page.cursor = found.next_cursor;
            if page.cursor.is_none() {
                break;
            }
        }
        let mut expected = Vec::from_iter(1..=last);
        expected.sort_by_key(|number: &u32| (number / 3, number.is_multiple_of(5)));
        assert_eq!(numbers, expected, "{query}");
    }

    let reader = Browser::with_token(&test, json!({ "read": ["dormant"] })).await;
    let page = reader.page("/-/pushes").await;
    assert_eq!(page.matches(">Change ").count(), 2, "{page}");
    let admin = Browser::sign_in(&test).await;
    let page = admin.page("/-/events").await;
    assert!(page.contains("order.paid") && page.contains("hides 20 forge") && !page.contains("gitea.status"), "{page}");
    assert!(admin.page("/-/events?show=all").await.contains("gitea.status"));
    // Every build started before its push was captured.
    let page = admin.page("/-/").await;
    assert!(page.contains("state=seen&amp;since=24h\">68<") && page.contains("Before surehook saw"), "{page}");

    test.execute("DELETE FROM outbox_events WHERE event_type <> 'order.paid'").await;
    let page = admin.page("/-/builds?state=missing").await;
    assert!(page.contains("Push to lost") && page.contains("builds/dismiss"), "{page}");
    test.execute("DELETE FROM expected_builds").await;
    let page = admin.page("/-/").await;
    assert!(page.contains("order.paid") && page.contains("<dt>Delivered") && !page.contains("<dt>Builds"), "{page}");
}

#[tokio::test]
async fn only_the_first_hundred_changes_of_a_page_have_an_outcome() {
    let test = seeded().await;
    add_history(&test, 101, 102).await;
    let token = test.token(json!({ "is_admin": true })).await;
    for list in ["events?outcomes=true&limit=500", "builds?limit=500"] {
        let page = test.call(&token, "GET", &format!("/api/v1/{list}"), None).await.json();
        assert_eq!(page["items"].as_array().unwrap().iter().filter(|item| item["outcome"].is_object()).count(), 100);
    }
}

#[tokio::test]
async fn a_push_without_a_number_is_not_repeated_on_the_next_page() {
    use surehook_store::pushes::list::keys;

    let test = test_app().await;
    test.execute("SELECT outbox_enqueue('RepositoryPushed', 'of-an-application', '{}'::bytea)").await;
    let first = keys(&test.database, None, None, 1).await.unwrap();
    assert_eq!(first.len(), 1);
    assert_eq!(keys(&test.database, None, first.last(), 1).await.unwrap(), []);
}
