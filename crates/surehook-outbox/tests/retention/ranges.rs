//! Partitions are found by their ranges, whatever their names are.

use surehook_outbox::maintenance::sweep::sweep;
use surehook_outbox::store::installation::migrate::OUTBOX;
use surehook_runtime::migrate::{Migrated, migrate};

use super::fixture::DeliveryState;
use crate::common::Outbox;

/// Counts those of the next eight weeks that have a partition of deliveries.
const WEEKS_AHEAD: &str = "
    SELECT count(*) FROM generate_series(1, 8) AS week
     WHERE EXISTS (SELECT FROM outbox_partitions
                    WHERE parent::text = 'outbox_deliveries'
                      AND now() + week * interval '168 hours' <@ tstzrange(starts_at, ends_at))";

/// Sets `now()` of one database ahead by `AHEAD`.
const SET_CLOCK: &str = "CREATE OR REPLACE FUNCTION pg_catalog.now() RETURNS timestamptz STABLE
                         RETURN transaction_timestamp() + interval 'AHEAD'";

async fn set_clock(outbox: &Outbox, ahead: &str) {
    outbox.sql.batch_execute(&SET_CLOCK.replace("AHEAD", ahead)).await.unwrap();
}

#[tokio::test]
async fn work_continues_after_retention_has_run_half_a_year_ahead() {
    // The connection of a pooler would keep the built-in function.
    let outbox = Outbox::isolated().await;
    let ci = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    let pending = outbox.add_delivery(ci, DeliveryState::Pending, 0).await;
    outbox.add_delivery(ci, DeliveryState::Published, 0).await;

    set_clock(&outbox, "26 weeks").await;
    sweep(&outbox.database).await.unwrap();
    outbox.turn().await;
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_events").await, 1, "this week was compacted");
    set_clock(&outbox, "0").await;

    assert_eq!(migrate(&outbox.database, "outbox", OUTBOX).await.unwrap(), Migrated::UpToDate);
    sweep(&outbox.database).await.unwrap();
    assert_eq!(outbox.count(WEEKS_AHEAD).await, 8);
    outbox.record_event("after", "{}").await;
    assert_eq!(outbox.status_of(pending).await.as_deref(), Some("pending"));

    let unread = "SELECT count(*) FROM outbox_events, outbox_retention
                   WHERE aggregate_id = 'after' AND created_at > greatest(events_read_until, attempts_read_until)";
    assert_eq!(outbox.count(unread).await, 1, "a new event still gets its summary");
}

#[tokio::test]
async fn every_gap_is_filled_except_an_archived_past_week() {
    let outbox = Outbox::new().await;
    let rearrange = r#"DO $$
        DECLARE
            monday timestamptz := date_trunc('week', now(), 'UTC');
        BEGIN
            SET LOCAL TimeZone = 'UTC';
            FOR week IN -1..0 LOOP
                EXECUTE 'ALTER TABLE outbox_events DETACH PARTITION outbox_events'
                        || to_char(monday + week * interval '1 week', '_IYYY"w"IW');
            END LOOP;
            EXECUTE (SELECT 'DROP TABLE ' || string_agg(partition, ', ') FROM outbox_partitions WHERE starts_at > now());
            EXECUTE format('CREATE TABLE own PARTITION OF outbox_deliveries FOR VALUES FROM (%L) TO (%L)',
                           monday + interval '9 days', monday + interval '24 days');
        END $$"#;
    outbox.sql.batch_execute(rearrange).await.unwrap();

    // In this style, the zone of India is printed as IST, which is read as that of Israel.
    let ensure = "BEGIN; SET LOCAL DateStyle = 'SQL, DMY'; SET LOCAL TimeZone = 'Asia/Kolkata';
                  SELECT outbox_ensure_partitions(8); COMMIT";
    outbox.sql.batch_execute(ensure).await.unwrap();

    let days = "SELECT array_agg(days ORDER BY parent) FROM (
                    SELECT parent, (sum(extract(epoch FROM ends_at - starts_at)) / 86400)::float8 AS days
                      FROM outbox_partitions GROUP BY parent) AS covered";
    let days: Vec<f64> = outbox.sql.query_one(days, &[]).await.unwrap().get(0);
    assert_eq!(days, [70.0, 70.0, 70.0, 63.0]);
    assert_eq!(outbox.count(WEEKS_AHEAD).await, 8);
    assert_eq!(outbox.count("SELECT outbox_ensure_partitions(8)::bigint").await, 0);
}
