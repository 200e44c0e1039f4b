//! Events that reach nobody leave a trace: a warning for a reused idempotency key, and a count if no endpoint matches.

use std::future::poll_fn;

use surehook_outbox::internal::unmatched_events;
use surehook_outbox::maintenance::sweep::sweep;
use tokio_postgres::{AsyncMessage, NoTls};

use super::backlog::fan_out;
use super::client_after;
use crate::common::Outbox;

/// Runs statements on a new connection, and returns the warnings that they raise.
async fn warnings(outbox: &Outbox, sql: &str) -> Vec<String> {
    let (client, mut connection) = tokio_postgres::connect(outbox.test_database.url(), NoTls).await.unwrap();
    let run = async move { client.batch_execute(sql).await.unwrap() };
    let collect = async {
        let mut warnings = Vec::new();
        while let Some(message) = poll_fn(|context| connection.poll_message(context)).await {
            if let AsyncMessage::Notice(notice) = message.unwrap() {
                warnings.push(format!("{}: {}", notice.severity(), notice.message()));
            }
        }
        warnings
    };
    tokio::join!(run, collect).1
}

async fn counts(outbox: &Outbox) -> Vec<String> {
    let counts = unmatched_events(&outbox.database.session().await.unwrap()).await.unwrap();
    counts.iter().map(|(event_type, events)| format!("{event_type} {events}")).collect()
}

#[tokio::test]
async fn only_the_key_of_a_different_event_raises_a_warning() {
    let outbox = Outbox::new().await;
    for first in ["publish", "enqueue"] {
        let call = |function: &str, arguments: &str| {
            format!("SELECT outbox_{function}({arguments}, idempotency_key => '{first}')")
        };
        assert!(warnings(&outbox, &call(first, "'Paid', 'acme/1', '1'")).await.is_empty());
        for second in ["publish", "enqueue"] {
            assert!(warnings(&outbox, &call(second, "'Paid', 'acme/1', '2'")).await.is_empty(), "a retry");
            for (event_type, aggregate) in [("Paid", "globex/1"), ("Sent", "acme/1")] {
                let expected = format!(
                    r#"WARNING: idempotency key "{first}" belongs to a different event, so the {event_type} event of {aggregate} was not published"#
                );
                let sql = call(second, &format!("'{event_type}', '{aggregate}', '1'"));
                assert_eq!(warnings(&outbox, &sql).await, [expected]);
            }
        }
        let other_name = call("publish", "'Paid', 'acme/1', '1', aggregate_name => 'globex/1'");
        assert_eq!(warnings(&outbox, &other_name).await.len(), 1);
    }
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_published_events").await, 2);

    let one_call = "SELECT outbox_enqueue_many('{T,T,T}', '{a,a,b}', '{1,1,1}', idempotency_keys => '{k,k,k}')";
    assert_eq!(warnings(&outbox, one_call).await.len(), 1);
    let released_key = "INSERT INTO outbox_idempotency_keys (idempotency_key, event_id) VALUES ('old', gen_random_uuid());
                        SELECT outbox_publish('T', 'a', '1', idempotency_key => 'old'), outbox_enqueue('T', 'a', '1', idempotency_key => 'old')";
    assert!(warnings(&outbox, released_key).await.is_empty());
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
