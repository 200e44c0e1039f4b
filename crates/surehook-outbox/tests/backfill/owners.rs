//! An owner's endpoint catches up in order, and its backfill reads no events of other owners.

use surehook_outbox::store::endpoints;
use surehook_outbox::store::jobs::Backfill;
use surehook_outbox::store::jobs::backfill::create_in;
use surehook_outbox::store::jobs::catch_up::catch_up;
use surehook_outbox::store::jobs::outdated::OutdatedPushes;
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::fixture::{RATE, all, by_aggregate};
use crate::common::Outbox;

const ORDERS: &[&str] = &["acme/1", "acme/2"];

#[tokio::test]
async fn dead_pending_missed_and_new_events_arrive_once_and_in_order() {
    let outbox = Outbox::for_backfills().await;
    let mut customers = Vec::new();
    for on_dead in ["skip", "block"] {
        let receiver = Receiver::start(|_| MockResponse::status(500)).await;
        let settings = format!("owner = 'acme', aggregate_group = 'acme', max_attempts = 1, on_dead = '{on_dead}'");
        customers.push((outbox.endpoint(on_dead, &receiver.url("/"), &settings).await, receiver));
    }
    outbox.record_numbered(ORDERS, 0, 2).await;
    let worker = outbox.worker();
    outbox.until("SELECT count(*) = 6 FROM outbox_dlq").await;
    worker.stop().await;
    outbox.record_numbered(ORDERS, 2, 4).await;

    // The endpoints are disabled again before their first backfills have run.
    let mut jobs = Vec::new();
    for missed in [4, 5] {
        outbox.sql.batch_execute("UPDATE endpoints SET state = 'paused', disabled_at = now()").await.unwrap();
        outbox.record_numbered(ORDERS, missed, missed + 1).await;
        jobs.clear();
        for (endpoint_id, _) in &customers {
            jobs.push(catch_up(&outbox.database, *endpoint_id, |_, _| None, RATE).await.unwrap().backfill.unwrap());
        }
    }
    outbox.record_numbered(ORDERS, 6, 7).await;
    let mut rejected = Vec::new();
    for (endpoint_id, receiver) in &customers {
        let repeated = catch_up(&outbox.database, *endpoint_id, |_, _| None, RATE).await.unwrap();
        assert!(repeated.replayed == 0 && repeated.backfill.is_none(), "{repeated:?}");
        receiver.respond_to_all(MockResponse::status(200));
        rejected.push(receiver.requests().len());
    }

    let _worker = outbox.worker();
    for job in &jobs {
        outbox.run_to_completion(job).await;
    }
    outbox.drained().await;
    for ((_, receiver), rejected) in customers.iter().zip(rejected) {
        let accepted = receiver.requests().into_iter().skip(rejected).map(|request| request.text().to_owned());
        assert_eq!(by_aggregate(accepted), all(ORDERS, 7));
    }
    assert_eq!(outbox.states().await, [("published".to_owned(), 28)]);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_dlq WHERE state = 'delivered'").await, 6);
}

#[tokio::test]
async fn an_event_that_is_missed_during_the_call_precedes_newer_ones() {
    let outbox = Outbox::for_backfills().await;
    let receiver = Receiver::accepting().await;
    let endpoint_id = outbox.endpoint("acme", &receiver.url("/"), "owner = 'acme', aggregate_group = 'acme'").await;
    outbox.record_numbered(ORDERS, 0, 1).await;
    outbox.sql.batch_execute("UPDATE endpoints SET state = 'paused', disabled_at = now()").await.unwrap();
    let producer = outbox.test_database.client().await;
    producer.batch_execute("BEGIN; SELECT outbox_enqueue('Paid', 'acme/1', 'acme/1 1')").await.unwrap();
    let job = catch_up(&outbox.database, endpoint_id, |_, _| None, RATE).await.unwrap().backfill.unwrap();
    producer.batch_execute("COMMIT").await.unwrap();
    outbox.record_numbered(&["acme/1"], 2, 3).await;

    outbox.run_to_completion(&job).await;
    assert_eq!(outbox.enqueued(endpoint_id).await["acme/1"], [0, 1, 2]);
    assert_eq!(outbox.held().await, 0);
}

#[tokio::test]
async fn a_backfill_reads_only_the_events_under_its_scopes() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    let since = outbox.now().await;
    let history = "
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, created_at)
        SELECT gen_random_uuid(), 'Paid', n, format('c%s/%s', n % 500, n), n, '', now() FROM generate_series(1, 5000) AS n;
        ANALYZE outbox_events";
    outbox.sql.batch_execute(history).await.unwrap();
    // Aggregate 7 is also in the group.
    let listed = r#"aggregate_group = '(multiple)',
        scopes = '[{"glob": "c7/*", "prefix": "c7/", "regex": "^.*$"}, {"aggregate_id": "7"}, {"aggregate_id": "8"}]'"#;
    let rows_read = "SELECT sum(seq_tup_read + idx_tup_fetch)::bigint FROM pg_stat_xact_user_tables
                      WHERE starts_with(relname, 'outbox_events_')";
    for (name, scope, events) in [("group", "aggregate_group = 'c7'", 10), ("list", listed, 11)] {
        outbox.endpoint(name, &receiver.url("/"), &format!("owner = 'c7', {scope}")).await;
        let endpoint = endpoints::find(&outbox.database, name).await.unwrap();
        let mut session = outbox.database.session().await.unwrap();
        let transaction = session.transaction().await.unwrap();
        let before: i64 = transaction.query_one(rows_read, &[]).await.unwrap().get(0);
        let job =
            create_in(&transaction, &endpoint, &Backfill { since, rate: RATE }, OutdatedPushes::Send).await.unwrap();
        let after: i64 = transaction.query_one(rows_read, &[]).await.unwrap().get(0);
        assert_eq!(job.items_total, events, "{name}");
        assert!((events..3 * events).contains(&(after - before)), "{name} read {} events", after - before);
    }
}

#[tokio::test]
async fn a_catch_up_after_a_declined_one_sends_the_missed_events_once() {
    let outbox = Outbox::for_backfills().await;
    let receiver = Receiver::accepting().await;
    let settings = "owner = 'acme', aggregate_group = 'acme', state = 'paused', disabled_at = now()";
    let endpoint_id = outbox.endpoint("acme", &receiver.url("/"), settings).await;
    outbox.record_numbered(&["acme/1"], 0, 2).await;
    surehook_outbox::store::endpoints::endpoint_rows::set_paused(&outbox.database, "acme", None).await.unwrap();
    outbox.record_numbered(&["acme/2"], 0, 2).await;

    let job = catch_up(&outbox.database, endpoint_id, |_, _| None, RATE).await.unwrap().backfill.unwrap();
    outbox.run_to_completion(&job).await;
    let enqueued = outbox.enqueued(endpoint_id).await;
    assert!(enqueued["acme/1"] == [0, 1] && enqueued["acme/2"] == [0, 1], "{enqueued:?}");
    assert!(catch_up(&outbox.database, endpoint_id, |_, _| None, RATE).await.unwrap().backfill.is_none());
}
