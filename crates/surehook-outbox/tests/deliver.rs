//! Deliveries as they should be: signed, in order, once, from any number of workers.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use surehook_outbox::WorkerSettings;
use surehook_outbox::worker::SupervisedWorker;
use surehook_runtime::supervision::loops::Loops;
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_webhook::secret::Secret;
use surehook_webhook::signature::{verify_standard_signature, verify_x_signature};
use uuid::Uuid;

use crate::common::{DEADLINE, Outbox, SECRET, settings};

#[tokio::test]
async fn a_delivery_is_one_signed_post_of_the_exact_bytes() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/hook?x=1"), r#"headers = '{"X-Team": "blue"}'"#).await;
    let body = "{\"b\":1.0,\"a\":\"é😀/\\u0000\",\"b\":2}";
    let event_id = outbox.record_event("repo-1", body).await;
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;

    let requests = receiver.requests();
    assert_eq!(requests.len(), 1);
    let request = &requests[0];
    assert_eq!((request.method.as_str(), request.path.as_str()), ("POST", "/hook?x=1"));
    assert_eq!(request.body, body.as_bytes(), "not one byte of the payload is touched");
    assert_eq!(request.header("content-type"), Some("application/json"));
    assert_eq!(request.header("content-length"), Some(body.len().to_string().as_str()));
    assert_eq!(request.header("x-team"), Some("blue"));
    let secret = Secret::parse(SECRET).unwrap();
    verify_x_signature(&secret, &request.body, request.header("x-signature").unwrap().as_bytes()).unwrap();
    let id = request.header("x-webhook-id").unwrap();
    assert_eq!(request.header("webhook-id"), Some(id));
    let timestamp: i64 = request.header("webhook-timestamp").unwrap().parse().unwrap();
    let row =
        outbox.sql.query_one("SELECT extract(epoch FROM now())::bigint, * FROM outbox_status", &[]).await.unwrap();
    assert!((row.get::<_, i64>(0) - timestamp).abs() <= 60, "webhook-timestamp is database time");
    verify_standard_signature(
        &secret,
        id,
        timestamp,
        &request.body,
        request.header("webhook-signature").unwrap().as_bytes(),
    )
    .unwrap();

    assert_eq!(row.get::<_, Uuid>("event_id"), event_id);
    assert_eq!(row.get::<_, Uuid>("delivery_id").to_string(), id);
    assert_eq!(row.get::<_, &str>("aggregate_id"), "repo-1");
    assert_eq!(row.get::<_, &str>("event_type"), "Happened");
    assert_eq!(row.get::<_, &str>("webhook_url"), receiver.url("/hook?x=1"));
    assert_eq!((row.get::<_, &str>("status"), row.get::<_, i32>("attempts")), ("published", 1));
    assert_eq!(row.get::<_, Option<&str>>("last_error"), None);
    assert!(row.get::<_, Option<jiff::Timestamp>>("published_at") >= row.get("created_at"));
}

#[tokio::test]
async fn order_is_kept_when_first_attempts_fail() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start({
        let mut seen = HashSet::new();
        move |request| {
            let id = request.header("x-webhook-id").unwrap_or_default().to_owned();
            let unlucky = request.body.len() % 2 == 0 && seen.insert(id);
            if unlucky { MockResponse::status(503) } else { MockResponse::status(200) }
        }
    })
    .await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let worker = outbox.worker();
    for n in 0..30 {
        outbox.record_event(["a", "b", "c"][n % 3], &format!("{{\"n\":{n}}}")).await;
    }
    outbox.drained().await;
    worker.stop().await;
    let mut first_arrivals = HashSet::new();
    let mut last: HashMap<usize, usize> = HashMap::new();
    for request in receiver.requests() {
        let n: usize = request.text().trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap();
        if first_arrivals.insert(n) {
            let before = last.insert(n % 3, n);
            assert!(before.is_none_or(|before| before + 3 == n), "{n} came after {before:?}");
        }
    }
    assert_eq!(first_arrivals.len(), 30);
    assert_eq!(outbox.states().await, [("published".to_owned(), 30)]);
}

#[tokio::test]
async fn several_workers_send_each_delivery_once_and_in_order() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    for name in ["one", "two"] {
        outbox.endpoint(name, &receiver.url(&format!("/{name}")), "").await;
    }
    let workers: Vec<_> =
        (0..3).map(|_| outbox.worker_with(WorkerSettings { deliveries_per_read: 3, ..settings() })).collect();
    for n in 0..80 {
        outbox.record_event(&format!("key-{}", n % 10), &n.to_string()).await;
    }
    outbox.drained().await;
    for worker in &workers {
        worker.stop().await;
    }
    let requests = receiver.requests();
    let ids: HashSet<_> = requests.iter().map(|request| request.header("x-webhook-id").unwrap().to_owned()).collect();
    assert_eq!((requests.len(), ids.len()), (160, 160), "each delivery was sent once, under an id of its own");
    let mut last: HashMap<(String, usize), usize> = HashMap::new();
    for request in &requests {
        let n: usize = request.text().parse().unwrap();
        let before = last.insert((request.path.clone(), n % 10), n);
        assert!(before.is_none_or(|before| before + 10 == n), "{n} came after {before:?}");
    }
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_workers").await, 0, "workers that stopped have signed off");
}

#[tokio::test]
async fn polling_finds_an_event_that_commits_late() {
    for recorded in ["now", "an hour ago"] {
        let outbox = Outbox::new().await;
        let receiver = Receiver::accepting().await;
        outbox.endpoint("ci", &receiver.url("/"), "").await;
        let worker = outbox.worker();
        let mut slow = outbox.database.session().await.unwrap();
        let open = slow.transaction().await.unwrap();
        let event = surehook_outbox::NewEvent {
            event_type: "T",
            aggregate_id: "slow",
            payload: b"first recorded",
            ..Default::default()
        };
        surehook_outbox::enqueue(&open, &event).await.unwrap();
        if recorded != "now" {
            let long_ago = "UPDATE outbox_lanes SET ready_at = ready_at - interval '1 hour'";
            open.execute(long_ago, &[]).await.unwrap();
        }
        outbox.record_without_wake("quick", b"second recorded").await;
        receiver.wait_for(1).await;
        open.commit().await.unwrap();
        let requests = receiver.wait_for(2).await;
        assert_eq!(
            requests.iter().map(surehook_testkit::receiver::Request::text).collect::<Vec<_>>(),
            ["second recorded", "first recorded"]
        );
        outbox.drained().await;
        worker.stop().await;
    }
}

#[tokio::test]
async fn uncommitted_enqueue_does_not_block_other_lanes() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    for key in ["a", "b", "c"] {
        outbox.record_without_wake(key, key.as_bytes()).await;
    }
    let mut other = outbox.database.session().await.unwrap();
    let open = other.transaction().await.unwrap();
    let event = surehook_outbox::NewEvent { event_type: "T", aggregate_id: "b", payload: b"b2", ..Default::default() };
    surehook_outbox::enqueue(&open, &event).await.unwrap();
    let worker = outbox.worker();
    receiver.wait_for(2).await;
    outbox.until("SELECT count(*) = 2 FROM outbox_lanes WHERE done_seq = last_seq").await;
    open.commit().await.unwrap();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(receiver.requests().len(), 4);
}

#[tokio::test]
async fn connections_are_reused_and_the_cap_per_endpoint_holds() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_millis(20))).await;
    outbox.endpoint("ci", &receiver.url("/"), "in_flight_max = 3").await;
    for n in 0..60 {
        outbox.record_without_wake(&format!("key-{}", n % 20), b"{}").await;
    }
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(receiver.requests().len(), 60);
    assert!(receiver.in_flight_max() <= 3, "{} at once", receiver.in_flight_max());
    assert!(receiver.connections() <= 6, "{} connections", receiver.connections());
}

#[tokio::test]
async fn a_rotation_signs_with_both_secrets() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "secret_next = 'the next one'").await;
    outbox.record_event("a", "{}").await;
    let worker = outbox.worker();
    let request = receiver.wait_for(1).await.remove(0);
    outbox.drained().await;
    worker.stop().await;
    let (id, timestamp) =
        (request.header("webhook-id").unwrap(), request.header("webhook-timestamp").unwrap().parse().unwrap());
    for text in [SECRET, "the next one"] {
        let secret = Secret::parse(text).unwrap();
        let signature = request.header("webhook-signature").unwrap().as_bytes();
        verify_standard_signature(&secret, id, timestamp, &request.body, signature).unwrap();
    }
    verify_x_signature(
        &Secret::parse(SECRET).unwrap(),
        &request.body,
        request.header("x-signature").unwrap().as_bytes(),
    )
    .unwrap();
}

#[tokio::test]
async fn failing_delivery_does_not_block_an_unordered_endpoint() {
    let outbox = Outbox::new().await;
    let receiver =
        Receiver::start(|r| if r.text() == "bad" { MockResponse::status(503) } else { MockResponse::status(200) })
            .await;
    outbox.endpoint("ci", &receiver.url("/"), "ordered = false").await;
    outbox.record_event("a", "bad").await;
    outbox.record_event("a", "good").await;
    let worker = outbox.worker();
    surehook_testkit::eventually(DEADLINE, async || {
        receiver.requests().iter().any(|r| r.text() == "good").then_some(())
    })
    .await;
    receiver.respond_to_all(MockResponse::status(200));
    outbox.drained().await;
    worker.stop().await;
}

/// It waits for a wake-up, and is not held for one that stands still.
#[tokio::test]
async fn worker_with_a_long_poll_interval_is_not_restarted() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_secs(18))).await;
    outbox.endpoint("ci", &receiver.url("/"), "timeout_ms = 120000").await;
    let died = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&died);
    let loops = Loops::new(Arc::new(move |_| _ = count.fetch_add(1, Ordering::SeqCst)));
    let settings = WorkerSettings { poll: Duration::from_secs(600), still_after: Duration::from_secs(6), ..settings() };
    let worker = SupervisedWorker::start(outbox.database.clone(), settings, outbox.wake.clone(), loops);
    outbox.record_event("a", "{}").await;
    outbox.drained().await;
    worker.stop().await;
    assert_eq!((died.load(Ordering::SeqCst), receiver.requests().len()), (0, 1));
}
