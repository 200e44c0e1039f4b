//! A backlog of one customer or aggregate does not delay the events of others. These tests count batches instead of time.

use surehook_testkit::receiver::Receiver;

use super::backlog::{OUT_OF_ORDER, fan_out};
use super::{bodies, client_after, publish};
use crate::common::Outbox;

const EVENTS_MAX: i32 = 200;
const ADD_ENDPOINT: &str = "INSERT INTO endpoints (name, url, secret, aggregate_id, aggregate_group, scopes)";

async fn staged(outbox: &Outbox, event_type: &str) -> i64 {
    outbox.count(&format!("SELECT count(*) FROM outbox_staged_events WHERE event_type = '{event_type}'")).await
}

/// Adds endpoints for the customers `1` to `20`. `scope` has their last three columns, in terms of `c`.
async fn add_customers(outbox: &Outbox, scope: &str) {
    let sql = format!(
        "{ADD_ENDPOINT} SELECT 'e' || c, 'http://receiver.invalid/', 's', {scope} FROM generate_series(1, 20) AS c"
    );
    outbox.sql.batch_execute(&sql).await.unwrap();
}

#[tokio::test]
async fn the_first_batch_after_an_import_has_every_other_customer() {
    let group = "NULL, 'shop/c' || c, NULL";
    let glob = "NULL, '(multiple)', jsonb_build_array(jsonb_build_object('prefix', 'c' || c || ':', 'regex', '.*'))";
    let in_group = "'shop/c' || c || '/order-' || n, '1'";
    // The scope of each customer's endpoint, and the arguments of customer c's event n.
    let cases = [
        (group, in_group),
        (group, "c || '-' || n, '1', aggregate_name => 'shop/c' || c || '/order-' || n"),
        (group, "'shop/c' || c || '/order-' || n, '1', ordering_key => 'customer ' || c"),
        (glob, "'c' || c || ':' || n, '1'"),
        ("'c' || c, NULL, NULL", "'c' || c, '1', ordering_key => c || '-' || n"),
        // Without scopes, aggregates take turns.
        ("NULL, NULL, NULL", "'c' || c, '1'"),
    ];
    let outbox = Outbox::new().await;
    for (scope, arguments) in cases {
        // The importer's name sorts first, between others, and last.
        for importer in [1, 2, 9] {
            outbox.sql.batch_execute("BEGIN").await.unwrap();
            add_customers(&outbox, scope).await;
            let events = format!(
                "SELECT outbox_publish('Imported', {arguments}) FROM (VALUES ({importer})) AS i (c), generate_series(1, 600) AS n;
                 SELECT outbox_publish('Live', {arguments}) FROM generate_series(1, 20) AS c, (VALUES (1)) AS o (n)
                  WHERE c <> {importer}"
            );
            outbox.sql.batch_execute(&events).await.unwrap();
            assert_eq!(fan_out(&outbox, EVENTS_MAX).await, i64::from(EVENTS_MAX));
            assert_eq!(staged(&outbox, "Live").await, 0, "customer {importer} imports {arguments} in scope {scope}");
            outbox.sql.batch_execute("ROLLBACK").await.unwrap();
        }
    }
}

#[tokio::test]
async fn an_import_of_aggregates_that_belong_to_no_customer_delays_none() {
    let outbox = Outbox::new().await;
    add_customers(&outbox, "NULL, 'c' || c, NULL").await;
    let events = "SELECT outbox_publish('Imported', prefix || n, '1') FROM unnest('{a,c10x,z}'::text[]) AS prefix, generate_series(1, 500) AS n;
                  SELECT outbox_publish('Live', 'c' || c || '/order', '1') FROM generate_series(1, 20) AS c";
    outbox.sql.batch_execute(events).await.unwrap();
    fan_out(&outbox, EVENTS_MAX).await;
    assert_eq!(staged(&outbox, "Live").await, 0);
}

#[tokio::test]
async fn importers_take_turns_if_one_batch_cannot_serve_them_all() {
    let outbox = Outbox::new().await;
    add_customers(&outbox, "NULL, 'c' || c, NULL").await;
    let imports =
        "SELECT outbox_publish('Imported', 'c' || n / 200 + 1 || '/' || n, '1') FROM generate_series(0, 3999) AS n";
    outbox.sql.batch_execute(imports).await.unwrap();
    for _ in 0..2 {
        fan_out(&outbox, EVENTS_MAX).await;
    }
    assert_eq!(outbox.count("SELECT count(DISTINCT endpoint_id) FROM outbox_lanes").await, 20);
}

#[tokio::test]
async fn large_payloads_leave_room_for_others() {
    let outbox = Outbox::new().await;
    let events = "SELECT outbox_publish('Imported', 'a', to_jsonb(repeat('x', 1000000))) FROM generate_series(1, 20);
                  SELECT outbox_publish('Live', 'b', '1')";
    outbox.sql.batch_execute(events).await.unwrap();
    assert_eq!(fan_out(&outbox, EVENTS_MAX).await, 9);
    assert_eq!(staged(&outbox, "Live").await, 0);
}

#[tokio::test]
async fn a_key_that_spans_customers_keeps_its_order() {
    let outbox = Outbox::new().await;
    add_customers(&outbox, "NULL, 'c' || c, NULL").await;
    // The names of a key's events are in another order than the events.
    let events = "SELECT outbox_publish('Numbered', 'c' || n * 7 % 20 + 1 || '/' || md5(n::text), to_jsonb(n / 3 + 1), ordering_key => (n % 3)::text)
                    FROM generate_series(0, 1199) AS n";
    outbox.sql.batch_execute(events).await.unwrap();
    while fan_out(&outbox, EVENTS_MAX).await > 0 {}
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_events").await, 1200);
    assert_eq!(outbox.count(OUT_OF_ORDER).await, 0);
}

#[tokio::test]
async fn a_batch_reads_no_more_of_a_larger_backlog() {
    let rows_read = "SELECT sum(pg_stat_get_xact_tuples_returned(oid))::bigint FROM pg_class WHERE relname LIKE 'outbox_staged_events%'";
    let mut reads = Vec::new();
    for backlog in [1_000, 10_000] {
        let outbox = Outbox::new().await;
        add_customers(&outbox, "NULL, 'c' || c, NULL").await;
        // The statistics know only one key, which makes a scan by id look as good as one by key.
        let setup = format!(
            "BEGIN; SELECT outbox_publish('Imported', 'c1/order', '1') FROM generate_series(1, {backlog});
             ANALYZE outbox_staged_events; SELECT outbox_publish('Live', 'c2/order', '1')"
        );
        outbox.sql.batch_execute(&setup).await.unwrap();
        let before = outbox.count(rows_read).await;
        fan_out(&outbox, EVENTS_MAX).await;
        reads.push(outbox.count(rows_read).await - before);
    }
    assert!(reads[0] >= i64::from(EVENTS_MAX) && reads[1] <= reads[0] * 2, "{reads:?}");
}

#[tokio::test]
async fn a_locked_lane_of_a_new_event_does_not_end_the_turns() {
    let (outbox, receiver) = (Outbox::new().await, Receiver::accepting().await);
    outbox.endpoint("ci", &receiver.url("/"), "event_types = '{Happened}'").await;
    let import = "SELECT outbox_publish('Imported', 'import', '0') FROM generate_series(1, 6000)";
    outbox.sql.batch_execute(import).await.unwrap();
    publish(&outbox.sql, "locked", "3").await;
    publish(&outbox.sql, "free", "1").await;
    let holder = client_after(&outbox, "BEGIN; SELECT outbox_enqueue('Happened', 'locked', '2')").await;
    let _worker = outbox.worker();
    assert_eq!(bodies(&receiver, 1).await, ["1"]);
    holder.batch_execute("COMMIT").await.unwrap();
    assert_eq!(bodies(&receiver, 3).await, ["1", "2", "3"]);
    outbox.until("SELECT count(*) = 0 FROM outbox_staged_events").await;
    let overtaken = "SELECT count(*) FROM outbox_events
                      WHERE ordering_key = 'import' AND created_at > (SELECT created_at FROM outbox_events WHERE ordering_key = 'free')";
    assert!(outbox.count(overtaken).await > 0);
}
