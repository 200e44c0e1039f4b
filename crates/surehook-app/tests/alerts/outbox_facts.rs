//! The facts that the checks read from the outbox's tables, and what reading them costs.

use surehook_app::alerts::overview;
use surehook_app::alerts::sql::failures::{self, Undelivered};
use surehook_app::alerts::sql::{diagnostics, jobs};
use surehook_app::health::sql::delivery;
use surehook_runtime::Database;
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver};

const ADD_ENDPOINT: &str = "INSERT INTO endpoints (name, url, secret) VALUES ('ci', 'http://127.0.0.1:9/', 's')";

#[tokio::test]
async fn a_monitor_that_started_on_empty_tables_reads_one_delivery_of_each_lane() {
    let test = TestApp::isolated().await;
    test.execute(ADD_ENDPOINT).await;
    test.execute("VACUUM ANALYZE outbox_deliveries").await;
    // One connection, which keeps its plans.
    let database = Database::connect(test.database_url(), "monitor", 1).unwrap();
    let mut session = database.session().await.unwrap();
    delivery::sample(&session).await.unwrap();
    test.execute(
        "SELECT outbox_enqueue('Paid', n::text, 'data') FROM generate_series(1, 200) AS n, generate_series(1, 2)",
    )
    .await;

    let transaction = session.transaction().await.unwrap();
    let rows_read = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))::bigint FROM pg_class
                      WHERE relname ~ '^outbox_deliveries'";
    let before: i64 = transaction.query_one(rows_read, &[]).await.unwrap().get(0);
    let facts = delivery::sample(&transaction).await.unwrap();
    assert!(facts.oldest_pending_age(|_| true).is_some());
    assert_eq!(transaction.query_one(rows_read, &[]).await.unwrap().get::<_, i64>(0) - before, 200);
}

#[tokio::test]
async fn the_periodic_checks_do_not_visit_idle_endpoints() {
    let test = TestApp::isolated().await;
    test.execute(
        "INSERT INTO endpoints (name, url, secret, aggregate_group)
         SELECT 'e' || n, 'http://receiver.invalid/', 's', 'c' || n FROM generate_series(1, 1000) AS n;
         SELECT outbox_enqueue('T', 'c7/a', '1')",
    )
    .await;

    let mut session = test.database.session().await.unwrap();
    let transaction = session.transaction().await.unwrap();
    let sql = "SELECT sum(pg_stat_get_xact_numscans(oid))::bigint FROM pg_class
                WHERE relnamespace = current_schema()::regnamespace";
    let before: i64 = transaction.query_one(sql, &[]).await.unwrap().get(0);
    let facts = delivery::sample(&transaction).await.unwrap();
    let scans = transaction.query_one(sql, &[]).await.unwrap().get::<_, i64>(0) - before;
    assert_eq!(
        Vec::from_iter(facts.endpoints.iter().map(|endpoint| (endpoint.name.as_str(), endpoint.pending))),
        [("e7", 1)]
    );
    assert!((1..200).contains(&scans), "{scans} scans");
}

#[tokio::test]
async fn a_dead_letter_that_blocks_its_lane_is_not_pending() {
    let test = TestApp::new().await;
    let receiver = Receiver::with_responses([], MockResponse::status(400)).await;
    let settings = serde_json::json!({ "aggregate_id": "order", "max_attempts": 1, "on_dead": "block" });
    test.add_endpoint("ci", &receiver.url("/"), settings).await;
    let _worker = test.start_worker();

    for pending in [0, 1] {
        test.execute("SELECT outbox_enqueue('Paid', 'order', 'data')").await;
        test.until("EXISTS (SELECT FROM outbox_dlq)").await;
        let overview = overview::show(&test.app).await.unwrap();
        assert_eq!((overview.pending, overview.dead_letters), (pending, 1));
        assert_eq!(overview.oldest_pending_at.is_some(), pending > 0);
    }
}

#[tokio::test]
async fn a_purge_may_wait_a_week_for_an_endpoint() {
    let test = TestApp::new().await;
    test.execute(
        "INSERT INTO outbox_purges (owner, phase, items_total, waiting_for, awaited_by)
         VALUES ('acme', 'owner_payloads', 1, 'endpoint team', 'team')",
    )
    .await;

    let session = test.database.session().await.unwrap();
    for (age, problems) in [("6 days", 0), ("8 days", 1)] {
        test.execute(&format!("UPDATE outbox_purges SET created_at = now() - interval '{age}'")).await;
        assert_eq!(jobs::job_problems(&session).await.unwrap().len(), problems, "{age}");
    }
}

#[tokio::test]
async fn a_failure_after_attempts_that_were_removed_without_a_summary_is_new() {
    let test = TestApp::new().await;
    let receiver = Receiver::with_responses([], MockResponse::status(400)).await;
    test.add_endpoint(
        "ci",
        &receiver.url("/"),
        serde_json::json!({ "repository": "*", "event_types": ["Paid"], "max_attempts": 1 }),
    )
    .await;
    let _worker = test.start_worker();
    test.execute("SELECT outbox_enqueue('Paid', 'order', 'data')").await;
    test.until("EXISTS (SELECT FROM outbox_dlq)").await;

    let session = test.database.session().await.unwrap();
    let ci = test.sql.query_one("SELECT endpoint_id FROM endpoints", &[]).await.unwrap().get(0);
    let worked_at = async || failures::groups(&session, &[ci], Undelivered::DeadLetters).await.unwrap()[0].worked_at;
    assert_eq!(worked_at().await, None);
    test.execute("UPDATE outbox_retention SET unsummarized_until = now() - interval '20 weeks'").await;
    assert!(worked_at().await.is_some());
}

#[tokio::test]
async fn a_partition_of_several_weeks_counts_for_each() {
    let test = TestApp::new().await;
    test.execute(
        "DO $$
         DECLARE
             monday timestamptz := date_trunc('week', now(), 'UTC');
         BEGIN
             EXECUTE (SELECT 'DROP TABLE ' || string_agg(partition, ', ') FROM outbox_partitions WHERE starts_at > now());
             EXECUTE format('CREATE TABLE own PARTITION OF outbox_deliveries FOR VALUES FROM (%L) TO (%L)',
                            monday + interval '9 days', monday + interval '24 days');
         END $$",
    )
    .await;
    assert_eq!(diagnostics::health(&test.database).await.unwrap().weeks_ahead, 2);

    test.execute("SELECT outbox_ensure_partitions(8)").await;
    assert_eq!(diagnostics::health(&test.database).await.unwrap().weeks_ahead, 8);
}
