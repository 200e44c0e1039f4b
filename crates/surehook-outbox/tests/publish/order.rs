//! `X-Event-Order` grows in the order of delivery, however the events of a key were published.

use surehook_testkit::receiver::Request;

use super::{bodies, client_after, outbox_with_receiver, publish};

fn assert_growing(requests: &[Request]) {
    let number = |request: &Request| request.header("x-event-order").unwrap().parse::<i64>().unwrap();
    let numbers = Vec::from_iter(requests.iter().map(number));
    assert!(numbers.is_sorted_by(|earlier, later| earlier < later), "{numbers:?}");
    assert!(numbers.iter().all(|number| *number < 1 << 53), "JavaScript would round them");
}

#[tokio::test]
async fn an_event_that_commits_late_has_the_higher_number() {
    let (outbox, receiver) = outbox_with_receiver().await;
    let _worker = outbox.worker();
    let slow = client_after(&outbox, "BEGIN; SELECT outbox_publish('Happened', 'a', '1')").await;
    publish(&outbox.sql, "a", "2").await;
    receiver.wait_for(1).await;
    slow.batch_execute("COMMIT").await.unwrap();

    assert_eq!(bodies(&receiver, 2).await, ["2", "1"]);
    assert_growing(&receiver.requests());
}

#[tokio::test]
async fn the_numbers_grow_within_and_between_batches() {
    let (outbox, receiver) = outbox_with_receiver().await;
    // Only the last event of the first call is new, and the second call follows at once.
    let enqueue = "
        SELECT outbox_enqueue_many(array_agg('T'::text), array_agg('a'::text), array_agg('0'::bytea),
                                   idempotency_keys => array_agg((n = 20000)::text))
          FROM generate_series(1, 20000) AS n;
        SELECT outbox_enqueue('T', 'a', '0')";
    outbox.sql.batch_execute(enqueue).await.unwrap();
    let _worker = outbox.worker();
    receiver.wait_for(3).await;

    // The larger batch takes the general path.
    for events in [5, 450, 5] {
        let expected = receiver.requests().len() + events;
        let sql = format!("SELECT outbox_publish('T', 'a', '0') FROM generate_series(1, {events})");
        outbox.sql.batch_execute(&sql).await.unwrap();
        receiver.wait_for(expected).await;
    }
    assert_growing(&receiver.requests());
}
