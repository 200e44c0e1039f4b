//! Events that reach an endpoint after they were recorded: by a backfill, or from a producer that only speaks SQL.

use serde_json::{Value, json};
use surehook_app::deliveries::replay::{self, ReplayOptions};
use surehook_app::endpoints::backfill;
use surehook_app::time;
use surehook_outbox::store::jobs::{self, Stepped};
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::receiver::MockResponse;
use uuid::Uuid;

use super::Site;
use crate::operations::{HOUR_AGO, error_text, pause_endpoint};

fn last_hour() -> Value {
    json!({ "since": HOUR_AGO })
}

async fn preview(site: &Site, endpoint: &str, options: Value) -> Value {
    view(backfill::preview(&site.app.app, endpoint, request(options)).await.unwrap())
}

/// Starts a backfill of the last hour without running it, and returns its warning about the order, if any.
async fn order_warning(site: &Site, endpoint: &str) -> String {
    let started = view(backfill::start(&site.app.app, endpoint, request(last_hour())).await.unwrap());
    started["order_warning"].as_str().unwrap_or_default().to_owned()
}

/// Records the events `numbers` of one aggregate in one call, so that they share a timestamp. Every 60th is for `main`.
async fn record(app: &TestApp, numbers: std::ops::RangeInclusive<i32>) {
    let sql = "SELECT outbox_enqueue_many(array_agg('RepositoryPushed'::text), array_agg('other'::text), array_agg(payload ORDER BY n))
                 FROM generate_series($1::integer, $2) AS n, convert_to(json_build_object(
                      'n', n::text, 'ref', CASE n % 60 WHEN 0 THEN 'refs/heads/main' ELSE 'refs/heads/topic' END)::text, 'UTF8') AS payload";
    app.sql.execute(sql, &[numbers.start(), numbers.end()]).await.unwrap();
}

#[tokio::test]
async fn a_backfill_renders_and_filters_events_of_the_first_release() {
    let site = Site::new().await;
    let work = site.checkout().await;
    let first = site.push_file(&work, "a").await;
    site.push(&work, "main:topic").await;
    let second = site.push_file(&work, "b").await;
    site.settled(3).await;
    let remove_urls = "UPDATE outbox_events SET payload = convert_to(
        (convert_from(payload, 'UTF8')::jsonb #- '{repository,web_url}' #- '{repository,clone_url}')::text, 'UTF8')";
    site.app.execute(remove_urls).await;
    site.app.execute("UPDATE storages SET public_url = 'https://git.example.com'").await;

    for format in ["native", "github", "gitea", "gitlab", "slack"] {
        site.add(format, json!({ "format": format, "branches": ["main"], "backfill_since": HOUR_AGO })).await;
    }
    let template = r#"{"after": {{ after }}, "url": {{ repository.clone_url }}}"#;
    site.add("template", json!({ "body_template": template, "branches": ["main"], "backfill_since": HOUR_AGO })).await;
    let third = site.push_file(&work, "c").await;
    site.settled(4).await;

    for name in ["native", "github", "gitea", "gitlab", "template"] {
        assert_eq!(site.field(name, "after"), [&*first, &second, &third], "{name}");
    }
    assert_eq!(site.requests("slack").len(), 3);
    let clone_url = "https://git.example.com/team/app.git";
    assert_eq!(site.bodies("github")[0]["repository"]["clone_url"], clone_url);
    assert_eq!(site.field("template", "url")[0], clone_url);
}

#[tokio::test]
async fn a_backfill_after_widening_a_subscription_sends_only_what_is_missing() {
    let site = Site::new().await;
    site.add("ci", json!({ "format": "github", "branches": ["main"] })).await;
    site.add("other", json!({ "format": "github" })).await;
    let work = site.checkout().await;
    site.push_file(&work, "a").await;
    site.push(&work, "main:topic").await;
    site.settled(2).await;
    assert_eq!(preview(&site, "ci", last_hour()).await["items"], 0);

    site.set("ci", json!({ "clear_filters": true, "event_types": ["*"] })).await;
    assert_eq!(preview(&site, "ci", last_hour()).await["items"], 3);
    assert_eq!(site.app.backfill("ci", last_hour()).await["items_done"], 3);
    assert_eq!(site.app.backfill("ci", last_hour()).await["items_done"], 0);
    site.settled(2).await;
    assert_eq!(site.field("ci", "ref"), ["refs/heads/main", "main", "topic", "refs/heads/topic"]);
}

#[tokio::test]
async fn a_backfill_after_a_filter_fix_does_not_roll_a_ref_back() {
    let site = Site::new().await;
    site.add("plain", json!({ "branches": ["mian"] })).await;
    site.add("unordered", json!({ "branches": ["mian"], "ordered": false })).await;
    site.add("github", json!({ "branches": ["mian"], "format": "github" })).await;
    let work = site.checkout().await;
    let first = site.push_file(&work, "a").await;
    let second = site.push_file(&work, "b").await;
    site.push(&work, "main~1:refs/heads/topic").await;
    site.settled(3).await;
    site.set("plain", json!({ "clear_filters": true })).await;
    site.set("unordered", json!({ "clear_filters": true })).await;
    site.set("github", json!({ "branches": ["*"] })).await;
    let newest = site.push_file(&work, "c").await;
    site.settled(4).await;

    for name in ["plain", "unordered", "github"] {
        let counted = preview(&site, name, last_hour()).await;
        let job = site.app.backfill(name, last_hour()).await;
        site.settled(4).await;
        assert_eq!(site.field(name, "ref"), ["refs/heads/main", "refs/heads/topic"], "{name}");
        assert_eq!([&counted["items"], &counted["outdated"]], [1, 2], "{name}");
        assert_eq!([&job["items_total"], &job["items_done"], &job["skipped"]["outdated"]], [3, 1, 2], "{name}");
        assert_eq!(site.app.backfill(name, last_hour()).await["skipped"]["outdated"], 2, "{name}");

        let forced = json!({ "since": HOUR_AGO, "force": true });
        assert_eq!(preview(&site, name, forced.clone()).await["items"], 2);
        site.app.backfill(name, forced).await;
        site.settled(4).await;
        assert_eq!(site.field(name, "after"), [&*newest, &first, &first, &second], "{name}");
    }
}

#[tokio::test]
async fn a_backfill_warns_if_an_old_event_follows_a_newer_one() {
    let site = Site::new().await;
    for name in ["filtered", "unfiltered", "unchanged"] {
        site.add(name, json!({ "tags": ["v2*"] })).await;
    }
    site.add("unused", json!({ "tags": ["x*"] })).await;
    let work = site.checkout().await;
    site.push_file(&work, "a").await;
    for (events, tag) in [(2, "main:refs/tags/vendor"), (3, "main:refs/tags/v2.0")] {
        site.push(&work, tag).await;
        site.settled(events).await;
    }
    for (name, filter, is_late) in [
        ("filtered", json!({ "tags": ["v*"] }), true),
        ("unfiltered", json!({ "clear_filters": true }), true),
        ("unchanged", json!({ "tags": ["v2*"] }), false),
        ("unused", json!({ "tags": ["v*"] }), false),
    ] {
        site.set(name, filter).await;
        let warning = order_warning(&site, name).await;
        assert_eq!(warning.contains("will arrive after a newer event"), is_late, "{name}: {warning}");
        site.settled(3).await;
        let repeated = order_warning(&site, name).await;
        assert!(!repeated.contains("after a newer event"), "{name}: {repeated}");
    }
    assert_eq!(site.field("filtered", "ref"), ["refs/tags/v2.0", "refs/tags/vendor"]);
}

#[tokio::test]
async fn a_backfill_starts_without_routing_all_of_its_events() {
    let site = Site::new().await;
    record(&site.app, 1..=539).await;
    site.add("ci", json!({ "repository": "*", "branches": ["main"] })).await;
    record(&site.app, 540..=540).await;
    site.settled(540).await;
    let warning = order_warning(&site, "ci").await;
    assert!(warning.contains("may arrive after a newer event"), "{warning}");
}

#[tokio::test]
async fn a_newer_push_outdates_a_delivery_in_another_lane_or_far_back() {
    let site = Site::new().await;
    site.receiver.set_script(|request| MockResponse::status(if request.path == "/missing" { 404 } else { 200 }));
    site.try_add("dead", &site.receiver.url("/missing"), json!({ "ordered": false, "max_attempts": 1 })).await.unwrap();
    site.add("unordered", json!({ "ordered": false })).await;
    site.add("busy", json!({})).await;
    let work = site.checkout().await;
    site.push_file(&work, "a").await;
    site.deliver_until("(SELECT count(*) FROM outbox_dlq) = 1").await;
    site.deliver_until("(SELECT count(*) FROM outbox_status WHERE status = 'published') = 2").await;
    site.set("dead", json!({ "url": site.receiver.url("/dead") })).await;
    pause_endpoint(&site.app, "busy").await;
    site.push(&work, "main:refs/heads/topic").await;
    site.push_file(&work, "b").await;
    site.deliver_until("(SELECT count(*) FROM outbox_status WHERE status = 'published') = 6").await;
    for name in ["dead", "unordered"] {
        pause_endpoint(&site.app, name).await;
    }
    let others =
        "SELECT outbox_enqueue('Other', aggregate_id, '{}') FROM (SELECT aggregate_id FROM outbox_events LIMIT 1) AS e,
                         generate_series(1, 1001)";
    site.app.execute(others).await;

    let delivery = async |name: &str, nth: i64| {
        let sql =
            "SELECT delivery_id FROM outbox_status WHERE endpoint_name = $1 ORDER BY created_at LIMIT 1 OFFSET $2";
        site.app.sql.query_one(sql, &[&name, &nth]).await.unwrap().get::<_, Uuid>(0)
    };
    let app = &site.app.app;
    for (name, error) in [
        ("dead", replay::one(app, delivery("dead", 0).await, ReplayOptions::default()).await.err()),
        ("unordered", replay::redeliver(app, delivery("unordered", 0).await, ReplayOptions::default()).await.err()),
        ("busy", replay::redeliver(app, delivery("busy", 0).await, ReplayOptions::default()).await.err()),
    ] {
        let error = error_text(error.expect(name));
        assert!(error.contains("newer event for refs/heads/main"), "{name}: {error}");
    }
    let topic = delivery("unordered", 1).await;
    replay::redeliver(app, topic, ReplayOptions::default()).await.expect("topic has no newer push");
}

#[tokio::test]
async fn a_backfill_advances_through_long_runs_of_filtered_events() {
    let site = Site::new().await;
    record(&site.app, 1..=200).await;
    site.add("ci", json!({ "repository": "*", "branches": ["main"] })).await;
    assert_eq!(preview(&site, "ci", last_hour()).await["items"], 3);
    let job = site.app.backfill("ci", json!({ "since": HOUR_AGO, "rate": 10 })).await;
    site.settled(200).await;
    assert_eq!(site.field("ci", "n"), ["60", "120", "180"]);
    assert_eq!([&job["items_total"], &job["items_done"], &job["skipped"]["filtered"]], [200, 3, 197]);
}

#[tokio::test]
async fn events_recorded_with_sql_are_routed_in_order() {
    let site = Site::new().await;
    site.add("filtered", json!({ "repository": "*", "branches": ["main"], "ordered": false })).await;
    site.add("template", json!({ "aggregate_id": "other", "body_template": r#"{"number": "{{ n }}"}"# })).await;
    for numbers in [1..=70, 71..=71, 72..=130] {
        record(&site.app, numbers).await;
    }
    site.settled(130).await;
    assert_eq!(site.field("filtered", "n"), ["60", "120"]);
    assert_eq!(site.field("template", "number"), (1..=130).map(|n| n.to_string()).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_waiting_event_survives_a_worker_without_a_router_and_a_narrower_backfill() {
    let site = Site::new().await;
    site.add("ci", json!({ "repository": "*", "branches": ["main"] })).await;
    record(&site.app, 59..=61).await;
    let database = &site.app.database;
    assert_eq!(jobs::release_lane(database, None, &mut Uuid::nil()).await.unwrap(), None);
    let now = time::now(&site.app.app).await.unwrap();
    backfill::start(&site.app.app, "ci", request(json!({ "since": now }))).await.unwrap();
    assert!(matches!(
        jobs::step(database, None, |_, _| None, "test", None).await.unwrap(),
        Stepped::Nothing { due_in: None }
    ));

    site.settled(3).await;
    assert_eq!(site.field("ci", "n"), ["60"]);
}
