//! Retention gets the time to catch up before it opens an alert.

use surehook_test_app::TestApp;

#[tokio::test]
async fn a_week_that_expired_during_an_outage_opens_no_alert_at_once() {
    let test = TestApp::new().await;
    // The last server stopped while it was catching up itself, so this outage excuses no delay.
    test.execute(
        "CREATE TABLE old PARTITION OF outbox_bodies FOR VALUES FROM ('2025-12-29 00:00Z') TO ('2026-01-05 00:00Z');
         INSERT INTO alert_checks (due_at, caught_up_at) VALUES (now() + interval '1 hour', now() - interval '1 week');
         DELETE FROM alert_monitors",
    )
    .await;

    test.check_health().await;
    assert_eq!(test.count("SELECT count(*) FROM alerts WHERE kind = 'retention_failing'").await, 0);
}
