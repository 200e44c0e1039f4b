//! The sequences go back while the rows stay, as after a move by logical replication.

use serde_json::json;
use surehook_outbox::maintenance::sweep::sweep;
use surehook_outbox::store::lanes::shared_lanes::DELETE_SHARED_LANES;
use surehook_test_app::TestApp;
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually};

use super::alerts;

/// Back to the start, and back by a little, as to a value that was copied too early.
const RESETS: [&str; 2] = ["1, false", "greatest(pg_sequence_last_value(oid) - 3, 1)"];

/// An installation whose customers have one aggregate each.
struct Shop {
    test: TestApp,
    receiver: Receiver,
    /// The payloads that were published for each customer.
    published: Vec<Vec<String>>,
}

impl Shop {
    async fn new() -> Self {
        Self { test: TestApp::new().await, receiver: Receiver::accepting().await, published: Vec::new() }
    }

    async fn add_customer(&mut self) {
        let name = format!("c{}", self.published.len());
        self.test.add_endpoint(&name, &self.receiver.url(&format!("/{name}")), json!({ "owner": name })).await;
        self.published.push(Vec::new());
    }

    /// Publishes three events for each customer, and one that nobody receives, in one transaction.
    async fn publish(&mut self) {
        let mut calls = vec!["SELECT outbox_publish('T', 'nobody', '0')".to_owned()];
        for (customer, payloads) in self.published.iter_mut().enumerate() {
            for _ in 0..3 {
                let payload = format!("[{customer}, {}]", payloads.len());
                calls.push(format!("SELECT outbox_publish('T', 'c{customer}/1', '{payload}')"));
                payloads.push(payload);
            }
        }
        self.test.execute(&calls.join(";")).await;
    }

    async fn grow(&mut self) {
        self.add_customer().await;
        self.test.create_repository(&format!("app{}", self.published.len())).await;
        self.publish().await;
    }

    async fn reset(&self, value: &str) {
        self.test.execute(&format!("SELECT setval(oid, {value}) FROM pg_class WHERE relkind = 'S'")).await;
    }

    async fn assert_delivered(&self) {
        self.test.until("NOT EXISTS (SELECT FROM outbox_staged_events)").await;
        self.test.drained().await;
        let requests = self.receiver.requests();
        for (customer, payloads) in self.published.iter().enumerate() {
            let own = requests.iter().filter(|request| request.path == format!("/c{customer}"));
            assert_eq!(&Vec::from_iter(own.map(|request| request.text().to_owned())), payloads);
        }
    }
}

#[tokio::test]
async fn each_receiver_gets_its_own_events_in_order_after_every_sequence_is_reset() {
    let mut shop = Shop::new().await;
    shop.grow().await;
    for value in RESETS {
        let worker = shop.test.start_worker();
        shop.grow().await;
        shop.assert_delivered().await;
        shop.reset(value).await;
        shop.grow().await;
        shop.assert_delivered().await;
        worker.stop().await;

        shop.publish().await;
        shop.reset(value).await;
        shop.grow().await;
    }
    let _worker = shop.test.start_worker();
    shop.assert_delivered().await;
    assert_eq!(shop.test.count("SELECT count(*) - count(DISTINCT number) FROM repositories").await, 0);
    shop.test.check_health().await;
    assert_eq!(alerts(&shop.test, "database_rewound").await, [""; 0]);
}

#[tokio::test]
async fn a_reset_puts_no_event_below_the_start_of_a_running_workers_scans() {
    let mut shop = Shop::new().await;
    shop.add_customer().await;
    let _worker = shop.test.start_worker();
    // By the second reservation, the scans start at the first.
    for id in [1000, 2000] {
        shop.reset(&id.to_string()).await;
        let is_reserved = format!("SELECT count(*) FROM outbox_identity WHERE staged_floor >= {id}");
        eventually(DEADLINE, async || {
            shop.test.execute("NOTIFY surehook_publish").await;
            (shop.test.count(&is_reserved).await == 1).then_some(())
        })
        .await;
    }
    // Half of the events would be below it, and the others would overtake them.
    let reset = "BEGIN; SELECT setval('outbox_staged_events_staged_id_seq', 997)";
    shop.test.execute(reset).await;
    shop.publish().await;
    assert_eq!(shop.test.count("SELECT count(*) FROM outbox_staged_events WHERE staged_id <= 2000").await, 0);
    shop.test.execute("COMMIT").await;
    shop.assert_delivered().await;
}

#[tokio::test]
async fn every_sequence_is_checked_and_the_sweep_advances_only_those_that_lag() {
    let mut shop = Shop::new().await;
    let unchecked = "SELECT count(*) FROM pg_class AS s WHERE relkind = 'S' AND NOT EXISTS (
                         SELECT FROM pg_trigger WHERE position(s.relname::text::bytea IN tgargs) = 1)";
    assert_eq!(shop.test.count(unchecked).await, 0, "give the table of each sequence the trigger check_sequence");

    shop.grow().await;
    let position = "SELECT last_value FROM outbox_staged_events_staged_id_seq";
    sweep(&shop.test.database).await.unwrap();
    assert_eq!(shop.test.count(position).await, 4);
    shop.reset("2").await;
    sweep(&shop.test.database).await.unwrap();
    assert!(shop.test.count(position).await >= 4);
}

#[tokio::test]
async fn shared_lanes_are_reported_until_the_advice_has_delivered_their_events() {
    let mut shop = Shop::new().await;
    for _ in 0..3 {
        shop.add_customer().await;
    }
    let share = "
        INSERT INTO outbox_lane_keys (endpoint_id, ordering_key, lane_id, duplicate_rank)
        SELECT endpoint_id, name || '/1', 1, (name = 'c1')::integer FROM endpoints WHERE name <> 'c2';
        INSERT INTO outbox_lanes (lane_id, endpoint_id, ordering_key) OVERRIDING SYSTEM VALUE
        SELECT lane_id, endpoint_id, ordering_key FROM outbox_lane_keys";
    shop.test.execute(share).await;
    for (customer, payloads) in shop.published.iter_mut().enumerate() {
        shop.test.execute(&format!("SELECT outbox_enqueue('T', 'c{customer}/1', '{customer}')")).await;
        payloads.push(customer.to_string());
    }
    shop.test.check_health().await;
    let open = alerts(&shop.test, "database_rewound").await;
    assert!(open.len() == 1 && open[0].ends_with(": c0, c1"), "{open:?}");

    shop.test.execute(DELETE_SHARED_LANES).await;
    let _worker = shop.test.start_worker();
    for endpoint in ["c0", "c1"] {
        shop.test.backfill(endpoint, json!({ "since": 3_600_000 })).await;
    }
    shop.assert_delivered().await;
    shop.test.check_health().await;
    assert_eq!(alerts(&shop.test, "database_rewound").await, [""; 0]);
}
