//! `doctor` fails for overdue work only if a server has had the time to do it.

use serde_json::json;
use surehook_app::alerts::doctor;
use surehook_app::alerts::sql::outages;
use surehook_test_app::{TestApp, view};
use surehook_testkit::forge::Dialect;
use surehook_testkit::receiver::Receiver;

use super::new_site;

/// A listing, a poll and the deadline check have been due for a day.
const LONG_STOP: &str = "
    UPDATE storages SET created_at = now() - interval '2 days';
    UPDATE forges SET next_listing_at = now() - interval '1 day';
    UPDATE remotes SET next_poll_at = now() - interval '1 day';
    UPDATE endpoints SET updated_at = now() - interval '1 day'";

/// The results for the listing, the poll and the deadline check.
async fn results(test: &TestApp) -> [String; 3] {
    let report = view(Box::pin(doctor::check(&test.app)).await);
    ["forge_unreachable", "polls_overdue", "loop_failing"].map(|kind| {
        let finding = report["findings"].as_array().unwrap().iter().find(|finding| finding["kind"] == kind);
        finding.map_or("none", |finding| finding["result"].as_str().unwrap()).to_owned()
    })
}

/// Makes the writes of a server that takes the lease, and keeps its check for alerts on time.
async fn start_server(test: &TestApp) {
    let session = test.database.session().await.unwrap();
    let served_until = outages::served_until(&session, test.storage.storage_id).await.unwrap().unwrap();
    outages::record_server_start(&session, served_until).await.unwrap();
    test.execute(
        "INSERT INTO storage_leases (storage_id, node, expires_at) SELECT storage_id, node, now() + interval '1 hour' FROM storages
             ON CONFLICT (storage_id) DO UPDATE SET expires_at = excluded.expires_at;
         UPDATE alert_checks SET due_at = now() + interval '1 hour'",
    )
    .await;
}

#[tokio::test]
async fn overdue_work_is_a_warning_only_while_a_server_is_catching_up() {
    let site = new_site(Dialect::Gitea).await;
    let test = &site.test;
    site.create("acme/app", &[]);
    site.connect(json!({})).await;
    let receiver = Receiver::accepting().await;
    let options = json!({ "repository": "*", "expect_status": "*", "expect_within_s": 3600 });
    test.add_endpoint("ci", &receiver.url("/"), options).await;
    test.execute(LONG_STOP).await;
    assert_eq!(results(test).await, ["fail", "fail", "none"], "no server has started");

    start_server(test).await;
    assert_eq!(results(test).await, ["warn"; 3]);
    test.execute("UPDATE storage_leases SET expires_at = now()").await;
    assert_eq!(results(test).await, ["fail", "fail", "none"], "it has stopped again");

    test.execute(
        "UPDATE storage_leases SET expires_at = expires_at - interval '5 minutes';
         UPDATE alert_checks SET caught_up_at = caught_up_at - interval '5 minutes'",
    )
    .await;
    start_server(test).await;
    assert_eq!(results(test).await, ["fail"; 3], "it keeps restarting");

    test.execute("UPDATE storage_leases SET expires_at = now() - interval '2 minutes'").await;
    start_server(test).await;
    assert_eq!(results(test).await, ["warn"; 3], "a later outage");
    test.execute("UPDATE alert_checks SET caught_up_at = now()").await;
    assert_eq!(results(test).await, ["fail"; 3], "it is stuck");
}
