//! Subscribers within the process: the rules of every delivery, without HTTP.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use crate::common::{Outbox, endpoint_at, settings};
use surehook_outbox::model::endpoint::EndpointChange;
use surehook_outbox::model::scope::Scope;
use surehook_outbox::store::endpoints::{self, EndpointError};
use surehook_outbox::worker::subscriber::{Message, Subscriber};
use surehook_outbox::{Subscribers, Worker, WorkerSettings};

/// What handlers were told, in the order in which that was.
#[derive(Clone, Default)]
struct Received(Arc<Mutex<Vec<Message>>>);

impl Received {
    fn note(&self, event: Message) -> String {
        let text = String::from_utf8(event.payload.to_vec()).unwrap();
        self.0.lock().unwrap().push(event);
        text
    }

    fn texts(&self) -> Vec<String> {
        self.0.lock().unwrap().iter().map(|event| String::from_utf8(event.payload.to_vec()).unwrap()).collect()
    }
}

async fn subscribe(outbox: &Outbox, name: &str) {
    let quickly = EndpointChange {
        timeout_ms: Some(300),
        retry_max_delay_ms: Some(20),
        max_attempts: Some(3),
        ..EndpointChange::default()
    };
    endpoints::subscribe(&outbox.database, name, Scope::All, quickly).await.unwrap();
}

fn worker_with(outbox: &Outbox, name: &str, subscriber: impl Subscriber) -> Worker {
    let subscribers = Subscribers::default().with(name, subscriber);
    outbox.worker_with(WorkerSettings { subscribers, ..settings() })
}

#[tokio::test]
async fn handler_gets_events_in_order_with_limited_retries() {
    let outbox = Outbox::new().await;
    subscribe(&outbox, "cache").await;
    for text in ["one", "fails once", "panics", "fails", "hangs once", "last"] {
        outbox.record_without_wake("a", text.as_bytes()).await;
    }
    let received = Received::default();
    let noting = received.clone();
    let worker = worker_with(&outbox, "cache", move |event: Message| {
        let tried = event.tried;
        let text = noting.note(event);
        async move {
            match (text.as_str(), tried) {
                ("panics", _) => panic!("a handler that panics"),
                ("fails", _) | ("fails once", 0) => Err("no such cache".into()),
                ("hangs once", 0) => std::future::pending().await,
                _ => Ok(()),
            }
        }
    });
    outbox.drained().await;
    worker.stop().await;
    let expected = [
        "one",
        "fails once",
        "fails once",
        "panics",
        "panics",
        "panics",
        "fails",
        "fails",
        "fails",
        "hangs once",
        "hangs once",
        "last",
    ];
    assert_eq!(received.texts(), expected);
    assert_eq!(outbox.states().await, [("failed".to_owned(), 2), ("published".to_owned(), 4)]);
    let errors = outbox.sql.query("SELECT last_error FROM outbox_dlq ORDER BY seq", &[]).await.unwrap();
    let errors: Vec<&str> = errors.iter().map(|row| row.get(0)).collect();
    assert_eq!(errors, ["subscriber cache panicked", "subscriber cache: no such cache"]);
    let event = received.0.lock().unwrap();
    assert_eq!(event[1].delivery_id, event[2].delivery_id, "a retry is told under its id");
    assert!(!event[9].may_be_repeat && event[10].may_be_repeat, "a handler that took too long may have done it");
}

#[tokio::test]
async fn handler_error_with_a_nul_byte_is_recorded() {
    let outbox = Outbox::new().await;
    subscribe(&outbox, "cache").await;
    outbox.record_event("a", "{}").await;
    let worker = worker_with(&outbox, "cache", |_: Message| async { Err("no product a\0b".into()) });
    outbox.drained().await;
    worker.stop().await;
    let letter = outbox.sql.query_one("SELECT last_error FROM outbox_dlq", &[]).await.unwrap();
    assert_eq!(letter.get::<_, &str>(0), "subscriber cache: no product a\u{fffd}b");
}

#[tokio::test]
async fn delivery_waits_for_a_worker_with_its_handler() {
    let outbox = Outbox::new().await;
    subscribe(&outbox, "cache").await;
    outbox.record_event("a", "for the cache").await;
    let received = Received::default();
    let noting = received.clone();
    let other = worker_with(&outbox, "search", |_: Message| async { panic!("nothing was told to this one") });
    // It has looked.
    outbox.until("SELECT coalesce(sum(heartbeat), 0) >= 2 FROM outbox_workers").await;
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_lanes WHERE epoch > 0").await, 0, "nobody touched it");
    let worker = worker_with(&outbox, "cache", move |event: Message| {
        noting.note(event);
        async { Ok(()) }
    });
    outbox.drained().await;
    worker.stop().await;
    other.stop().await;
    assert_eq!(received.texts(), ["for the cache"]);
}

#[tokio::test]
async fn delivery_abandoned_by_a_stopped_worker_is_handled_by_the_next() {
    let outbox = Outbox::new().await;
    subscribe(&outbox, "cache").await;
    outbox.sql.execute("UPDATE endpoints SET timeout_ms = 120000, updated_at = now()", &[]).await.unwrap();
    outbox.record_event("a", "x").await;
    let (begun, mut has_begun) = tokio::sync::mpsc::unbounded_channel();
    let first = worker_with(&outbox, "cache", move |_: Message| {
        begun.send(()).unwrap();
        std::future::pending()
    });
    tokio::time::timeout(crate::common::DEADLINE, has_begun.recv()).await.unwrap().unwrap();
    first.stop_now().await;
    let received = Received::default();
    let noting = received.clone();
    let second = worker_with(&outbox, "cache", move |event: Message| {
        noting.note(event);
        async { Ok(()) }
    });
    outbox.drained().await;
    second.stop().await;
    assert_eq!(received.texts(), ["x"]);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_attempts").await, 1, "the abandoned try is charged to nobody");
}

#[tokio::test]
async fn subscribe_is_idempotent_and_rejects_conflicting_names() {
    let outbox = Outbox::new().await;
    let add = |name: &'static str| endpoints::subscribe(&outbox.database, name, Scope::All, EndpointChange::default());
    let first = add("cache").await.unwrap();
    assert_eq!(add("cache").await.unwrap().endpoint_id, first.endpoint_id);
    endpoints::add(&outbox.database, "ci", "native", endpoint_at("https://ci.example.com/")).await.unwrap();
    assert!(matches!(add("ci").await, Err(EndpointError::NameTaken(_))));
    assert!(matches!(add("not a name").await, Err(EndpointError::Invalid(_))));
    let rendered = endpoints::add(&outbox.database, "x", "github", endpoint_at("subscriber:x")).await;
    assert!(matches!(rendered, Err(EndpointError::Invalid(_))));
}

/// A handler that hangs is not called for a while. One that fails is there: it is called as before, and tries again in its time.
#[tokio::test]
async fn handler_error_closes_the_circuit_that_timeouts_opened() {
    let outbox = Outbox::new().await;
    subscribe(&outbox, "cache").await;
    outbox.sql.batch_execute("UPDATE endpoints SET max_attempts = 1000, max_unanswered = 1000").await.unwrap();
    for n in 0..60 {
        outbox.record_without_wake(&format!("key-{n}"), b"{}").await;
    }
    let (hangs, fails) = (Arc::new(AtomicBool::new(true)), Arc::new(AtomicBool::new(true)));
    let (is_hanging, is_failing) = (Arc::clone(&hangs), Arc::clone(&fails));
    let worker = worker_with(&outbox, "cache", move |_: Message| {
        let (hangs, fails) = (is_hanging.load(Ordering::SeqCst), is_failing.load(Ordering::SeqCst));
        async move {
            match (hangs, fails) {
                (true, _) => std::future::pending().await,
                (false, true) => Err("no such cache".into()),
                (false, false) => Ok(()),
            }
        }
    });
    outbox.until("SELECT count(*) = 1 FROM outbox_windows WHERE circuit = 'open'").await;
    hangs.store(false, Ordering::SeqCst);
    outbox.until("SELECT count(*) = 1 FROM outbox_windows WHERE circuit = 'closed'").await;
    fails.store(false, Ordering::SeqCst);
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(outbox.states().await, [("published".to_owned(), 60)]);
}
