//! Redelivery, for each state that a delivery can be in.

use futures_util::future::join_all;
use serde_json::{Value, json};
use surehook_app::deliveries::replay::{self, QueuedRedelivery};
use surehook_app::deliveries::{self, DeliveryQuery};
use surehook_app::{AppError, PageRequest, endpoints};
use surehook_outbox::WorkerHandle;
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::receiver::{MockResponse, Receiver};

struct Fixture {
    _worker: WorkerHandle,
    test: TestApp,
    receiver: Receiver,
}

impl Fixture {
    async fn new(mut options: Value) -> Self {
        let test = TestApp::new().await;
        let receiver = Receiver::accepting().await;
        options["repository"] = "*".into();
        options["max_attempts"] = 1.into();
        test.add_endpoint("ci", &receiver.url("/"), options).await;
        Self { _worker: test.start_worker(), test, receiver }
    }

    /// Records a push event and returns the id of its delivery.
    async fn enqueue(&self, branch: &str) -> String {
        let payload = format!(r#"{{"ref":"refs/heads/{branch}"}}"#);
        let sql = "SELECT outbox_enqueue('RepositoryPushed', 'app', $1::bytea)";
        self.test.sql.execute(sql, &[&payload.as_bytes()]).await.unwrap();
        let newest = deliveries::list(&self.test.app, DeliveryQuery::default(), PageRequest::first(1)).await.unwrap();
        newest.items[0].delivery_id.to_string()
    }

    async fn deliver(&self, branch: &str) -> String {
        let id = self.enqueue(branch).await;
        self.test.drained().await;
        id
    }

    async fn show(&self, id: &str) -> Value {
        view(deliveries::show(&self.test.app, id.parse().unwrap()).await.unwrap())
    }

    async fn try_redeliver(&self, id: &str, options: Value) -> Result<QueuedRedelivery, AppError> {
        replay::redeliver(&self.test.app, id.parse().unwrap(), request(options)).await
    }

    /// Redelivers, waits for the result and returns the final status.
    async fn redeliver(&self, id: &str, options: Value) -> Value {
        let queued = self.try_redeliver(id, options).await.unwrap();
        self.test.drained().await;
        self.show(&queued.delivery_id.to_string()).await["status"].take()
    }

    async fn assert_refused(&self, id: &str, reason: &str) {
        let error = self.try_redeliver(id, json!({})).await.unwrap_err().with_hint().to_string();
        assert!(error.contains(reason), "{error}");
    }

    fn received_ids(&self) -> Vec<String> {
        self.receiver.requests().iter().map(|request| request.header("x-webhook-id").unwrap().to_owned()).collect()
    }
}

#[tokio::test]
async fn a_published_delivery_is_sent_again_with_the_same_body() {
    for is_ordered in [true, false] {
        let fixture = Fixture::new(json!({ "ordered": is_ordered })).await;
        let id = fixture.deliver("main").await;
        assert_eq!(fixture.redeliver(&id, json!({})).await, "published");
        assert_eq!(fixture.redeliver(&id, json!({ "new_id": true })).await, "published");
        assert_eq!(fixture.received_ids().iter().map(|sent| *sent == id).collect::<Vec<_>>(), [true, true, false]);
        assert!(fixture.receiver.requests().iter().all(|request| request.text() == r#"{"ref":"refs/heads/main"}"#));
        assert_eq!(fixture.show(&id).await["attempts"], 2);
        assert_eq!(fixture.test.count("SELECT count(*) FROM outbox_dlq").await, 0);
    }
}

#[tokio::test]
async fn a_rejected_redelivery_becomes_a_dead_letter_that_can_be_redelivered() {
    let fixture = Fixture::new(json!({})).await;
    let id = fixture.deliver("main").await;
    fixture.receiver.respond_to_all(MockResponse::status(400));
    assert_eq!(fixture.redeliver(&id, json!({})).await, "failed");
    fixture.receiver.respond_to_all(MockResponse::status(200));
    for _ in 0..2 {
        assert_eq!(fixture.redeliver(&id, json!({})).await, "published");
        assert_eq!(fixture.test.count("SELECT count(*) FROM outbox_dlq WHERE state = 'delivered'").await, 1);
    }
    assert_eq!(fixture.received_ids(), [id.as_str(); 4]);
    let newer = fixture.deliver("main").await;
    fixture.assert_refused(&id, &newer).await;
}

#[tokio::test]
async fn a_pending_delivery_is_retried_now_and_so_is_the_one_ahead_of_it() {
    let fixture = Fixture::new(json!({})).await;
    let test = &fixture.test;
    fixture.receiver.respond_to_all(MockResponse::with_header(429, "retry-after", "3600"));
    let head = fixture.enqueue("main").await;
    test.until("EXISTS (SELECT FROM outbox_lanes WHERE attempts = 1 AND owner IS NULL)").await;
    let behind = fixture.enqueue("topic").await;

    let due = fixture.try_redeliver(&head, json!({})).await.unwrap();
    assert_eq!((due.result.as_str(), due.ahead, due.obstacle), ("due", 0, None));
    test.until("EXISTS (SELECT FROM outbox_lanes WHERE attempts = 2 AND owner IS NULL)").await;

    fixture.receiver.respond_to_all(MockResponse::status(200));
    let due = fixture.try_redeliver(&behind, json!({})).await.unwrap();
    assert_eq!((due.result.as_str(), due.ahead), ("due", 1));
    test.drained().await;
    assert_eq!(fixture.received_ids(), [head.as_str(), &head, &head, &behind]);
}

#[tokio::test]
async fn a_redelivery_behind_a_failing_one_names_that_one() {
    let fixture = Fixture::new(json!({})).await;
    let delivered = fixture.deliver("main").await;
    fixture.receiver.respond_to_all(MockResponse::with_header(429, "retry-after", "3600"));
    let head = fixture.enqueue("topic").await;
    fixture.test.until("EXISTS (SELECT FROM outbox_lanes WHERE attempts = 1 AND owner IS NULL)").await;

    let obstacle = fixture.try_redeliver(&delivered, json!({})).await.unwrap().obstacle.unwrap();
    assert!(obstacle.contains("next automatic retry") && obstacle.ends_with(&format!("explain {head}")), "{obstacle}");
}

#[tokio::test]
async fn a_delivery_in_flight_is_sent_once() {
    let fixture = Fixture::new(json!({})).await;
    let release = tokio_util::sync::CancellationToken::new();
    fixture.receiver.respond_to_all(MockResponse::status(200).held_until(&release));
    let id = fixture.enqueue("main").await;
    fixture.receiver.wait_for(1).await;

    assert_eq!(fixture.try_redeliver(&id, json!({})).await.unwrap().result, "due");
    release.cancel();
    fixture.test.drained().await;
    assert_eq!(fixture.received_ids(), [id]);
}

#[tokio::test]
async fn a_blocking_dead_letter_is_retried_for_the_delivery_behind_it() {
    let fixture = Fixture::new(json!({ "on_dead": "block" })).await;
    fixture.receiver.respond_to_all(MockResponse::status(400));
    let head = fixture.enqueue("main").await;
    fixture.test.until("EXISTS (SELECT FROM outbox_dlq)").await;
    let behind = fixture.enqueue("topic").await;

    fixture.receiver.respond_to_all(MockResponse::status(200));
    assert_eq!(fixture.redeliver(&behind, json!({})).await, "published");
    assert_eq!(fixture.received_ids(), [head.as_str(), &head, &behind]);
}

#[tokio::test]
async fn a_dead_letter_that_got_a_new_id_is_sent_under_that_id() {
    let fixture = Fixture::new(json!({})).await;
    fixture.receiver.respond_to_all(MockResponse::status(400));
    let id = fixture.deliver("main").await;
    assert_eq!(fixture.redeliver(&id, json!({ "new_id": true })).await, "failed");

    fixture.receiver.respond_to_all(MockResponse::status(200));
    assert_eq!(fixture.redeliver(&id, json!({})).await, "published");
    let received = fixture.received_ids();
    assert!(received[1] != id && received[2] == received[1], "{received:?}");
}

#[tokio::test]
async fn an_older_push_of_the_same_ref_needs_anyway() {
    let fixture = Fixture::new(json!({})).await;
    let old = fixture.deliver("main").await;
    fixture.deliver("topic").await;
    assert_eq!(fixture.redeliver(&old, json!({})).await, "published");
    let new = fixture.deliver("main").await;
    fixture.assert_refused(&old, &new).await;
    assert_eq!(fixture.redeliver(&old, json!({ "force": true })).await, "published");
    assert_eq!(fixture.redeliver(&new, json!({})).await, "published");
    assert_eq!(fixture.received_ids()[3..], [new.clone(), old, new]);
}

#[tokio::test]
async fn concurrent_redeliveries_queue_one_copy_that_survives_a_table_rewrite() {
    let fixture = Fixture::new(json!({})).await;
    let test = &fixture.test;
    endpoints::pause(&test.app, "ci", "for a test").await.unwrap();
    // The dead row makes VACUUM FULL move the next event.
    test.execute("BEGIN; SELECT outbox_enqueue('Unused', 'app', 'x'::bytea); ROLLBACK").await;
    let id = fixture.enqueue("main").await;
    deliveries::skip(&test.app, id.parse().unwrap(), false).await.unwrap();
    let results = join_all([(); 4].map(|()| fixture.try_redeliver(&id, json!({})))).await;
    let mut results = results.into_iter().map(|queued| queued.unwrap().result).collect::<Vec<_>>();
    results.sort_unstable();
    assert_eq!(results, ["due", "due", "due", "queued"]);
    test.execute("VACUUM FULL outbox_events").await;
    endpoints::resume(&test.app, "ci").await.unwrap();
    test.drained().await;
    assert_eq!(fixture.received_ids(), [id]);
}

#[tokio::test]
async fn unknown_ids_expired_events_and_removed_endpoints_are_refused() {
    let fixture = Fixture::new(json!({})).await;
    let id = fixture.deliver("main").await;
    fixture.assert_refused(&uuid::Uuid::nil().to_string(), "no delivery").await;
    fixture.test.execute("DELETE FROM outbox_events").await;
    fixture.assert_refused(&id, "no longer stored").await;
    endpoints::remove(&fixture.test.app, "ci").await.unwrap();
    fixture.assert_refused(&id, "was removed").await;
    assert_eq!(fixture.test.count("SELECT count(*) FROM outbox_deliveries").await, 1);
}

#[tokio::test]
async fn the_stated_attempts_until_a_dead_letter_include_the_one_after_a_minute() {
    let test = TestApp::new().await;
    let receiver = Receiver::with_responses([], MockResponse::status(400)).await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "*" })).await;
    let worker = test.start_worker();
    test.execute("SELECT outbox_enqueue('RepositoryPushed', 'app', '{}')").await;
    test.until("EXISTS (SELECT FROM outbox_lanes WHERE attempts > 0 AND owner IS NULL)").await;
    worker.stop().await;
    // The second attempt is due in five seconds, however long this test takes.
    test.execute(
        "UPDATE outbox_attempts SET started_at = now() + interval '1 day';
         UPDATE outbox_lanes SET attempts = 1, strikes = 1, ready_at = now() + interval '1 day 5 seconds'",
    )
    .await;

    let listed = deliveries::list(&test.app, DeliveryQuery::default(), PageRequest::first(1)).await.unwrap();
    let explained = view(deliveries::explain(&test.app, listed.items[0].delivery_id).await.unwrap()).to_string();
    assert!(explained.contains("a dead letter after 6 attempts (1 so far)"), "{explained}");
}
