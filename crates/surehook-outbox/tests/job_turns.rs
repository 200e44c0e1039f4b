//! The job service is shared: neither a large job nor one endpoint's held lanes delay the events of another endpoint.

use surehook_outbox::store::jobs::{NewReplay, Stepped, create_replay};
use surehook_testkit::eventually;

use crate::common::{DEADLINE, Outbox};
use crate::jobs::{ALL, dead_letters, of, service, step_once};

/// Adds an endpoint with this many events, each in a held lane that no job holds. Templates cause such lanes too.
async fn held_lanes(outbox: &Outbox, name: &str, lanes: usize) {
    let id = outbox.endpoint(name, "http://receiver.invalid/", &format!("event_types = '{{{name}}}'")).await;
    let sql = format!(
        "SELECT outbox_make_lanes(array_agg('{id}'::uuid), array_agg('{name}' || n), NULL) FROM generate_series(1, {lanes}) AS n;
         UPDATE outbox_lanes SET held_since = now() WHERE endpoint_id = '{id}';
         SELECT outbox_enqueue('{name}', '{name}' || n, '1') FROM generate_series(1, {lanes}) AS n"
    );
    outbox.sql.batch_execute(&sql).await.unwrap();
}

#[tokio::test]
async fn a_replay_at_full_speed_does_not_starve_the_held_lanes_of_others() {
    let outbox = Outbox::new().await;
    dead_letters(&outbox, "http://receiver.invalid/", 1, 20).await;
    outbox.sql.batch_execute("UPDATE endpoints SET event_types = '{none}'").await.unwrap();
    let job = create_replay(&outbox.database, &NewReplay { rate: 1, ..of(ALL) }, None).await.unwrap();
    // Each step takes one letter, and the next is due at once.
    let hurry = "
        CREATE FUNCTION hurry() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.next_at = now(); RETURN NEW; END';
        CREATE TRIGGER hurry BEFORE UPDATE ON outbox_jobs FOR EACH ROW EXECUTE FUNCTION hurry()";
    outbox.sql.batch_execute(hurry).await.unwrap();
    // After its first item the job waits for no other transaction, so it is always due.
    eventually(DEADLINE, async || matches!(step_once(&outbox, &job).await, Stepped::Did { done: 1, .. }).then_some(()))
        .await;
    held_lanes(&outbox, "other", 1).await;
    let (stop, running) = service(&outbox, "one");
    outbox.until("SELECT items_done = 20 AND NOT EXISTS (SELECT FROM outbox_lanes WHERE held_since IS NOT NULL) FROM outbox_jobs").await;
    stop.cancel();
    running.await.unwrap();
    let replayed_later = "SELECT count(*) FROM outbox_deliveries
                           WHERE replay AND created_at > (SELECT created_at FROM outbox_deliveries WHERE webhook_name = 'other')";
    assert_eq!(outbox.count(replayed_later).await, 18);
}

#[tokio::test]
async fn the_held_lanes_of_endpoints_are_released_in_turn() {
    let outbox = Outbox::new().await;
    for name in ["a", "b"] {
        held_lanes(&outbox, name, 3).await;
    }
    let (stop, running) = service(&outbox, "one");
    outbox.until("SELECT count(*) = 6 FROM outbox_deliveries").await;
    stop.cancel();
    running.await.unwrap();
    let sql = "SELECT string_agg(webhook_name, '' ORDER BY created_at) FROM outbox_deliveries";
    let order: String = outbox.sql.query_one(sql, &[]).await.unwrap().get(0);
    assert!(order == "ababab" || order == "bababa", "{order}");
}
