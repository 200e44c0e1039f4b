//! Isolation, durability and JIT do not depend on the database's defaults, with or without a pooler.

use futures_util::FutureExt as _;
use surehook_outbox::{Database, DatabaseError, Pooler, Sql};
use surehook_runtime::postgres::listen::{ListenEvent, listen};
use surehook_testkit::postgres::{self, Pgbouncer, TestDatabase};

const SETTINGS: &str = "SELECT concat_ws(', ', current_setting('transaction_isolation'), \
                        current_setting('synchronous_commit'), current_setting('jit'))";

async fn with_defaults(synchronous_commit: &str) -> TestDatabase {
    let database = postgres::empty_database().await;
    let name = database.name();
    let sql = format!(
        "ALTER DATABASE {name} SET default_transaction_isolation = serializable; ALTER DATABASE {name} SET jit = on;
         ALTER ROLE postgres IN DATABASE {name} SET synchronous_commit = {synchronous_commit}"
    );
    database.client().await.batch_execute(&sql).await.unwrap();
    database
}

async fn settings(sql: &impl Sql) -> String {
    sql.query_one(SETTINGS, &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn defaults_are_overridden_without_weakening_or_leaking() {
    let Some(pgbouncer) = Pgbouncer::start(postgres::shared().await, 1).await else { return };
    for (default, effective) in [("off", "on"), ("local", "local"), ("remote_apply", "remote_apply")] {
        let test = with_defaults(default).await;
        let pooled = pgbouncer.url(test.name());
        let expected = format!("read committed, {effective}, off");
        for (pooler, url) in [(Pooler::None, test.url()), (Pooler::Transaction, &pooled)] {
            let database = Database::connect_through(pooler, url, "test", 1).unwrap();
            let mut session = database.session().await.unwrap();
            assert_eq!(settings(&session).await, expected, "{pooler:?}");
            let transaction = session.transaction().await.unwrap();
            assert_eq!(settings(&transaction).await, expected, "{pooler:?}");
            transaction.commit().await.unwrap();
            let transaction = session.transaction().await.unwrap();
            transaction.batch_execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await.unwrap();
            assert!(settings(&transaction).await.starts_with("repeatable read"));
            transaction.commit().await.unwrap();
        }
        let undeclared = Database::connect(&pooled, "test", 2).unwrap();
        assert!(matches!(undeclared.refuse_unknown_pooler().await, Err(DatabaseError::UnknownPooler)));
        let other_client = postgres::connect(&pooled).await;
        assert_eq!(settings(&*other_client).await, format!("serializable, {default}, on"));
    }
}

#[tokio::test]
async fn statements_behind_a_pooler_keep_their_transaction_semantics() {
    let Some(pgbouncer) = Pgbouncer::start(postgres::shared().await, 2).await else { return };
    let test = postgres::empty_database().await;
    let database = Database::connect_through(Pooler::Transaction, &pgbouncer.url(test.name()), "test", 1).unwrap();
    let session = database.session().await.unwrap();
    session.batch_execute("CREATE TABLE numbers (n integer UNIQUE DEFERRABLE INITIALLY DEFERRED)").await.unwrap();
    session.batch_execute("VACUUM numbers").await.unwrap();
    let insert = async |n: i32| session.execute("INSERT INTO numbers VALUES ($1)", &[&n]).await;
    insert(1).await.unwrap();
    assert_eq!(insert(1).await.unwrap_err().sqlstate(), Some("23505"), "an error at COMMIT is reported");
    assert_eq!(session.execute("SELECT 1 / 0", &[]).await.unwrap_err().sqlstate(), Some("22012"));
    assert!(insert(2).now_or_never().is_none(), "cancelled after it was sent");
    session.batch_execute("BEGIN").await.unwrap();
    insert(3).await.unwrap();
    session.batch_execute("ROLLBACK").await.unwrap();
    let stored = test.client().await.query_one("SELECT array_agg(n ORDER BY n) FROM numbers", &[]).await.unwrap();
    assert_eq!(stored.get::<_, Vec<i32>>(0), [1, 2]);
}

#[tokio::test]
async fn connection_errors_keep_their_classification_and_hide_passwords() {
    for url in ["", "mysql://u:s3cret@h?a=b", "postgres://u:x@s3cret@h", "password='s3cret", "hots=h", "sslmode=x"] {
        let error = Database::connect(url, "test", 1).unwrap_err();
        assert!(matches!(error, DatabaseError::Url(_)) && !format!("{error:?}").contains("s3cret"), "{url}: {error}");
    }
    let url = format!("{} password=s3cret", postgres::shared().await.url("absent"));
    let database = Database::connect(&url, "test", 1).unwrap();
    assert!(!format!("{database:?}").contains("s3cret"));
    let error = database.session().await.unwrap_err();
    assert!(error.is_unavailable() && error.sqlstate() == Some("3D000"), "{error}");
}

/// A connection keeps the default that it started with, as it keeps the former primary after a failover.
#[tokio::test]
async fn a_refused_write_replaces_every_connection_to_the_read_only_server() {
    let test = postgres::empty_database().await;
    let operator = test.client().await;
    let set_read_only = async |value: &str| {
        let sql = format!("ALTER DATABASE {} SET default_transaction_read_only = {value}", test.name());
        operator.batch_execute(&sql).await.unwrap();
    };
    operator.batch_execute("CREATE TABLE written (n integer)").await.unwrap();
    let insert = "INSERT INTO written VALUES (1)";
    for is_batch in [false, true] {
        set_read_only("on").await;
        let database = Database::connect(test.url(), "test", 2).unwrap();
        let (_sender, notifications) = listen(&database).await.unwrap();
        let (first, idle) = (database.session().await.unwrap(), database.session().await.unwrap());
        drop(idle);
        set_read_only("off").await;

        let refused =
            if is_batch { first.batch_execute(insert).await } else { first.execute(insert, &[]).await.map(drop) };
        assert_eq!(refused.unwrap_err().sqlstate(), Some("25006"));
        assert!(settings(&first).await.starts_with("read committed"), "its session can still read");
        drop(first);

        for session in [database.session().await.unwrap(), database.session().await.unwrap()] {
            session.execute(insert, &[]).await.unwrap();
        }
        assert_eq!(notifications.next().await, ListenEvent::End);
    }
}
