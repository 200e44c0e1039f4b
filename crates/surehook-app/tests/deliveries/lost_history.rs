//! Dead letters and missing builds whose history was removed by a release before 0.9.0.

use serde_json::json;
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver};

const UPGRADE: &str = include_str!("../../../surehook-store/migrations/m0163_lost_history.sql");
const RELEASED_RETENTION: &str = "
    DELETE FROM outbox_deliveries WHERE event_id NOT IN (SELECT event_id FROM outbox_dlq);
    DELETE FROM outbox_events WHERE event_id NOT IN (SELECT event_id FROM outbox_dlq);
    UPDATE outbox_retention SET removed_until = now()";

#[tokio::test]
async fn only_the_current_commit_of_a_ref_is_replayed() {
    // The monitor's mark is all that remains if the earlier release runs retention after the upgrade.
    for is_removed_before_upgrade in [true, false] {
        let test = TestApp::new().await;
        let receiver = Receiver::with_responses([400, 400].map(MockResponse::status), MockResponse::status(200)).await;
        test.create_repository("app").await;
        let options = json!({ "repository": "app", "max_attempts": 1, "expect_status": "ci" });
        test.add_endpoint("ci", &receiver.url("/"), options).await;
        let _worker = test.start_worker();
        let mut check = test.start_deadline_check().await;

        let checkout = test.checkout("app").await;
        for (text, branch) in [("1", "main"), ("2", "topic"), ("3", "main")] {
            checkout.commit("file", text).await;
            test.push(&checkout, &format!("HEAD:refs/heads/{branch}")).await;
        }
        assert_eq!(check.states_after(1).await, "missing");
        assert_eq!(test.builds(json!({})).await[0]["can_redeliver"], true);

        if is_removed_before_upgrade {
            test.execute(RELEASED_RETENTION).await;
            test.execute(UPGRADE).await;
        } else {
            test.send_alerts().await;
            test.execute(RELEASED_RETENTION).await;
        }
        assert_eq!(test.builds(json!({})).await[0]["can_redeliver"], false);

        let job = test.replay_many(json!({ "filter": { "endpoint": "ci" } })).await;
        assert_eq!(job["skipped"], json!({ "outdated": 1 }));
        assert!(receiver.wait_for(4).await[3].text().contains(r#""ref":"refs/heads/topic""#));
    }
}
