//! The state of a lane, as the explanation of a delivery reads it.

use surehook_app::outcomes::sql::deliveries::read;
use surehook_core::model::outcome::delivery::LaneState;
use surehook_outbox::model::endpoint::EndpointState;
use surehook_outbox::store::endpoints;
use surehook_test_app::TestApp;
use uuid::Uuid;

#[tokio::test]
async fn explain_reports_why_a_delivery_waits() {
    let test = TestApp::new().await;
    test.execute(
        "INSERT INTO endpoints (name, url, secret) VALUES ('ci', 'http://127.0.0.1:9/', 's');
         SELECT outbox_enqueue('RepositoryPushed', 'app', '1'), outbox_enqueue('RepositoryPushed', 'app', '2')",
    )
    .await;
    let rows = test.sql.query("SELECT delivery_id FROM outbox_deliveries ORDER BY seq", &[]).await.unwrap();
    let (first, second): (Uuid, Uuid) = (rows[0].get(0), rows[1].get(0));
    let explained = async |delivery| read(&test.database, &[delivery]).await.unwrap().remove(0);
    let set_lane = async |columns: &str| test.execute(&format!("UPDATE outbox_lanes SET {columns}")).await;

    let now = explained(first).await;
    assert!(matches!(now.lane, LaneState::Due { .. }));
    assert_eq!((now.ahead, now.head_delivery_id, now.delivery.attempts), (0, None, 0));
    let behind = explained(second).await;
    assert_eq!((behind.ahead, behind.head_delivery_id), (1, Some(first)));

    set_lane("ready_at = now() + interval '5 min', attempts = 2, strikes = 2, first_tried_at = now()").await;
    let waiting = explained(first).await;
    assert!(matches!(waiting.lane, LaneState::BackingOff { until } if until > waiting.as_of));
    assert_eq!((waiting.head_attempts, waiting.head_strikes, waiting.max_attempts), (2, 2, 5));

    set_lane("owner = gen_random_uuid(), leased_until = now() + interval '5 min'").await;
    assert!(matches!(explained(first).await.lane, LaneState::Leased { .. }));
    set_lane("leased_until = now() - interval '1 s', ready_at = now()").await;
    assert!(matches!(explained(first).await.lane, LaneState::LeaseExpired { .. }));

    set_lane("owner = NULL, leased_until = NULL, ready_at = 'infinity'").await;
    let blocked = explained(first).await;
    assert_eq!((blocked.lane, blocked.delivery.next_attempt_at), (LaneState::Blocked, None));

    endpoints::pause(&test.database, "ci", "moving").await.unwrap();
    let paused = explained(second).await;
    assert_eq!(
        (paused.endpoint_state, paused.endpoint_state_reason.as_deref()),
        (EndpointState::Paused, Some("moving"))
    );

    set_lane("done_seq = last_seq, ready_at = NULL, attempts = 0, strikes = 0, first_tried_at = NULL").await;
    assert_eq!(explained(second).await.lane, LaneState::Idle);
    assert!(read(&test.database, &[Uuid::new_v4()]).await.unwrap().is_empty());
}

#[tokio::test]
async fn the_code_of_a_wait_ends_with_its_error_whichever_release_replaces_that() {
    let test = TestApp::new().await;
    test.execute(
        "INSERT INTO endpoints (name, url, secret) VALUES ('ci', 'http://127.0.0.1:9/', 's');
         SELECT outbox_enqueue('RepositoryPushed', 'app', '1')",
    )
    .await;
    for (change, is_kept) in [
        ("epoch = epoch + 1, last_error = last_error", true),
        ("last_error = 'HTTP 500'", false),
        ("last_error = NULL", false),
    ] {
        test.execute("UPDATE outbox_lanes SET last_error = 'any words', wait_code = 'slow_database'").await;
        test.execute(&format!("UPDATE outbox_lanes SET {change}")).await;
        assert_eq!(test.count("SELECT count(wait_code) FROM outbox_lanes").await, i64::from(is_kept), "{change}");
    }
}
