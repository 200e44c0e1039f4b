//! Events that no endpoint matches are counted.

use surehook_outbox::maintenance::sweep::sweep;
use surehook_outbox::store::publishing::unmatched::unmatched_events;

use super::backlog::fan_out;
use super::client_after;
use crate::common::Outbox;

async fn counts(outbox: &Outbox) -> Vec<String> {
    let counts = unmatched_events(&outbox.database.session().await.unwrap()).await.unwrap();
    counts.iter().map(|(event_type, events)| format!("{event_type} {events}")).collect()
}

#[tokio::test]
async fn events_without_an_endpoint_are_counted_by_type() {
    let outbox = Outbox::new().await;
    let paused = "aggregate_group = 'acme', event_types = '{Paid}', state = 'paused'";
    outbox.endpoint("acme", "http://receiver.invalid/", paused).await;
    let events = "SELECT outbox_publish(t, a, '1') FROM unnest('{Paid,Piad}'::text[]) AS t, unnest('{acme/1,globex/1}'::text[]) AS a;
                  SELECT outbox_enqueue('Piad', 'acme/2', '1', idempotency_key => 'once') FROM generate_series(1, 3);
                  SELECT outbox_enqueue(t, 'a', '{}') FROM unnest('{RepositoryPushed,surehook.alert}'::text[]) AS t";
    outbox.sql.batch_execute(events).await.unwrap();
    assert_eq!(fan_out(&outbox, 100).await, 4);
    assert_eq!(counts(&outbox).await, ["Piad 3", "Paid 1"]);

    let old = "UPDATE outbox_unmatched_events SET last_at = now() - interval '31 days' WHERE event_type = 'Paid' OR events = 1";
    outbox.sql.batch_execute(old).await.unwrap();
    sweep(&outbox.database).await.unwrap();
    assert_eq!(counts(&outbox).await, ["Piad 3"]);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_unmatched_events").await, 1);
}

#[tokio::test]
async fn counting_makes_no_producer_wait() {
    let outbox = Outbox::new().await;
    outbox.sql.batch_execute("SELECT outbox_enqueue('Unheard', 'a', '1')").await.unwrap();
    let open = client_after(&outbox, "BEGIN; SELECT outbox_enqueue('Unheard', 'a', '1')").await;
    client_after(&outbox, "SET lock_timeout = '10s'; SELECT outbox_enqueue('Unheard', 'a', '1')").await;
    open.batch_execute("COMMIT").await.unwrap();
    assert_eq!(counts(&outbox).await, ["Unheard 3"]);
}
