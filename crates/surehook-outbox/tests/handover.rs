//! `Wake::enqueue`, which claims lanes for a local worker in the producer's transaction.

use std::time::Duration;

use crate::common::{Outbox, settings};
use surehook_outbox::{Enqueued, NewEvent, Session, Transaction, Worker, WorkerSettings, enqueue};
use surehook_testkit::receiver::{MockResponse, Receiver};
use uuid::Uuid;

/// So long that no test here waits for the end of a lease.
const TIMEOUT: &str = "timeout_ms = 120000";

fn event(aggregate_id: &str) -> NewEvent<'_> {
    NewEvent { event_type: "Happened", aggregate_id, payload: b"{}", ..NewEvent::default() }
}

async fn claimed(transaction: &Transaction<'_>) -> i64 {
    let sql = "SELECT count(*) FROM outbox_lanes WHERE owner IS NOT NULL";
    transaction.query_one(sql, &[]).await.unwrap().get(0)
}

/// Commits one event through `Wake::enqueue`.
pub(crate) async fn hand_over(outbox: &Outbox, aggregate_id: &str, payload: &str) {
    let mut session = outbox.database.session().await.unwrap();
    let transaction = session.transaction().await.unwrap();
    let event = NewEvent { payload: payload.as_bytes(), ..event(aggregate_id) };
    let (_, handover) = outbox.wake.enqueue(&transaction, &event).await.unwrap();
    transaction.commit().await.unwrap();
    handover.committed();
}

/// An endpoint that the worker knows, because it has just delivered something there.
async fn warm_worker(receiver: &Receiver, worker: WorkerSettings) -> (Outbox, Worker, Session) {
    let outbox = Outbox::new().await;
    outbox.endpoint("ci", &receiver.url("/"), TIMEOUT).await;
    let worker = outbox.worker_with(worker);
    hand_over(&outbox, "first", "{}").await;
    receiver.wait_for(1).await;
    outbox.drained().await;
    let session = outbox.database.session().await.unwrap();
    (outbox, worker, session)
}

#[tokio::test]
async fn handed_over_event_is_sent_without_a_second_claim() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = warm_worker(&receiver, settings()).await;
    for n in 1..=20 {
        let transaction = session.transaction().await.unwrap();
        let (_, handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
        assert_eq!(claimed(&transaction).await, 1);
        transaction.commit().await.unwrap();
        handover.committed();
        receiver.wait_for(1 + n).await;
        outbox.drained().await;
    }
    let epoch = "SELECT epoch FROM outbox_lanes WHERE ordering_key = 'app'";
    assert_eq!(outbox.count(epoch).await, 20, "each was claimed once");
    assert_eq!(outbox.states().await, [("published".into(), 21)]);
    worker.stop().await;
}

/// What is handed over is never seen to wait, and is work all the same.
#[tokio::test]
#[ignore = "takes more than a minute"]
async fn handover_keeps_working_after_a_minute_without_queued_events() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = warm_worker(&receiver, settings()).await;
    let began = std::time::Instant::now();
    let mut sent = 0;
    while began.elapsed() < Duration::from_secs(70) {
        let transaction = session.transaction().await.unwrap();
        let (_, handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
        assert_eq!(claimed(&transaction).await, 1, "after {:?}", began.elapsed());
        transaction.commit().await.unwrap();
        handover.committed();
        sent += 1;
        receiver.wait_for(1 + sent).await;
        outbox.drained().await;
    }
    worker.stop().await;
}

#[tokio::test]
async fn rolled_back_handover_is_not_sent_and_does_not_block_the_lane() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = warm_worker(&receiver, settings()).await;
    for n in 1..=40 {
        let transaction = session.transaction().await.unwrap();
        let (_, handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
        assert_eq!(claimed(&transaction).await, 1);
        transaction.rollback().await.unwrap();
        drop(handover);
        hand_over(&outbox, "app", &n.to_string()).await;
        receiver.wait_for(1 + n).await;
    }
    outbox.drained().await;
    let bodies: Vec<_> = receiver.requests().iter().skip(1).map(|request| request.body.clone()).collect();
    assert_eq!(bodies, (1..=40).map(|n: i32| n.to_string()).collect::<Vec<_>>());
    worker.stop().await;
}

/// Whoever chooses the ids of his events may use one again, and somebody may do so while he is at it.
#[tokio::test]
async fn handover_of_a_repeated_event_id_sends_only_the_new_delivery() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = warm_worker(&receiver, settings()).await;
    let same = Some(Uuid::new_v4());
    let transaction = session.transaction().await.unwrap();
    transaction.execute("SELECT now()", &[]).await.unwrap();
    let mut other = outbox.database.session().await.unwrap();
    let other = other.transaction().await.unwrap();
    enqueue(&other, &NewEvent { event_id: same, ..event("app") }).await.unwrap();
    enqueue(&other, &event("app")).await.unwrap();
    other.commit().await.unwrap();
    outbox.wake.wake();
    receiver.wait_for(3).await;
    outbox.drained().await;
    let (_, handover) = outbox.wake.enqueue(&transaction, &NewEvent { event_id: same, ..event("app") }).await.unwrap();
    assert_eq!(claimed(&transaction).await, 1);
    transaction.commit().await.unwrap();
    handover.committed();
    receiver.wait_for(4).await;
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(receiver.requests().len(), 4);
}

#[tokio::test]
async fn committed_but_unconfirmed_handover_is_delivered() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = warm_worker(&receiver, settings()).await;
    let transaction = session.transaction().await.unwrap();
    let (_, handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
    assert_eq!(claimed(&transaction).await, 1);
    transaction.commit().await.unwrap();
    drop(handover);
    outbox.drained().await;
    assert_eq!(receiver.requests().len(), 2);
    assert_eq!(outbox.count("SELECT max(crashes)::bigint FROM outbox_lanes").await, 0, "nobody is charged");
    worker.stop().await;
}

#[tokio::test]
async fn handover_during_shutdown_releases_the_lane() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = warm_worker(&receiver, settings()).await;
    let transaction = session.transaction().await.unwrap();
    let (_, handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
    let committing = async {
        // The claim loop gives nothing out any more as soon as nothing can be handed over.
        surehook_testkit::eventually(crate::common::DEADLINE, async || {
            let mut other = outbox.database.session().await.unwrap();
            let probe = other.transaction().await.unwrap();
            let (_, _handover) = outbox.wake.enqueue(&probe, &event("probe")).await.unwrap();
            (claimed(&probe).await == 0).then_some(())
        })
        .await;
        transaction.commit().await.unwrap();
        handover.committed();
    };
    tokio::join!(worker.stop(), committing);
    let free = "SELECT count(*) FROM outbox_lanes WHERE ordering_key = 'app' AND owner IS NULL AND ready_at <= now()";
    assert_eq!(outbox.count(free).await, 1);
    let next = outbox.worker();
    outbox.drained().await;
    assert_eq!(receiver.requests().len(), 2);
    next.stop().await;
}

#[tokio::test]
async fn open_handover_does_not_block_shutdown() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) =
        warm_worker(&receiver, WorkerSettings { grace: Duration::from_millis(100), ..settings() }).await;
    let transaction = session.transaction().await.unwrap();
    let (_, _handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
    assert_eq!(claimed(&transaction).await, 1);
    let stopped = tokio::time::timeout(crate::common::DEADLINE, worker.stop()).await;
    assert!(stopped.is_ok(), "the worker waits for somebody who does not come");
}

#[tokio::test]
async fn handover_does_not_overtake_pending_deliveries() {
    let answers = [202, 503, 503, 503].map(MockResponse::status);
    let receiver = Receiver::with_responses(answers, MockResponse::status(202)).await;
    let (outbox, worker, mut session) = warm_worker(&receiver, settings()).await;
    hand_over(&outbox, "app", "first").await;
    receiver.wait_for(2).await;
    let transaction = session.transaction().await.unwrap();
    let (_, handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
    transaction.commit().await.unwrap();
    handover.committed();
    outbox.drained().await;
    let bodies: Vec<_> = receiver.requests().iter().map(|request| request.body.clone()).collect();
    assert_eq!(bodies.last().unwrap(), "{}");
    assert_eq!(bodies.iter().filter(|body| **body == "{}").count(), 2, "the first of all, and the last");
    worker.stop().await;
}

#[tokio::test]
async fn handover_claims_nothing_for_a_changed_endpoint_or_stopped_worker() {
    let receiver = Receiver::accepting().await;
    // A worker that looks so seldom that it knows nothing of what changes here.
    let (outbox, worker, mut session) =
        warm_worker(&receiver, WorkerSettings { poll: Duration::from_secs(1000), ..settings() }).await;
    let changes = ["state = 'paused', state_reason = 'x', updated_at = now()", "state = 'active', updated_at = now()"];
    for change in changes {
        outbox.sql.execute(&format!("UPDATE endpoints SET {change}"), &[]).await.unwrap();
        let transaction = session.transaction().await.unwrap();
        let (_, _handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
        assert_eq!(claimed(&transaction).await, 0, "{change}");
        transaction.rollback().await.unwrap();
    }
    worker.stop().await;
    let transaction = session.transaction().await.unwrap();
    let (_, _handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
    assert_eq!(claimed(&transaction).await, 0, "nobody is there to take it");
}

#[tokio::test]
async fn handover_with_a_reused_idempotency_key_claims_nothing() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = warm_worker(&receiver, settings()).await;
    let keyed = NewEvent { idempotency_key: Some("order 17"), ..event("app") };
    let mut ids: Vec<Uuid> = Vec::new();
    for n in 0..2 {
        let transaction = session.transaction().await.unwrap();
        let (enqueued, handover) = outbox.wake.enqueue(&transaction, &keyed).await.unwrap();
        assert_eq!(claimed(&transaction).await, 1 - n);
        assert_eq!(matches!(enqueued, Enqueued::Already(_)), n == 1);
        ids.push(enqueued.event_id());
        transaction.commit().await.unwrap();
        handover.committed();
        outbox.drained().await;
    }
    assert_eq!(ids[0], ids[1]);
    assert_eq!(receiver.requests().len(), 2);
    worker.stop().await;
}
