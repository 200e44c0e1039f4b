//! Pinned weeks share a bounded number of partitions.

use std::collections::BTreeSet;

use surehook_outbox::store::operate::{ReplaySettings, replay};
use surehook_testkit::receiver::Receiver;
use uuid::Uuid;

use super::fixture::{DeliveryState, PARENTS, turn};
use crate::common::Outbox;

const PARTITIONS: &str = "SELECT count(*) FROM outbox_partitions";

/// Adds one dead letter to each of so many expired weeks.
async fn add_weekly_letters(outbox: &Outbox, url: &str, weeks: i32) -> Vec<Uuid> {
    let endpoint = outbox.endpoint("ci", url, "").await;
    let mut letters = Vec::new();
    for ago in 10..10 + weeks {
        letters.push(outbox.add_delivery(endpoint, DeliveryState::Dead, ago).await);
    }
    letters
}

/// The text of every expired row in the partitioned tables.
async fn old_rows(outbox: &Outbox) -> Vec<String> {
    let mut found = Vec::new();
    for parent in PARENTS {
        let query =
            format!("SELECT t::text FROM {parent} AS t WHERE created_at < now() - interval '8 weeks' ORDER BY 1");
        let rows = outbox.sql.query(&query, &[]).await.unwrap();
        found.extend(rows.iter().map(|row| row.get::<_, String>(0)));
    }
    found
}

async fn assert_letters_share_partitions(weeks: i32) {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.sql.batch_execute("SELECT outbox_ensure_partitions(8)").await.unwrap();
    let without_letters = outbox.count(PARTITIONS).await;
    let letters = add_weekly_letters(&outbox, &receiver.url("/"), weeks).await;
    let stored = old_rows(&outbox).await;

    outbox.turn().await;
    assert!(outbox.count(PARTITIONS).await <= 2 * without_letters);
    assert_eq!(old_rows(&outbox).await, stored);
    assert_eq!(outbox.lag_s().await, 0.0);
    assert_eq!(outbox.count("SELECT sum(found)::bigint FROM outbox_retention_pins").await, i64::from(weeks));

    let tables = "SELECT sum(partition::regclass::oid::bigint)::bigint FROM outbox_partitions";
    let merged = outbox.count(tables).await;
    outbox.turn().await;
    assert_eq!(outbox.count(tables).await, merged, "nothing is copied again");

    for letter in &letters {
        replay(&outbox.database, *letter, &ReplaySettings { subject_of: None, new_id: false }).await.unwrap();
    }
    let worker = outbox.worker();
    let requests = receiver.wait_for(letters.len()).await;
    let received = requests.iter().map(|request| request.header("webhook-id").unwrap().parse::<Uuid>().unwrap());
    assert_eq!(BTreeSet::from_iter(received), BTreeSet::from_iter(letters));
    outbox.drained().await;
    worker.stop().await;

    // A resolved letter keeps its event until it expires.
    outbox.sql.batch_execute("UPDATE outbox_dlq SET updated_at = now() - interval '31 days'").await.unwrap();
    outbox.turn().await;
    assert_eq!(outbox.count(PARTITIONS).await, without_letters);
}

#[tokio::test]
async fn weekly_dead_letters_share_partitions_and_can_be_replayed() {
    assert_letters_share_partitions(13).await;
}

#[tokio::test]
#[ignore = "long: creates over 400 partitions"]
async fn two_years_of_dead_letters_at_most_double_the_partitions() {
    assert_letters_share_partitions(104).await;
}

#[tokio::test]
async fn a_merge_that_is_killed_at_any_command_loses_nothing() {
    let outbox = Outbox::new().await;
    add_weekly_letters(&outbox, "http://127.0.0.1:9/", 9).await;
    let stored = old_rows(&outbox).await;
    let unmerged = outbox.count(PARTITIONS).await;
    let trap = "
        CREATE SEQUENCE commands_left INCREMENT -1 MAXVALUE 100;
        CREATE FUNCTION kill() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
            IF nextval('commands_left') = 0 THEN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(10); END IF;
        END $$;
        CREATE EVENT TRIGGER kill ON ddl_command_end EXECUTE FUNCTION kill()";
    outbox.sql.batch_execute(trap).await.unwrap();

    // Each run gets one command further. Once a table is merged, the next one starts from its first command.
    let mut commands = 1;
    let mut counts = BTreeSet::from([unmerged]);
    loop {
        let restart = format!(
            "SELECT setval('commands_left', {commands}); UPDATE outbox_retention SET held_by = NULL, held_until = NULL"
        );
        outbox.sql.batch_execute(&restart).await.unwrap();
        let result = turn(&outbox.database).await;
        assert_eq!(old_rows(&outbox).await, stored);

        let has_progressed = counts.insert(outbox.count(PARTITIONS).await);
        commands = if has_progressed { 2 } else { commands + 1 };
        if result.is_ok() {
            break;
        }
    }
    assert_eq!(counts, BTreeSet::from_iter(unmerged - 4..=unmerged));
    assert_eq!(outbox.partitions().await.len(), 8);
}

#[tokio::test]
async fn events_are_published_and_delivered_while_weeks_are_copied() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    add_weekly_letters(&outbox, &receiver.url("/"), 9).await;
    let stall = "
        CREATE SEQUENCE released;
        CREATE FUNCTION stall() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
            WHILE current_query() LIKE '%SET LOGGED%' AND NOT (SELECT is_called FROM released) LOOP
                PERFORM pg_sleep(0.05);
            END LOOP;
        END $$;
        CREATE EVENT TRIGGER stall ON ddl_command_end EXECUTE FUNCTION stall()";
    outbox.sql.batch_execute(stall).await.unwrap();

    let publish = async {
        let sleepers = "pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()";
        outbox.until(&format!("SELECT count(*) = 1 FROM {sleepers}")).await;
        let worker = outbox.worker();
        outbox.sql.batch_execute("SELECT outbox_publish('order.paid', 'order-1', '{}')").await.unwrap();
        outbox.record_with_lock_timeout().await;
        receiver.wait_for(2).await;
        worker.stop().await;
        outbox.sql.batch_execute("SELECT nextval('released')").await.unwrap();
    };
    tokio::join!(outbox.turn(), publish);
    assert_eq!(outbox.partitions().await.len(), 8);
}
