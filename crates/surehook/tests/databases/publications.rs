//! Delivery on databases that an administrator has configured: publications, unsafe defaults, and rejected writes.

use surehook_outbox::store::installation::migrate::OUTBOX;
use surehook_runtime::Database;
use surehook_runtime::migrate::migrate;
use surehook_testkit::eventually;
use surehook_testkit::postgres::{self, Pgbouncer};
use surehook_testkit::receiver::Receiver;

use super::{assert_mentions, exits};
use crate::world::{DEADLINE, World};

const ENQUEUE: &str = "SELECT outbox_enqueue_many(ARRAY['Happened'], ARRAY['a'], ARRAY['{}'::bytea])";

/// A world with the outbox schema of the first release, and one delivery queued for the receiver.
async fn released_world(receiver: &Receiver) -> World {
    let mut world = World::new().await;
    world.database = postgres::database("released_outbox", async |url| {
        let database = Database::connect(url, "test", 1).unwrap();
        let released = OUTBOX.iter().take_while(|migration| migration.name < "20261224").count();
        migrate(&database, "outbox", &OUTBOX[..released]).await.unwrap();
        database.close().await;
    })
    .await;
    (world.database_url, world.sql) = (world.database.url().to_owned(), world.database.client().await);
    let endpoint = "INSERT INTO endpoints (name, url, secret, allow_private) VALUES ('ci', $1, 's3cret', true)";
    world.sql.execute(endpoint, &[&receiver.url("/")]).await.unwrap();
    world.sql.batch_execute(ENQUEUE).await.unwrap();
    world
}

#[tokio::test]
async fn a_database_that_publishes_all_tables_upgrades_and_delivers() {
    let receiver = Receiver::accepting().await;
    let world = released_world(&receiver).await;
    world.sql.batch_execute("CREATE PUBLICATION everything FOR ALL TABLES").await.unwrap();
    let _server = world.serve();
    let database = Database::connect(&world.database_url, "test", 1).unwrap();
    migrate(&database, "inbox", surehook_receiver::store::INBOX).await.unwrap();
    // PostgreSQL applies the same check to UPDATE and DELETE, even if no row matches.
    for row in world.sql.query("SELECT tablename::text FROM pg_publication_tables", &[]).await.unwrap() {
        let table: &str = row.get(0);
        world.sql.batch_execute(&format!("DELETE FROM {table} WHERE false")).await.expect(table);
    }
    // The rule of PostgreSQL 18, so that older servers detect a violation too.
    let generated = "SELECT count(*) FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid
                      WHERE a.attgenerated <> '' AND (c.relreplident = 'f' OR EXISTS (SELECT FROM pg_index i
                            WHERE i.indrelid = c.oid AND (i.indisprimary OR i.indisreplident) AND a.attnum = ANY (i.indkey)))";
    assert_eq!(world.count(generated).await, 0);
    for _ in 0..40 {
        world.sql.batch_execute(ENQUEUE).await.unwrap();
    }
    receiver.wait_for(41).await;
    world.drained().await;
    let current = "SELECT count(*) FROM outbox_lanes WHERE turn > 0 AND turn = (last_seq + done_seq + epoch) / 32";
    assert_eq!(world.count(current).await, 1);
}

/// Makes the worker's writes to a table fail, and checks `/readyz` and `doctor` before and after the repair.
async fn rejected_writes_are_visible(table: &str, level: &str, failing_loop: &str) {
    let receiver = Receiver::accepting().await;
    let world = released_world(&receiver).await;
    world.run(&["migrate"]);
    let reject = format!(
        "CREATE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'rejected by policy'; END $$;
         CREATE TRIGGER reject BEFORE INSERT OR UPDATE ON {table} FOR EACH {level} EXECUTE FUNCTION reject()"
    );
    world.sql.batch_execute(&reject).await.unwrap();
    let server = world.serve();
    let (_, body) =
        eventually(DEADLINE, async || Some(server.get("/readyz").await).filter(|(code, _)| *code == 503)).await;
    assert_mentions(&body, &[failing_loop, "rejected by policy"]);
    if level == "ROW" {
        world.until("the report", "SELECT count(DISTINCT stalled) FROM outbox_workers").await;
    }
    assert_mentions(&exits(1, &mut world.command(&world.database_url, &["doctor"])), &["fail  workers"]);
    let repair = "CREATE OR REPLACE FUNCTION reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$";
    world.sql.batch_execute(repair).await.unwrap();
    world.drained().await;
    eventually(DEADLINE, async || (server.get("/readyz").await.0 == 200).then_some(())).await;
}

#[tokio::test]
async fn a_worker_that_cannot_claim_is_not_ready() {
    rejected_writes_are_visible("outbox_lanes", "ROW", "claims").await;
}

#[tokio::test]
async fn a_worker_that_cannot_record_is_not_ready() {
    rejected_writes_are_visible("outbox_attempts", "ROW", "recorder").await;
}

#[tokio::test]
async fn a_worker_that_cannot_register_is_not_ready() {
    rejected_writes_are_visible("outbox_workers", "STATEMENT", "heartbeat").await;
}

#[tokio::test]
async fn a_push_is_captured_and_delivered_with_safe_settings_despite_the_defaults() {
    let Some(pgbouncer) = Pgbouncer::start(postgres::shared().await, 4).await else { return };
    for is_pooled in [false, true] {
        let receiver = Receiver::accepting().await;
        let mut world = released_world(&receiver).await;
        world.run(&["migrate"]);
        let name = world.database.name();
        let mut sql = format!(
            "ALTER DATABASE {name} SET default_transaction_isolation = 'repeatable read';
             ALTER DATABASE {name} SET synchronous_commit = off; ALTER DATABASE {name} SET jit = on;
             CREATE TABLE seen (relation text, settings text);
             CREATE FUNCTION observe() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                 INSERT INTO seen VALUES (TG_TABLE_NAME, concat_ws(', ', current_setting('transaction_isolation'),
                                          current_setting('synchronous_commit'), current_setting('jit')));
                 RETURN NULL;
             END $$;"
        );
        for table in ["tokens", "repository_refs", "outbox_events", "outbox_lanes", "outbox_attempts"] {
            sql += &format!("CREATE TRIGGER observe AFTER INSERT OR UPDATE ON {table} EXECUTE FUNCTION observe();");
        }
        world.sql.batch_execute(&sql).await.unwrap();
        if is_pooled {
            world.database_url = pgbouncer.url(name);
            world.environment.push(("SUREHOOK_POOLER", "transaction".into()));
        }
        let server = world.serve();
        let checkout = world.checkout(&world.repository(&server, "app")).await;
        checkout.commit("file", "text").await;
        checkout.ok(["push", "origin", "HEAD:refs/heads/main"]).await;
        world.until("all writes", "SELECT count(DISTINCT relation) / 5 FROM seen").await;
        let seen = world.sql.query_one("SELECT array_agg(DISTINCT settings) FROM seen", &[]).await.unwrap();
        assert_eq!(seen.get::<_, Vec<String>>(0), ["read committed, on, off"], "pooled: {is_pooled}");
    }
}
