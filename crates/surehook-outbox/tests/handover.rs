//! What is enqueued in the process of a worker: its lanes are claimed by the producer's transaction, and nothing is lost,
//! held up or told too early, however that ends.

use std::time::Duration;

use crate::common::{Outbox, settings};
use surehook_outbox::{Enqueued, NewEvent, Session, Transaction, Worker, WorkerSettings, enqueue};
use surehook_testkit::receiver::{Answer, Receiver};
use uuid::Uuid;

/// So long that no test here waits for the end of a lease.
const TIMEOUT: &str = "timeout_ms = 100000";

fn event(aggregate_id: &str) -> NewEvent<'_> {
    NewEvent { event_type: "Happened", aggregate_id, payload: b"{}", ..NewEvent::default() }
}

async fn claimed(transaction: &Transaction<'_>) -> i64 {
    let sql = "SELECT count(*) FROM outbox_lanes WHERE owner IS NOT NULL";
    transaction.query_one(sql, &[]).await.unwrap().get(0)
}

/// An endpoint that the worker knows, because it has just delivered something there.
async fn ground(receiver: &Receiver, worker: WorkerSettings) -> (Outbox, Worker, Session) {
    let outbox = Outbox::new().await;
    outbox.endpoint("ci", &receiver.url("/"), TIMEOUT).await;
    let worker = outbox.worker_with(worker);
    outbox.tell("first", "{}").await;
    receiver.wait_for(1).await;
    outbox.drained().await;
    let session = outbox.database.session().await.unwrap();
    (outbox, worker, session)
}

#[tokio::test]
async fn what_is_committed_goes_out_without_another_claim() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = ground(&receiver, settings()).await;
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
async fn an_endpoint_that_all_is_handed_over_to_is_not_forgotten() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = ground(&receiver, settings()).await;
    let began = std::time::Instant::now();
    let mut told = 0;
    while began.elapsed() < Duration::from_secs(70) {
        let transaction = session.transaction().await.unwrap();
        let (_, handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
        assert_eq!(claimed(&transaction).await, 1, "after {:?}", began.elapsed());
        transaction.commit().await.unwrap();
        handover.committed();
        told += 1;
        receiver.wait_for(1 + told).await;
        outbox.drained().await;
    }
    worker.stop().await;
}

#[tokio::test]
async fn what_is_rolled_back_is_neither_sent_nor_in_the_way() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = ground(&receiver, settings()).await;
    for n in 1..=40 {
        let transaction = session.transaction().await.unwrap();
        let (_, handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
        assert_eq!(claimed(&transaction).await, 1);
        transaction.rollback().await.unwrap();
        drop(handover);
        outbox.tell("app", &n.to_string()).await;
        receiver.wait_for(1 + n).await;
    }
    outbox.drained().await;
    let bodies: Vec<_> = receiver.requests().iter().skip(1).map(|request| request.body.clone()).collect();
    assert_eq!(bodies, (1..=40).map(|n: i32| n.to_string()).collect::<Vec<_>>());
    worker.stop().await;
}

/// Whoever chooses the ids of his events may use one again, and somebody may do so while he is at it.
#[tokio::test]
async fn an_event_whose_id_is_in_its_lane_already_goes_out_alone() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = ground(&receiver, settings()).await;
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
async fn what_is_committed_without_a_word_is_found() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = ground(&receiver, settings()).await;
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
async fn what_is_committed_while_the_worker_stops_is_free_for_others() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = ground(&receiver, settings()).await;
    let transaction = session.transaction().await.unwrap();
    let (_, handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
    let committing = async {
        // The claim loop gives nothing out any more as soon as nothing can be handed over.
        surehook_testkit::eventually(crate::common::SOON, async || {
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
async fn a_producer_that_hangs_does_not_keep_the_worker_from_stopping() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) =
        ground(&receiver, WorkerSettings { grace: Duration::from_millis(100), ..settings() }).await;
    let transaction = session.transaction().await.unwrap();
    let (_, _handover) = outbox.wake.enqueue(&transaction, &event("app")).await.unwrap();
    assert_eq!(claimed(&transaction).await, 1);
    let stopped = tokio::time::timeout(crate::common::SOON, worker.stop()).await;
    assert!(stopped.is_ok(), "the worker waits for somebody who does not come");
}

#[tokio::test]
async fn who_waits_already_goes_first() {
    let answers = [202, 503, 503, 503].map(Answer::status);
    let receiver = Receiver::with_answers(answers, Answer::status(202)).await;
    let (outbox, worker, mut session) = ground(&receiver, settings()).await;
    outbox.tell("app", "first").await;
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
async fn only_what_the_worker_may_send_now_is_claimed() {
    let receiver = Receiver::accepting().await;
    // A worker that looks so seldom that it knows nothing of what changes here.
    let (outbox, worker, mut session) =
        ground(&receiver, WorkerSettings { poll: Duration::from_secs(1000), ..settings() }).await;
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
async fn a_key_that_was_used_before_records_and_claims_nothing() {
    let receiver = Receiver::accepting().await;
    let (outbox, worker, mut session) = ground(&receiver, settings()).await;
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
