//! The high-level API on its own, from an empty database to a delivered webhook.

use std::collections::BTreeMap;
use std::time::Duration;

use surehook_outbox::store::endpoints;
use surehook_outbox::{Error, Event, Message, Outbox, Scope, publish};
use surehook_testkit::eventually;
use surehook_testkit::postgres::{self, TestDatabase};
use surehook_testkit::receiver::Receiver;
use surehook_webhook::secret::Secret;
use surehook_webhook::signature::x_signature;
use uuid::Uuid;

use crate::common::DEADLINE;

/// The outbox is in a schema that is not on the producers' search path.
async fn migrated() -> (TestDatabase, Outbox) {
    let database = postgres::empty_database().await;
    let outbox = Outbox::builder(database.url()).schema("events").connect().await.unwrap();
    assert_eq!(outbox.worker().start().await.unwrap_err().sqlstate(), Some("42P01"), "not migrated yet");
    outbox.migrate().await.unwrap();
    (database, outbox)
}

fn event(number: i32) -> Event {
    Event::new("Counted", "counter", number).unwrap()
}

async fn delivered(outbox: &Outbox, receiver: &Receiver) -> Vec<String> {
    eventually(DEADLINE, async || (outbox.pending().await.unwrap() == 0).then_some(())).await;
    receiver.requests().iter().map(|request| request.text().to_owned()).collect()
}

fn invalid_setting<T: std::fmt::Debug>(result: Result<T, Error>) -> &'static str {
    match result {
        Err(Error::Invalid(invalid)) => invalid.setting,
        other => panic!("expected an invalid setting: {other:?}"),
    }
}

/// sqlx does not read keyword/value strings.
#[cfg(feature = "sqlx")]
pub(crate) fn sqlx_url(keywords: &str) -> String {
    format!("postgres://localhost?{}", keywords.replace(' ', "&"))
}

async fn publish_with_each_driver(outbox: Outbox, url: String) {
    let mut client = postgres::connect(&url).await;
    let transaction = client.transaction().await.unwrap();
    outbox.publish(&transaction, &event(0)).await.unwrap();
    transaction.rollback().await.unwrap();
    let transaction = client.transaction().await.unwrap();
    let id = Uuid::new_v4();
    assert_eq!(outbox.publish(&transaction, &event(1).id(id).idempotency_key("once")).await.unwrap(), id);
    assert_eq!(outbox.publish(&transaction, &event(-1).idempotency_key("once")).await.unwrap(), id);
    transaction.commit().await.unwrap();

    let manager = deadpool_postgres::Manager::new(url.parse().unwrap(), tokio_postgres::NoTls);
    let pool = deadpool_postgres::Pool::builder(manager).build().unwrap();
    let mut client = pool.get().await.unwrap();
    let transaction = client.transaction().await.unwrap();
    outbox.publish(&transaction, &event(2)).await.unwrap();
    transaction.commit().await.unwrap();

    let mut session = outbox.database().session().await.unwrap();
    let transaction = session.transaction().await.unwrap();
    let grouped = Event::from_json("Counted", "other", "3").ordering_key("counter").aggregate_name("shop/other");
    publish(&transaction, &grouped).await.unwrap();
    publish(&transaction, &Event::from_json("Ignored", "counter", "4")).await.unwrap();
    transaction.commit().await.unwrap();
}

#[tokio::test]
async fn committed_events_arrive_signed_and_in_order() {
    let ((database, outbox), receiver) = (migrated().await, Receiver::accepting().await);
    let endpoint = outbox.endpoint("billing", receiver.url("/")).allow_private(true).event_types(["Counted"]);
    endpoint.secret("s3cret").header("x-team", "shop").save().await.unwrap();
    outbox.subscriber("local").scope(Scope::Group("shop".into())).save().await.unwrap();
    // Spawning proves that the futures are `Send`, as web frameworks require.
    tokio::spawn(publish_with_each_driver(outbox.clone(), database.url().to_owned())).await.unwrap();
    assert_eq!(outbox.pending().await.unwrap(), 4);

    let (sender, handled) = std::sync::mpsc::channel();
    let handler = move |message: Message| std::future::ready(sender.send(message.payload).map_err(Into::into));
    let worker = tokio::spawn(outbox.worker().handler("local", handler).start()).await.unwrap().unwrap();
    assert_eq!(delivered(&outbox, &receiver).await, ["1", "2", "3"]);
    assert_eq!(handled.try_iter().collect::<Vec<_>>(), ["3"]);
    let first = &receiver.requests()[0];
    assert_eq!(first.header("x-signature").unwrap(), x_signature(&Secret::parse("s3cret").unwrap(), b"1"));
    assert_eq!(first.header("x-team"), Some("shop"));
    assert_eq!(worker.problems(), [""; 0]);

    outbox.close().await;
    eventually(DEADLINE, async || worker.problems().into_iter().find(|problem| problem.contains("database"))).await;
    worker.stop().await;
}

#[cfg(feature = "sqlx")]
#[tokio::test]
async fn sqlx_transactions_publish_only_if_they_commit() {
    let ((database, outbox), receiver) = (migrated().await, Receiver::accepting().await);
    outbox.endpoint("billing", receiver.url("/")).allow_private(true).save().await.unwrap();
    let worker = outbox.worker().without_retention().start().await.unwrap();
    let (pool, producer) = (sqlx::PgPool::connect(&sqlx_url(database.url())).await.unwrap(), outbox.clone());
    let produce = async move {
        let mut transaction = pool.begin().await.unwrap();
        producer.publish(&mut transaction, &event(0)).await.unwrap();
        let error = producer.publish(&mut transaction, &Event::from_json("Counted", "counter", "{")).await.unwrap_err();
        assert_eq!(error.sqlstate(), Some("22P02"));
        transaction.rollback().await.unwrap();
        let mut transaction = pool.begin().await.unwrap();
        producer.publish(&mut transaction, &event(1)).await.unwrap();
        transaction.commit().await.unwrap();
    };
    tokio::spawn(produce).await.unwrap();
    assert_eq!(delivered(&outbox, &receiver).await, ["1"]);
    worker.stop().await;
}

#[tokio::test]
async fn startup_can_be_repeated_and_rejects_invalid_options() {
    let ((database, outbox), receiver) = (migrated().await, Receiver::accepting().await);
    let endpoint = outbox.endpoint("billing", receiver.url("/old"));
    assert_eq!(invalid_setting(endpoint.clone().save().await), "url");
    let endpoint = endpoint.allow_private(true).max_attempts(7);
    let (first, second) = tokio::try_join!(endpoint.clone().save(), endpoint.clone().save()).unwrap();
    outbox.migrate().await.unwrap();
    let updated = outbox.endpoint("billing", receiver.url("/new")).save().await.unwrap();
    for later in [&second, &updated] {
        assert_eq!((later.endpoint_id, later.expose_secret()), (first.endpoint_id, first.expose_secret()));
    }
    assert_eq!((updated.url, updated.max_attempts), (receiver.url("/new"), 7));

    assert_eq!(invalid_setting(endpoint.timeout(Duration::MAX).save().await), "timeout_ms");
    assert_eq!(invalid_setting(outbox.subscriber("billing").save().await), "name");
    let without_subscriber = outbox.worker().handler("billing", |_: Message| async { Ok(()) });
    assert_eq!(invalid_setting(without_subscriber.start().await), "handler");
    assert_eq!(invalid_setting(outbox.worker().retention_days(0).start().await), "retention_days");
    assert_eq!(invalid_setting(Outbox::builder(database.url()).pool_size(0).connect().await), "pool_size");
    assert_eq!(invalid_setting(Outbox::builder(database.url()).schema("").connect().await), "schema");
    let missing = Outbox::connect(&format!("{} dbname=missing", database.url())).await;
    assert!(matches!(missing, Err(Error::Database(_))), "{missing:?}");
    assert!(matches!(Event::new("Counted", "counter", BTreeMap::from([((1, 2), 3)])), Err(Error::Payload(_))));
}

#[tokio::test]
async fn the_worker_applies_retention_and_deregisters_when_dropped() {
    let (database, outbox) = migrated().await;
    let sql = database.client().await;
    let until = async |query: &str| {
        eventually(DEADLINE, async || sql.query_one(query, &[]).await.unwrap().get::<_, bool>(0).then_some(())).await;
    };
    let keys = "INSERT INTO events.outbox_idempotency_keys (idempotency_key, event_id, created_at)
                SELECT days, gen_random_uuid(), now() - days * interval '1 day' FROM unnest(ARRAY[1, 20]) AS days";
    sql.batch_execute(keys).await.unwrap();
    let worker = outbox.worker().name("shop").retention_days(2).start().await.unwrap();
    until("SELECT array_agg(idempotency_key) = '{1}' FROM events.outbox_idempotency_keys").await;
    until("SELECT count(*) = 1 FROM events.outbox_workers WHERE node = 'shop'").await;
    drop(worker);
    until("SELECT count(*) = 0 FROM events.outbox_workers").await;
}

#[tokio::test]
async fn an_owned_endpoint_gets_its_owners_group_and_replaces_nobody_elses() {
    let ((database, outbox), receiver) = (migrated().await, Receiver::accepting().await);
    let endpoint = |name: &str| outbox.endpoint(name, receiver.url("/")).allow_private(true);
    let owned = |name: &str, owner: &str| endpoint(name).owner(owner).scope(Scope::Group(owner.into()));
    assert_eq!(invalid_setting(owned("hook", "").save().await), "owner");

    endpoint("hook").owner("acme").save().await.unwrap();
    endpoint("hook").owner("acme").save().await.unwrap();
    endpoint("hook").save().await.unwrap();
    for scope in [Scope::All, Scope::Group("acme".into())] {
        assert_eq!(invalid_setting(endpoint("wide").owner("globex").scope(scope).save().await), "scopes");
    }
    endpoint("billing").save().await.unwrap();
    for name in ["hook", "billing"] {
        assert_eq!(invalid_setting(owned(name, "globex").save().await), "name");
    }

    let client = postgres::connect(database.url()).await;
    let sql = "SELECT array_agg(concat_ws(' ', name, owner, aggregate_group) ORDER BY name) FROM events.endpoints";
    assert_eq!(client.query_one(sql, &[]).await.unwrap().get::<_, Vec<String>>(0), ["billing", "hook acme acme"]);
    for name in ["", "a/b", "a*", "[", "a\\", "!a", " a", "a\n"] {
        let error = client.execute("UPDATE events.endpoints SET owner = $1", &[&name]).await.unwrap_err();
        assert_eq!(error.code().map(tokio_postgres::error::SqlState::code), Some("23514"), "{name:?}");
    }
}

#[tokio::test]
async fn a_resumed_endpoint_gets_what_it_missed_before_new_events() {
    let (database, outbox) = migrated().await;
    let client = postgres::connect(database.url()).await;
    let publish_number = async |number: i32| {
        let sql = format!("SELECT events.outbox_enqueue('Counted', 'counter', '{number}')");
        client.batch_execute(&sql).await.unwrap();
    };
    let receiver = Receiver::accepting().await;
    outbox.endpoint("shop", receiver.url("/")).allow_private(true).save().await.unwrap();
    let worker = outbox.worker().start().await.unwrap();
    publish_number(1).await;
    receiver.wait_for(1).await;

    client.batch_execute("UPDATE events.endpoints SET state = 'paused', disabled_at = now()").await.unwrap();
    publish_number(2).await;
    endpoints::resume(outbox.database(), "shop").await.unwrap();
    publish_number(3).await;
    receiver.wait_for(3).await;
    assert_eq!(delivered(&outbox, &receiver).await, ["1", "2", "3"]);
    worker.stop().await;
}
