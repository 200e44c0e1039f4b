//! An idempotency key identifies an event within its type and aggregate.

use surehook_outbox::Database;
use surehook_outbox::store::installation::migrate::OUTBOX;
use surehook_runtime::migrate::migrate;
use surehook_testkit::postgres::{self, Client};
use uuid::Uuid;

use super::{bodies, outbox_with_receiver};
use crate::common::Outbox;

const WAYS: [&str; 2] = ["outbox_publish", "outbox_enqueue"];

async fn call(sql: &Client, function: &str, arguments: &str, key: &str) -> Uuid {
    let statement = format!("SELECT {function}({arguments}, idempotency_key => $1)");
    sql.query_one(&statement, &[&key]).await.unwrap().get(0)
}

#[tokio::test]
async fn a_key_suppresses_only_events_of_the_same_type_and_aggregate() {
    let (outbox, receiver) = outbox_with_receiver().await;
    let mut expected = Vec::new();
    for (nth, first_way) in WAYS.into_iter().enumerate() {
        // The longest key that is allowed.
        let key = format!("{first_way:x<500}");
        let events = ["'Paid', 'acme/1'", "'Shipped', 'acme/1'", "'Paid', 'globex/1'"];
        for (position, event) in events.into_iter().enumerate() {
            let body = (10 * nth + position).to_string();
            let id = call(&outbox.sql, first_way, &format!("{event}, '{body}'"), &key).await;
            expected.push(body);
            for way in WAYS {
                assert_eq!(call(&outbox.sql, way, &format!("{event}, '-1'"), &key).await, id, "{way} of {event}");
            }
        }
    }

    let _worker = outbox.worker();
    let mut received = bodies(&receiver, expected.len()).await;
    received.sort();
    expected.sort();
    assert_eq!(received, expected);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_published_events").await, 6);
}

#[tokio::test]
async fn customers_that_share_an_aggregate_id_differ_by_its_name() {
    let outbox = Outbox::new().await;
    let acme = call(&outbox.sql, "outbox_publish", "'Paid', '1', '1', aggregate_name => 'acme/1'", "k").await;
    let globex = call(&outbox.sql, "outbox_publish", "'Paid', '1', '1', aggregate_name => 'globex/1'", "k").await;
    assert_ne!(acme, globex);

    let batch = "SELECT array_agg(already ORDER BY event_position), array_agg(event_id ORDER BY event_position)
                   FROM outbox_enqueue_many('{Paid,Paid,Paid,Sent,Sent}', '{1,1,1,1,1}', '{1,1,1,1,1}',
                                            aggregate_names => '{globex/1,initech/1,initech/1,acme/1,acme/1}',
                                            idempotency_keys => '{k,k,k,k}')";
    let row = outbox.sql.query_one(batch, &[]).await.unwrap();
    let (already, ids): (Vec<bool>, Vec<Uuid>) = (row.get(0), row.get(1));
    assert_eq!(already, [true, false, true, false, false]);
    assert_eq!((ids[0], ids[2]), (globex, ids[1]));
}

#[tokio::test]
async fn keys_of_the_previous_release_still_suppress_their_repeats() {
    let empty = postgres::empty_database().await;
    let (database, sql) = (Database::connect(empty.url(), "test", 1).unwrap(), empty.client().await);
    let released = OUTBOX.iter().take_while(|migration| migration.name < "m0200").count();
    migrate(&database, "outbox", &OUTBOX[..released]).await.unwrap();
    let paid = call(&sql, "outbox_publish", "'Paid', 'a', '1'", "k").await;
    // Releases up to 0.4.0 stored no fingerprint.
    let oldest = call(&sql, "outbox_enqueue", "'Paid', 'a', '1'", "oldest").await;
    let forget = "UPDATE outbox_idempotency_keys SET fingerprint = NULL WHERE idempotency_key = 'oldest'";
    sql.batch_execute(forget).await.unwrap();

    migrate(&database, "outbox", OUTBOX).await.unwrap();
    let shipped = call(&sql, "outbox_publish", "'Shipped', 'a', '1'", "k").await;
    assert_ne!(shipped, paid);
    assert_ne!(call(&sql, "outbox_enqueue", "'Paid', 'b', '1'", "k").await, paid);
    for way in WAYS {
        assert_eq!(call(&sql, way, "'Paid', 'a', '2'", "k").await, paid, "{way}");
        assert_eq!(call(&sql, way, "'Paid', 'a', '2'", "oldest").await, oldest, "{way}");
    }

    // The first use of the key expires.
    let expire = "DELETE FROM outbox_idempotency_keys WHERE idempotency_key = ANY (ARRAY(
                      SELECT idempotency_key FROM outbox_idempotency_keys ORDER BY created_at LIMIT 1))";
    sql.batch_execute(expire).await.unwrap();
    assert_ne!(call(&sql, "outbox_publish", "'Paid', 'a', '3'", "k").await, paid);
    for way in WAYS {
        assert_eq!(call(&sql, way, "'Shipped', 'a', '3'", "k").await, shipped, "{way}");
    }
}
