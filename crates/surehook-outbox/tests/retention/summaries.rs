//! Retention summarizes only what kept rows need, and frees space even if that keeps failing.

use surehook_outbox::store::operate::outdated::rule::outdating_event;
use surehook_outbox::store::operate::{ReplaySettings, Replayed, redeliver, replay};
use uuid::Uuid;

use super::compaction::{deliver, expire};
use super::fixture::{DeliveryState, turn};
use crate::common::Outbox;

const BY_REF: ReplaySettings = ReplaySettings { subject_of: Some(ref_of), new_id: false };

const FILL_DISK: &str = "
    CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
    CREATE TRIGGER refuse BEFORE INSERT ON outbox_expired_subjects FOR EACH ROW EXECUTE FUNCTION refuse()";

const MAKE_APPLICATION_EVENTS: &str = "UPDATE outbox_events SET event_type = 'invoice.changed'";

/// Counts the parsed pushes, and stands for a `statement_timeout` that allows 200 in a transaction.
const LIMIT_PARSING: &str = "
    CREATE SEQUENCE parsed;
    CREATE OR REPLACE FUNCTION outbox_push_ref(payload bytea) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$
    DECLARE
        calls integer := coalesce(nullif(current_setting('test.calls', true), ''), '0')::integer + 1;
    BEGIN
        PERFORM nextval('parsed'), set_config('test.calls', calls::text, true);
        IF calls > 200 THEN RAISE query_canceled; END IF;
        RETURN convert_from(payload, 'UTF8')::json ->> 'ref';
    END $$";

fn ref_of(_: &str, payload: &[u8]) -> Option<String> {
    Some(serde_json::from_slice::<serde_json::Value>(payload).ok()?["ref"].as_str()?.to_owned())
}

/// Adds a push to `main` in a repository of its own, a week ago.
async fn add_push(outbox: &Outbox, endpoint: Uuid, state: DeliveryState) -> Uuid {
    let delivery = outbox.add_delivery(endpoint, state, 1).await;
    let sql = format!(
        r#"UPDATE outbox_events SET event_type = 'RepositoryPushed', payload = '{{"ref":"main"}}'
            WHERE event_id = (SELECT event_id FROM outbox_deliveries WHERE delivery_id = '{delivery}')"#
    );
    outbox.sql.batch_execute(&sql).await.unwrap();
    delivery
}

/// Adds pushes to the repository of a delivery. `name` is an expression for the ref of push `n`.
async fn push_after(outbox: &Outbox, delivery: Uuid, name: &str, pushes: u32) {
    let sql = format!(
        "SELECT outbox_enqueue('RepositoryPushed', aggregate_id, json_build_object('ref', {name})::text::bytea)
           FROM (SELECT aggregate_id FROM outbox_deliveries WHERE delivery_id = '{delivery}') AS d,
                generate_series(1, {pushes}) AS n"
    );
    outbox.sql.batch_execute(&sql).await.unwrap();
}

/// Moves last week and this one into the weeks 21 and 20 before.
async fn expire_both_weeks(outbox: &Outbox) {
    outbox.week(21).await;
    expire(outbox).await;
}

/// Moves the start of the current failures into the past.
async fn prolong_failure(outbox: &Outbox, time: &str) {
    let sql = format!("UPDATE outbox_retention SET failed_at = failed_at - interval '{time}'");
    outbox.sql.batch_execute(&sql).await.unwrap();
}

/// Runs retention at the start of a fault, and again when it has lasted for this time.
async fn turn_after_failing_for(outbox: &Outbox, time: &str) {
    turn(&outbox.database).await.unwrap_err();
    prolong_failure(outbox, time).await;
    outbox.turn().await;
}

/// The newer delivery for which a replay is refused.
fn outdated_by(outcome: Replayed) -> Uuid {
    match outcome {
        Replayed::Outdated { by, .. } => by,
        other => panic!("not refused as outdated: {other:?}"),
    }
}

#[tokio::test]
async fn a_fault_that_passes_outdates_no_letter() {
    for (error, time) in [("lock_not_available", "23 hours"), ("disk_full", "5 minutes")] {
        let outbox = Outbox::new().await;
        let ci = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
        let only_push = add_push(&outbox, ci, DeliveryState::Dead).await;
        let outdated = add_push(&outbox, ci, DeliveryState::Dead).await;
        push_after(&outbox, outdated, "'main'", 1).await;
        deliver(&outbox, "true").await;
        expire_both_weeks(&outbox).await;
        let other_failure = "UPDATE outbox_retention SET failed_at = now() - interval '9 days', error = 'another step'";
        outbox.sql.batch_execute(other_failure).await.unwrap();
        outbox.sql.batch_execute(&FILL_DISK.replace("disk_full", error)).await.unwrap();

        let first = turn(&outbox.database).await;
        prolong_failure(&outbox, time).await;
        let second = turn(&outbox.database).await;
        outbox.sql.batch_execute("DROP FUNCTION refuse CASCADE").await.unwrap();
        outbox.turn().await;

        assert_eq!(replay(&outbox.database, only_push, &BY_REF).await.unwrap().skip_word(), None, "{error}");
        assert_ne!(outdated_by(replay(&outbox.database, outdated, &BY_REF).await.unwrap()), Uuid::nil(), "{error}");
        assert!(first.is_err() && second.is_err(), "{error}");
        assert_eq!(outbox.partitions().await, [21], "{error}");
    }
}

#[tokio::test]
async fn space_is_freed_without_a_summary_and_an_old_push_then_needs_force() {
    let outbox = Outbox::new().await;
    let ci = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    let push = add_push(&outbox, ci, DeliveryState::Dead).await;
    let without_subject = outbox.add_delivery(ci, DeliveryState::Dead, 1).await;
    push_after(&outbox, push, "'main'", 1).await;
    deliver(&outbox, "true").await;
    let blocker = add_push(&outbox, ci, DeliveryState::Blocked).await;
    expire_both_weeks(&outbox).await;
    let recent = add_push(&outbox, ci, DeliveryState::Dead).await;
    outbox.sql.batch_execute(FILL_DISK).await.unwrap();

    // The time counts from the first of the failed runs.
    turn(&outbox.database).await.unwrap_err();
    prolong_failure(&outbox, "6 minutes").await;
    turn_after_failing_for(&outbox, "6 minutes").await;
    assert_eq!(outbox.partitions().await, [21]);

    // The missing history does not come back with the space.
    outbox.sql.batch_execute("DROP FUNCTION refuse CASCADE").await.unwrap();
    outbox.turn().await;
    assert_eq!(outdated_by(replay(&outbox.database, push, &BY_REF).await.unwrap()), Uuid::nil());
    for (letter, settings) in
        [(without_subject, BY_REF), (blocker, BY_REF), (recent, BY_REF), (push, ReplaySettings::default())]
    {
        assert_eq!(replay(&outbox.database, letter, &settings).await.unwrap().skip_word(), None);
    }
}

#[tokio::test]
async fn without_a_summary_an_old_push_is_not_rescued() {
    let outbox = Outbox::new().await;
    let ci = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    let old = add_push(&outbox, ci, DeliveryState::Dead).await;
    push_after(&outbox, old, "'main'", 1).await;
    deliver(&outbox, "true").await;
    expire_both_weeks(&outbox).await;
    outbox.sql.batch_execute(FILL_DISK).await.unwrap();
    turn_after_failing_for(&outbox, "11 minutes").await;

    let session = outbox.database.session().await.unwrap();
    let event_id = outbox.sql.query_one("SELECT event_id FROM outbox_dlq", &[]).await.unwrap().get(0);
    assert_eq!(outdating_event(&session, ci, event_id).await.unwrap(), Some(Uuid::nil()));
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_retention WHERE unsummarized_until < now()").await, 1);
}

#[tokio::test]
async fn only_the_refs_of_kept_pushes_are_summarized_in_small_steps_and_once() {
    let outbox = Outbox::new().await;
    let ci = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    let outdated = add_push(&outbox, ci, DeliveryState::Dead).await;
    let current = add_push(&outbox, ci, DeliveryState::Dead).await;
    let healthy = add_push(&outbox, ci, DeliveryState::Published).await;
    push_after(&outbox, outdated, "CASE n WHEN 250 THEN 'main' ELSE 'topic-' || n END", 300).await;
    push_after(&outbox, current, "'topic'", 1).await;
    push_after(&outbox, healthy, "'main'", 300).await;
    deliver(&outbox, "true").await;
    expire_both_weeks(&outbox).await;
    outbox.sql.batch_execute(LIMIT_PARSING).await.unwrap();
    let newer = r#"SELECT delivery_id FROM outbox_deliveries JOIN outbox_events USING (event_id)
                    WHERE seq = 251 AND payload = '{"ref" : "main"}' ORDER BY outbox_events.created_at LIMIT 1"#;
    let newer: Uuid = outbox.sql.query_one(newer, &[]).await.unwrap().get(0);

    outbox.turn().await;
    assert_eq!(outbox.partitions().await, [21]);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_expired_subjects").await, 1);

    // The first page fails at its 201st payload. The two letters are parsed for the list too.
    let parsed = "SELECT last_value FROM parsed";
    assert_eq!(outbox.count(parsed).await, 201 + 2 + 2 + 301);
    outbox.turn().await;
    assert_eq!(outbox.count(parsed).await, 201 + 2 + 2 + 301, "the second run parses nothing");

    assert_eq!(outdated_by(replay(&outbox.database, outdated, &BY_REF).await.unwrap()), newer);
    assert_eq!(replay(&outbox.database, current, &BY_REF).await.unwrap().skip_word(), None);
}

#[tokio::test]
async fn a_push_that_is_delivered_after_its_week_has_expired_still_outdates() {
    let outbox = Outbox::new().await;
    let ci = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    let letter = add_push(&outbox, ci, DeliveryState::Dead).await;
    push_after(&outbox, letter, "'main'", 1).await;
    expire_both_weeks(&outbox).await;
    outbox.turn().await;
    assert_eq!(outbox.partitions().await, [20, 21]);

    deliver(&outbox, "true").await;
    outbox.turn().await;
    assert_eq!(outbox.partitions().await, [21]);
    assert_ne!(outdated_by(replay(&outbox.database, letter, &BY_REF).await.unwrap()), Uuid::nil());
}

#[tokio::test]
async fn an_applications_event_that_is_delivered_after_its_week_has_expired_still_outdates() {
    let outbox = Outbox::new().await;
    let ci = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    let letter = add_push(&outbox, ci, DeliveryState::Dead).await;
    push_after(&outbox, letter, "'main'", 1).await;
    outbox.sql.batch_execute(MAKE_APPLICATION_EVENTS).await.unwrap();
    expire_both_weeks(&outbox).await;
    outbox.turn().await;

    deliver(&outbox, "true").await;
    outbox.turn().await;
    assert_eq!(outbox.partitions().await, [21]);
    assert_ne!(outdated_by(replay(&outbox.database, letter, &BY_REF).await.unwrap()), Uuid::nil());
}

#[tokio::test]
async fn space_is_freed_although_each_summary_ends_its_connection() {
    let outbox = Outbox::new().await;
    let ci = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    let letter = add_push(&outbox, ci, DeliveryState::Dead).await;
    push_after(&outbox, letter, "'main'", 1).await;
    outbox.sql.batch_execute(MAKE_APPLICATION_EVENTS).await.unwrap();
    deliver(&outbox, "true").await;
    expire_both_weeks(&outbox).await;
    let disconnect = FILL_DISK.replace("RAISE disk_full", "PERFORM pg_terminate_backend(pg_backend_pid()); RETURN NEW");
    outbox.sql.batch_execute(&disconnect).await.unwrap();

    turn_after_failing_for(&outbox, "25 hours").await;
    assert_eq!(outbox.partitions().await, [21]);

    // This rule is only for pushes and pull requests, with or without a summary.
    let event_id = outbox.sql.query_one("SELECT event_id FROM outbox_dlq", &[]).await.unwrap().get(0);
    assert_eq!(outdating_event(&outbox.database.session().await.unwrap(), ci, event_id).await.unwrap(), None);
}

#[tokio::test]
async fn an_expired_push_that_awaits_compaction_is_not_redelivered() {
    let outbox = Outbox::new().await;
    let ci = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    outbox.add_delivery(ci, DeliveryState::Dead, 1).await;
    let delivered = add_push(&outbox, ci, DeliveryState::Published).await;
    push_after(&outbox, delivered, "'main'", 1).await;
    deliver(&outbox, "true").await;
    expire_both_weeks(&outbox).await;
    let no_space = "CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
                    CREATE EVENT TRIGGER refuse ON ddl_command_start WHEN TAG IN ('CREATE TABLE') EXECUTE FUNCTION refuse()";
    outbox.sql.batch_execute(no_space).await.unwrap();

    assert!(turn(&outbox.database).await.is_err());
    assert_eq!(outbox.partitions().await, [21]);
    outdated_by(redeliver(&outbox.database, delivered, &BY_REF).await.unwrap());
}
