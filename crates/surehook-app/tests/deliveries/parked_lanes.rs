//! After a restore, a repository's pushes wait until its newest ones are known.

use std::time::Duration;

use serde_json::json;
use surehook_app::deliveries::{self, replay};
use surehook_outbox::store::jobs::catch_up::catch_up;
use surehook_outbox::store::operate::head::retry_endpoint;
use surehook_store::forges::remotes::{self, polls};
use surehook_store::repositories::{self, recapture};
use surehook_test_app::{ForgeSite, TestApp, request};
use surehook_testkit::forge::Dialect;
use surehook_testkit::receiver::{MockResponse, Receiver};
use uuid::Uuid;

use crate::operations::error_text;

const DUE_LANES: &str = "SELECT count(*) FROM outbox_lanes WHERE ready_at < 'infinity'";

async fn ids(test: &TestApp, query: &str) -> Vec<Uuid> {
    test.sql.query(query, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

/// Parks three pushes to `main` for the endpoint `ci`, and returns their deliveries.
async fn park_pushes(test: &TestApp, receiver: &Receiver) -> Vec<Uuid> {
    test.create_repository("app").await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "app", "max_attempts": 1 })).await;
    let work = test.checkout("app").await;
    for text in ["1", "2", "3"] {
        work.commit("file", text).await;
        test.push(&work, "HEAD:refs/heads/main").await;
    }
    recapture::begin(&test.database).await.unwrap();
    ids(test, "SELECT delivery_id FROM outbox_deliveries ORDER BY seq").await
}

/// Returns the number of dead letters.
async fn release(test: &TestApp) -> usize {
    let repository = repositories::list(&test.database).await.unwrap().remove(0);
    recapture::finish(&test.database, repository.repository_id).await.unwrap()
}

#[tokio::test]
async fn no_command_releases_a_parked_lane() {
    let (test, receiver) = (TestApp::new().await, Receiver::accepting().await);
    let pushes = park_pushes(&test, &receiver).await;
    let endpoint_id = ids(&test, "SELECT endpoint_id FROM endpoints WHERE name = 'ci'").await[0];

    let refusal = error_text(deliveries::retry(&test.app, pushes[0]).await.unwrap_err());
    assert!(refusal.contains("waits for a capture after the restore"), "{refusal}");
    deliveries::skip(&test.app, pushes[0], false).await.unwrap();
    assert_eq!(retry_endpoint(&test.database, endpoint_id).await.unwrap(), 0);
    let subject_of = surehook_outbox::model::subject::subject_of;
    Box::pin(catch_up(&test.database, endpoint_id, subject_of, 100)).await.unwrap();
    assert_eq!(test.count(DUE_LANES).await, 0);

    assert_eq!(release(&test).await, 1);
    assert_eq!(test.count(DUE_LANES).await, 1);
}

#[tokio::test]
async fn the_pushes_that_a_restore_has_not_sent_alert_although_the_newest_arrives() {
    let (test, receiver) = (TestApp::new().await, Receiver::accepting().await);
    park_pushes(&test, &receiver).await;
    assert_eq!(release(&test).await, 2);
    let _worker = test.start_worker();
    test.drained().await;

    test.send_alerts().await;
    let alerts = test.open_alerts().await;
    let alert = alerts.iter().find(|alert| alert["kind"] == "dead_letters").unwrap().to_string();
    assert!(alert.contains("dlq replay --endpoint ci --reason outdated --force"), "{alert}");
    assert!(alert.contains("would deploy an old commit"), "{alert}");
}

#[tokio::test]
async fn a_conflict_counts_as_delivered_for_a_push_that_a_restore_has_outdated() {
    let (test, receiver) = (TestApp::new().await, Receiver::accepting().await);
    let pushes = park_pushes(&test, &receiver).await;
    release(&test).await;
    let _worker = test.start_worker();
    test.drained().await;

    receiver.respond_to_all(MockResponse::status(409));
    replay::one(&test.app, pushes[0], request(json!({ "force": true }))).await.unwrap();
    test.drained().await;
    assert_eq!(ids(&test, "SELECT delivery_id FROM outbox_dlq WHERE state = 'delivered'").await, [pushes[0]]);
}

#[tokio::test]
async fn a_mirror_stays_parked_while_updates_wait_for_the_webhook_of_its_forge() {
    let site = ForgeSite::new(TestApp::new().await, Dialect::Gitea).await;
    site.create("acme/app", &[]);
    site.connect(json!({})).await;
    let database = &site.test.database;
    let repository = repositories::list(database).await.unwrap().remove(0);
    recapture::begin(database).await.unwrap();

    for (report_wait, released) in [(Some(Duration::from_secs(5)), 0), (None, 1)] {
        let session = database.session().await.unwrap();
        let remote = remotes::find(&session, repository.repository_id).await.unwrap().unwrap();
        let alert_after = Duration::from_secs(300);
        polls::record(database, repository.storage_id, &remote, Ok(report_wait), alert_after).await.unwrap();
        assert_eq!(recapture::list(database, repository.storage_id).await.unwrap().len(), released);
    }
}
