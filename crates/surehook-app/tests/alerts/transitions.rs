//! Which changes of an alert become events.

use serde_json::{Value, json};
use surehook_app::alerts::monitor::check;
use surehook_core::config::file::AlertsConfig;
use surehook_core::model::alerts::message::{Origin, RenderedAlert};
use surehook_runtime::Database;
use surehook_test_app::TestApp;
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually};

/// Runs one alert check with these kinds muted, and returns the number of triggers and resolves that it sent.
async fn alerts_sent(database: &Database, mute: &[&str]) -> usize {
    let mute = mute.iter().map(|kind| (*kind).to_owned()).collect();
    let settings = AlertsConfig { drift_quiet_s: 60, mute, ..AlertsConfig::default() };
    let nothing = |_: &_| RenderedAlert { native: b"{}".to_vec(), pagerduty: b"{}".to_vec() };
    check(database, &settings, &Origin::default(), nothing).await.unwrap()
}

#[tokio::test]
async fn resolution_is_sent_only_if_the_trigger_was_sent() {
    let test = TestApp::new().await;
    let receiver = Receiver::accepting().await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "*" })).await;
    let gone = "UPDATE endpoints SET state = 'paused', paused_by = 'gone', state_reason = 'gone'";
    let back = "UPDATE endpoints SET state = 'active', state_reason = NULL";
    for (muted_first, muted_later, expected) in [(&[][..], &["endpoint_gone"][..], 1), (&["endpoint_gone"], &[], 0)] {
        test.execute(gone).await;
        assert_eq!(alerts_sent(&test.database, muted_first).await, expected);
        test.execute(back).await;
        assert_eq!(alerts_sent(&test.database, muted_later).await, expected);
    }
}

#[tokio::test]
async fn a_process_that_freezes_during_its_check_does_not_stop_alerts() {
    let test = TestApp::new().await;
    test.execute("INSERT INTO alerts (kind, subject, details) VALUES ('storage_unavailable', 'disk', 'test')").await;
    let mut session = test.database.session().await.unwrap();
    let frozen = session.transaction().await.unwrap();
    assert!(surehook_store::alerts::try_lock(&frozen).await.unwrap());
    assert_eq!(alerts_sent(&test.database, &[]).await, 0);

    let limit = frozen.query_one("SHOW idle_in_transaction_session_timeout", &[]).await.unwrap();
    assert_eq!(limit.get::<_, &str>(0), "30s");
    frozen.batch_execute("SET LOCAL idle_in_transaction_session_timeout = '100ms'").await.unwrap();
    eventually(DEADLINE, async || (alerts_sent(&test.database, &[]).await == 1).then_some(())).await;
}

#[tokio::test]
async fn each_occurrence_has_its_own_key_and_one_that_no_check_has_seen_is_not_sent() {
    let test = TestApp::new().await;
    let begins = "INSERT INTO alerts (kind, subject, details) VALUES ('storage_unavailable', 'disk', 'missing')";
    let ends = "UPDATE alerts SET resolved_at = clock_timestamp() WHERE resolved_at IS NULL";
    for statements in [&[begins, ends][..], &[begins], &[ends], &[begins], &[ends, begins]] {
        for sql in statements {
            test.execute(sql).await;
        }
        test.send_alerts().await;
    }
    let sql = "SELECT string_agg(concat(body ->> 'state', ' ', body ->> 'dedup_key'), ', ' ORDER BY created_at)
                 FROM (SELECT convert_from(payload, 'UTF8')::jsonb AS body, created_at FROM outbox_events) AS e";
    let key = "surehook:storage_unavailable:disk";
    let sent: String = test.sql.query_one(sql, &[]).await.unwrap().get(0);
    assert_eq!(sent, format!("open {key}, resolved {key}, open {key}:2"));
}

#[tokio::test]
async fn open_circuit_alert_resolves_when_another_worker_succeeds() {
    let test = TestApp::new().await;
    let receiver = Receiver::accepting().await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "*" })).await;
    let open = "INSERT INTO outbox_workers (worker_id, node) VALUES ('6f2f3c4e-0000-4000-8000-000000000001', 'idle');
                INSERT INTO outbox_windows (endpoint_id, worker_id, in_flight, in_flight_limit, silences_in_a_row, circuit, opened_at, next_probe_at, updated_at)
                SELECT endpoint_id, worker_id, 0, 1, 5, 'open', now() - interval '5 minutes', now(), now() - interval '5 minutes' FROM endpoints, outbox_workers";
    test.execute(open).await;
    assert_eq!(alerts_sent(&test.database, &[]).await, 1);
    let by_another = "INSERT INTO endpoint_successes SELECT endpoint_id, now() - interval '1 minute' FROM endpoints";
    test.execute(by_another).await;
    assert_eq!(alerts_sent(&test.database, &[]).await, 1, "it ends");
    assert_eq!(test.open_alerts().await, Vec::<Value>::new());
}
