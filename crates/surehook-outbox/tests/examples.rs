//! Runs the examples and checks their results.

#[expect(dead_code, reason = "the tests do not call main")]
#[path = "../examples/cache_invalidation.rs"]
mod cache_invalidation;

#[expect(dead_code, reason = "the tests do not call main")]
#[path = "../examples/order_service.rs"]
mod order_service;

#[cfg(feature = "sqlx")]
#[expect(dead_code, reason = "the tests do not call main")]
#[path = "../examples/order_service_sqlx.rs"]
mod order_service_sqlx;

use crate::common::Outbox;
use surehook_testkit::receiver::Receiver;

#[tokio::test]
async fn the_order_service_delivers_committed_orders_only() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    assert_eq!(order_service::run(outbox.test_database.url(), &receiver.url("/")).await.unwrap(), 2);
    let mut bodies: Vec<String> = receiver.requests().iter().map(|r| r.text().to_owned()).collect();
    bodies.sort();
    assert_eq!(bodies, [r#"{"euros":20,"order":1}"#, r#"{"euros":30,"order":3}"#]);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_events").await, 2);
}

#[cfg(feature = "sqlx")]
#[tokio::test]
async fn sqlx_order_service_publishes_each_order_once() {
    let outbox = Outbox::new().await;
    let ids = order_service_sqlx::run(&crate::client::sqlx_url(outbox.test_database.url())).await.unwrap();
    assert!(matches!(ids[..], [first, second, repeat] if first != second && second == repeat));
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_staged_events").await, 2);
}

#[tokio::test]
async fn the_cache_evicts_a_changed_price() {
    let outbox = Outbox::new().await;
    let seen = cache_invalidation::run(outbox.test_database.url()).await.unwrap();
    assert_eq!(seen, ["20 euros", "25 euros"], "the old price from the cache, and the new one after the change");
}
