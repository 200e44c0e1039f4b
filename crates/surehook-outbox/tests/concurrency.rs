//! Adaptive concurrency, the circuit breaker and rate limits, against a real receiver.

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::common::Outbox;
use surehook_testkit::receiver::{MockResponse, Receiver};

/// Texts of the form key/number arrive in the order of their numbers, first arrivals counted.
fn assert_in_order(receiver: &Receiver) {
    let mut last: HashMap<String, u32> = HashMap::new();
    for request in receiver.requests() {
        let text = request.text();
        let (key, number) = text.split_once('/').unwrap();
        let (number, last) = (number.parse::<u32>().unwrap(), last.entry(key.to_owned()).or_default());
        assert!(number <= *last + 1, "{text} came before {}", *last + 1);
        *last = (*last).max(number);
    }
}

/// Enqueues these events in each of 100 lanes, with bodies of the form key/number.
async fn fill_lanes(outbox: &Outbox, numbers: RangeInclusive<i32>) {
    let sql = "SELECT outbox_enqueue_many(array_agg('Happened'::text), array_agg(key::text), array_agg(body))
                 FROM generate_series(0, 99) AS key, convert_to(format('%s/%s', key, $1::integer), 'UTF8') AS body";
    for number in numbers {
        outbox.sql.execute(sql, &[&number]).await.unwrap();
    }
}

#[tokio::test]
async fn circuit_opens_for_an_unavailable_endpoint_and_closes_after_a_probe() {
    let outbox = Outbox::new().await;
    let is_up = Arc::new(AtomicBool::new(false));
    let up = Arc::clone(&is_up);
    let receiver =
        Receiver::start(
            move |_| if up.load(Ordering::SeqCst) { MockResponse::status(200) } else { MockResponse::Reset },
        )
        .await;
    outbox.endpoint("ci", &receiver.url("/"), "retry_max_delay_ms = 60000, max_unanswered = 3").await;
    fill_lanes(&outbox, 1..=3).await;
    let worker = outbox.worker();
    outbox.until("SELECT count(*) = 1 FROM outbox_windows WHERE circuit = 'open' AND next_probe_at IS NOT NULL").await;
    // Whoever asks now sees one probe at a time and nothing else: of the hundred lanes most were never tried.
    let tried = receiver.requests().len();
    assert!((50..=70).contains(&tried), "{tried} requests went out before the circuit opened");
    // What is told meanwhile waits with the rest.
    outbox.record_event("100", "100/1").await;
    is_up.store(true, Ordering::SeqCst);
    surehook_testkit::eventually(Duration::from_secs(100), async || {
        // Those that were tried wait for their own time, which is not what this test is about.
        let sql = "UPDATE outbox_lanes SET ready_at = now() WHERE owner IS NULL AND ready_at > now() AND attempts > 0";
        outbox.sql.execute(sql, &[]).await.unwrap();
        (outbox.pending().await == 0).then_some(())
    })
    .await;
    outbox.until("SELECT count(*) = 1 FROM outbox_windows WHERE circuit = 'closed'").await;
    worker.stop().await;
    assert_eq!(outbox.states().await, [("published".to_owned(), 301)], "an outage kills nothing");
    assert_in_order(&receiver);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_windows").await, 0, "who leaves takes its windows along");
}

#[tokio::test]
async fn concurrency_limit_grows_for_a_slow_receiver() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_millis(50))).await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let mut events = 10;
    fill_lanes(&outbox, 1..=events).await;
    let worker = outbox.worker();
    // A busy machine adds latency, which slows the growth, so the backlog must last.
    surehook_testkit::eventually(crate::common::DEADLINE, async || {
        if outbox.pending().await < 500 {
            fill_lanes(&outbox, events + 1..=events + 5).await;
            events += 5;
        }
        (outbox.count("SELECT count(*) FROM outbox_windows WHERE in_flight_limit > 32").await > 0).then_some(())
    })
    .await;
    let total = i64::from(events) * 100;
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(i64::try_from(receiver.requests().len()), Ok(total), "nothing is sent twice");
    assert_in_order(&receiver);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_attempts").await, total);
}

#[tokio::test]
async fn rate_limit_spaces_out_requests() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "rate_max_per_s = 10").await;
    for key in 0..15 {
        outbox.record_without_wake(&format!("{key}"), b"x").await;
    }
    let began = Instant::now();
    let worker = outbox.worker();
    receiver.wait_for(15).await;
    assert!(began.elapsed() >= Duration::from_millis(1400), "15 requests took {:?}", began.elapsed());
    outbox.drained().await;
    worker.stop().await;
}

#[tokio::test]
async fn large_bodies_are_delivered_once_and_in_order() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    for number in 1..=12u8 {
        outbox.record_without_wake("a", &vec![number; 200_000]).await;
    }
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    let received: Vec<(u8, usize)> = receiver.requests().iter().map(|r| (r.body[0], r.body.len())).collect();
    assert_eq!(
        received,
        (1..=12).map(|number| (number, 200_000)).collect::<Vec<_>>(),
        "all of them, once and in order"
    );
}
