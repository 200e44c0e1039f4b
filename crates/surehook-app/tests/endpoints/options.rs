//! The groups of an endpoint's options: their defaults, their own columns, and stored choices of a later release.

use serde_json::{Value, json};
use surehook_app::endpoints::{self, EndpointQuery, OptionsView};
use surehook_outbox::model::endpoint::EndpointChange;
use surehook_store::endpoints::build_policies;
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::receiver::{Receiver, Request};

/// The URL gets no request, because no worker runs.
const URL: &str = "http://127.0.0.1:1/";

/// Stores a word as a later release would, whose migration has widened the constraint.
async fn store_unknown_word(test: &TestApp, endpoint: &str, column: &str) {
    test.execute(&format!(
        "ALTER TABLE endpoints DROP CONSTRAINT IF EXISTS endpoints_{column}_check;
         UPDATE endpoints SET {column} = 'later', updated_at = clock_timestamp() WHERE name = '{endpoint}'"
    ))
    .await;
}

async fn shown(test: &TestApp, name: &str) -> Value {
    view(endpoints::show(&test.app, name).await.unwrap())
}

#[tokio::test]
async fn the_columns_have_the_defaults_of_the_tables_of_options() {
    let test = TestApp::new().await;
    test.execute(&format!("INSERT INTO endpoints (name, url, secret) VALUES ('ci', '{URL}', 's')")).await;
    let stored = endpoints::show(&test.app, "ci").await.unwrap().endpoint.record.options;
    assert_eq!(json!(stored), json!(OptionsView::default()));
}

#[tokio::test]
async fn a_change_through_the_library_keeps_the_routing_and_the_policy_about_builds() {
    let test = TestApp::new().await;
    let options = json!({
        "repository": "team/*", "branches": ["main"], "send": "if-missing", "expect_status": "ci/*", "expect_within_s": 7,
        "expect_result_within_s": 8, "expect_builds": "usual", "expect_pull_requests": "none", "expect_build_per": "commit",
    });
    test.add_endpoint("ci", URL, options).await;
    let columns = "SELECT count(*) FROM endpoints
                    WHERE (send, expect_status, expect_within_s, expect_result_within_s) = ('if-missing', 'ci/*', 7, 8)
                      AND (expect_builds, expect_pull_requests, expect_build_per) = ('usual', 'none', 'commit')
                      AND routing #>> '{filter,branches,0}' = 'main'";
    assert_eq!(test.count(columns).await, 1);

    let change = EndpointChange { max_attempts: Some(9), ..EndpointChange::default() };
    surehook_outbox::store::endpoints::set(&test.database, "ci", change).await.unwrap();
    assert_eq!(test.count(&format!("{columns} AND max_attempts = 9")).await, 1);
}

#[tokio::test]
async fn an_unknown_choice_reads_as_the_strictest_and_is_never_overwritten_silently() {
    let test = TestApp::new().await;
    test.add_endpoint("other", URL, json!({ "repository": "team/*", "expect_status": "*" })).await;
    for (column, lenient, strictest) in [
        ("send", "always", "never"),
        ("on_dead", "skip", "block"),
        ("conflict", "success", "strike"),
        ("not_found", "auto", "reject"),
        ("expect_builds", "usual", "all"),
        ("expect_pull_requests", "none", "all"),
        ("expect_build_per", "commit", "ref"),
    ] {
        test.add_endpoint(column, URL, json!({ "repository": "team/*", "expect_status": "*" })).await;
        store_unknown_word(&test, column, column).await;

        let endpoint = shown(&test, column).await;
        assert_eq!(endpoint[column], strictest);
        assert!(endpoint["last_error"].as_str().unwrap().contains(r#""later""#), "{endpoint}");
        let listed = endpoints::list_matching(&test.app, EndpointQuery::default()).await.unwrap();
        let policies = build_policies::in_force(&test.database).await.unwrap();
        assert_eq!(policies.len(), listed.len(), "every endpoint still expects its builds");
        let policy = policies.iter().find(|policy| policy.endpoint_name == column).unwrap();
        assert_eq!(policy.may_rescue(), column != "send" && !column.starts_with("expect_"), "{column}");

        let refused = endpoints::update(&test.app, column, request(json!({ "max_attempts": 9 }))).await;
        assert!(refused.err().unwrap().to_string().contains(r#""later""#), "{column}");
        let kept = format!("SELECT count(*) FROM endpoints WHERE {column} = 'later' AND max_attempts = 5");
        assert_eq!(test.count(&kept).await, 1, "{column}");

        endpoints::update(&test.app, column, request(json!({ column: lenient }))).await.unwrap();
        let endpoint = shown(&test, column).await;
        assert_eq!((&endpoint[column], &endpoint["last_error"]), (&json!(lenient), &Value::Null));
    }
}

#[tokio::test]
async fn an_unknown_way_of_sending_holds_the_deliveries_of_that_endpoint_alone() {
    let test = TestApp::new().await;
    let [held, other] = [Receiver::accepting().await, Receiver::accepting().await];
    test.add_endpoint("held", &held.url("/"), json!({ "aggregate_id": "order" })).await;
    test.add_endpoint("other", &other.url("/"), json!({ "aggregate_id": "order" })).await;
    store_unknown_word(&test, "held", "send").await;

    let _worker = test.start_worker();
    for number in 1..=2 {
        test.execute(&format!("SELECT outbox_publish('Paid', 'order', '{number}')")).await;
        other.wait_for(number).await;
    }
    assert!(held.requests().is_empty());

    endpoints::update(&test.app, "held", request(json!({ "send": "always" }))).await.unwrap();
    assert_eq!(Vec::from_iter(held.wait_for(2).await.iter().map(Request::text)), ["1", "2"]);
}
