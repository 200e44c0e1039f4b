//! A pinned week keeps only the rows that are still needed.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use surehook_outbox::store::jobs::{Backfill, BackfillError};
use surehook_outbox::store::operate::{ReplaySettings, Replayed, SubjectOf, replay, replay_refusal};
use surehook_testkit::receiver::Receiver;

use super::fixture::{DeliveryState, PARENTS};
use crate::common::Outbox;
use crate::common::backfills::create_backfill;

const BYTES: &str = "SELECT sum(pg_total_relation_size(partition::regclass))::bigint FROM outbox_partitions
                      WHERE ends_at < now() - interval '10 weeks'";

/// Moves all history 20 weeks back.
pub(super) async fn expire(outbox: &Outbox) {
    outbox.week(20).await;
    let age = "interval '20 weeks'";
    let sql = format!(
        "UPDATE outbox_events SET created_at = created_at - {age};
         UPDATE outbox_bodies SET created_at = created_at - {age};
         UPDATE outbox_attempts SET created_at = created_at - {age};
         UPDATE outbox_deliveries SET created_at = created_at - {age}, event_created_at = event_created_at - {age};
         UPDATE outbox_dlq SET event_created_at = event_created_at - {age}"
    );
    outbox.sql.batch_execute(&sql).await.unwrap();
}

async fn rows(outbox: &Outbox) -> Vec<i64> {
    let mut rows = Vec::new();
    for parent in PARENTS {
        rows.push(outbox.count(&format!("SELECT count(*) FROM {parent}")).await);
    }
    rows
}

/// Ends the pending deliveries of the endpoints that match a condition.
pub(super) async fn deliver(outbox: &Outbox, endpoints: &str) {
    let lanes = format!("endpoint_id IN (SELECT endpoint_id FROM endpoints WHERE {endpoints})");
    let sql = format!(
        "INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, started_at, duration_ms, created_at)
         SELECT lane_id, seq, 1, delivery_id, 'success', 'published', created_at, 3, created_at
           FROM outbox_deliveries JOIN outbox_lanes USING (lane_id) WHERE seq > done_seq AND {lanes};
         UPDATE outbox_lanes SET done_seq = last_seq, ready_at = NULL WHERE {lanes}"
    );
    outbox.sql.batch_execute(&sql).await.unwrap();
}

#[tokio::test]
async fn paused_endpoints_keep_only_their_own_events_and_receive_them_later() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    let healthy = outbox.endpoint("healthy", &receiver.url("/"), "format = 'xml'").await;
    for (name, scope, format) in [("native", "a", "native"), ("text", "a", "text"), ("other", "b", "native")] {
        let settings = format!("aggregate_id = '{scope}', format = '{format}', state = 'paused'");
        outbox.endpoint(name, &receiver.url("/"), &settings).await;
    }
    let record = "SELECT outbox_enqueue_many('{T}', ARRAY[CASE n % 250 WHEN 0 THEN 'a' WHEN 1 THEN 'b' ELSE 'c' END],
                         ARRAY[('native ' || body)::bytea], NULL, NULL, NULL, NULL, NULL, '{1,1}', '{xml,text}', '{T,T}', NULL,
                         ARRAY[('xml ' || body)::bytea, ('text ' || body)::bytea])
                    FROM generate_series(1, 500) AS n, repeat(md5(n::text), 50) AS body";
    outbox.sql.batch_execute(record).await.unwrap();
    deliver(&outbox, "name = 'healthy'").await;
    expire(&outbox).await;
    let expected = "SELECT d.delivery_id::text, coalesce(b.body, e.payload) FROM outbox_deliveries AS d
                      JOIN outbox_lanes AS l USING (lane_id) JOIN endpoints AS p USING (endpoint_id)
                      JOIN outbox_events AS e USING (event_id)
                      LEFT JOIN outbox_bodies AS b ON b.event_id = d.event_id AND b.format = p.format
                     WHERE p.name IN ('native', 'text')";
    let expected = outbox.sql.query(expected, &[]).await.unwrap();
    let expected: BTreeSet<(String, Vec<u8>)> = expected.iter().map(|row| (row.get(0), row.get(1))).collect();
    let bytes_before = outbox.count(BYTES).await;

    // A long reader delays only the tables from this one on.
    let reader = outbox.test_database.client().await;
    reader.batch_execute("BEGIN; LOCK TABLE ONLY outbox_events IN ACCESS SHARE MODE").await.unwrap();
    let earlier = "UPDATE outbox_retention SET succeeded_at = now() - interval '5 days'";
    outbox.sql.batch_execute(earlier).await.unwrap();
    assert!(!outbox.turn().await.busy.is_empty());
    assert_eq!(rows(&outbox).await, [500, 2, 6, 500]);
    assert!(outbox.lag_s().await > 3.0 * 86_400.0, "and it is late");
    reader.batch_execute("COMMIT").await.unwrap();

    outbox.turn().await;
    assert_eq!(rows(&outbox).await, [4, 2, 6, 0]);
    assert!(outbox.count(BYTES).await < bytes_before / 4);
    let tables = "SELECT sum(partition::regclass::oid::bigint)::bigint FROM outbox_partitions";
    let unchanged = outbox.count(tables).await;
    outbox.turn().await;
    assert_eq!(outbox.count(tables).await, unchanged, "nothing is copied again");
    outbox.sql.batch_execute("UPDATE endpoints SET state = 'removed' WHERE name = 'other'").await.unwrap();
    deliver(&outbox, "name = 'other'").await;
    outbox.turn().await;
    assert_eq!(rows(&outbox).await, [2, 2, 4, 0]);

    outbox.sql.batch_execute("UPDATE endpoints SET state = 'active' WHERE state = 'paused'").await.unwrap();
    let worker = outbox.worker();
    let requests = receiver.wait_for(4).await;
    let received = requests.iter().map(|request| (request.header("webhook-id").unwrap().into(), request.body.to_vec()));
    assert_eq!(received.collect::<BTreeSet<_>>(), expected);
    worker.stop().await;

    // The weeks are unbroken, but a backfill would miss the removed events and repeat the others.
    for ago in 1..20 {
        outbox.week(ago).await;
    }
    let now: Timestamp = outbox.sql.query_one("SELECT now()", &[]).await.unwrap().get(0);
    let backfill = Backfill { since: now - SignedDuration::from_hours(20 * 7 * 24 + 1), rate: 1 };
    assert!(matches!(create_backfill(&outbox.database, healthy, &backfill).await, Err(BackfillError::Removed { .. })));
}

#[tokio::test]
async fn compaction_that_is_cut_off_loses_nothing() {
    let outbox = Outbox::new().await;
    let ci = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    let pending = outbox.add_delivery(ci, DeliveryState::Pending, 20).await;
    let published = outbox.add_delivery(ci, DeliveryState::Published, 20).await;
    let cut = "CREATE FUNCTION cut() RETURNS event_trigger LANGUAGE plpgsql
                   AS $$ BEGIN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(10); END $$;
               CREATE EVENT TRIGGER cut ON ddl_command_end WHEN TAG IN ('DROP TABLE') EXECUTE FUNCTION cut()";
    outbox.sql.batch_execute(cut).await.unwrap();
    assert!(super::fixture::turn(&outbox.database).await.is_err());
    assert_eq!(rows(&outbox).await, [2, 0, 2, 1]);

    let recover = "DROP EVENT TRIGGER cut; UPDATE outbox_retention SET held_by = NULL, held_until = NULL";
    outbox.sql.batch_execute(recover).await.unwrap();
    outbox.turn().await;
    assert_eq!(
        (outbox.status_of(pending).await.as_deref(), outbox.status_of(published).await),
        (Some("pending"), None)
    );
    let left =
        "SELECT count(*) FROM pg_class WHERE relkind = 'r' AND relname ~ '^outbox_(events|bodies|deliveries|attempts)_'
                   AND (NOT relispartition OR relpersistence <> 'p')";
    assert_eq!(outbox.count(left).await, 0);
}

#[tokio::test]
async fn old_dead_letter_is_still_known_to_be_outdated() {
    let cases: [(&str, &str, SubjectOf); 3] = [
        ("RepositoryPushed", r#"{"ref":"main"}"#, |_, _| Some("any name".into())),
        ("deploy.requested", r#"{"ref":"main"}"#, |_, _| Some("main".into())),
        ("paged", r#"{"dedup_key":"disk"}"#, |_, _| Some("alert disk".into())),
    ];
    let outbox = Outbox::new().await;
    let ci = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    let mut letters = Vec::new();
    for (event_type, payload, subject_of) in cases {
        let dead = outbox.add_delivery(ci, DeliveryState::Dead, 1).await;
        let events = format!(
            "UPDATE outbox_events SET event_type = '{event_type}', payload = '{payload}' WHERE payload = '{{}}';
             SELECT outbox_enqueue('{event_type}', ordering_key, '{payload}')
               FROM outbox_dlq, generate_series(1, 3) WHERE delivery_id = '{dead}'"
        );
        outbox.sql.batch_execute(&events).await.unwrap();
        letters.push((dead, ReplaySettings { subject_of: Some(subject_of), new_id: false }));
    }
    deliver(&outbox, "true").await;

    outbox.week(21).await;
    expire(&outbox).await;
    outbox.turn().await;
    outbox.turn().await;
    assert_eq!(rows(&outbox).await, [3, 0, 3, 3], "only the dead letters");
    for (dead, settings) in &letters {
        let outcome = replay(&outbox.database, *dead, settings).await.unwrap();
        assert!(matches!(outcome, Replayed::Outdated { published: true, .. }), "{outcome:?}");
    }
    let refusal = replay_refusal(&outbox.database, letters[1].0, Some(|_, _| Some("order 1".into()))).await.unwrap();
    assert_eq!(refusal, None, "the database knows only the subjects of a server");

    outbox.sql.batch_execute("DELETE FROM outbox_dlq").await.unwrap();
    outbox.turn().await;
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_expired_subjects").await, 0);
}
