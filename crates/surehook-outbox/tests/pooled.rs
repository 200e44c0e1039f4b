//! Migrations through pgbouncer, and the errors for a pooler that was not declared.

use surehook_outbox::store::installation::migrate::OUTBOX;
use surehook_outbox::{Database, DatabaseError, Pooler};
use surehook_runtime::migrate::migrate;
use surehook_testkit::postgres::{self, Pgbouncer};

#[tokio::test]
async fn migration_works_through_a_declared_pooler_and_rejects_an_undeclared_one() {
    for servers in [1, 2, 5] {
        let empty = postgres::empty_database().await;
        let Some(pgbouncer) = Pgbouncer::start(postgres::shared().await, servers).await else { return };
        let url = pgbouncer.url(empty.name());
        let unnamed = Database::connect(&url, "test", 3).unwrap();
        for _ in 0..3 {
            let error = migrate(&unnamed, "outbox", OUTBOX).await.unwrap_err();
            assert!(matches!(error, DatabaseError::UnknownPooler), "{error}");
            assert!(error.is_undeclared_pooler() && !error.is_unavailable());
        }
        unnamed.close().await;
        let named = Database::connect_through(Pooler::Transaction, &url, "test", 3).unwrap();
        migrate(&named, "outbox", OUTBOX).await.unwrap();
        named.close().await;
        let direct = Database::connect(empty.url(), "test", 3).unwrap();
        migrate(&direct, "outbox", OUTBOX).await.unwrap();
        direct.close().await;
    }
}

/// A statement that was prepared in one server session is said in another; the error says why it is not there.
#[tokio::test]
async fn missing_prepared_statement_error_names_the_pooler() {
    let empty = postgres::empty_database().await;
    let Some(pgbouncer) = Pgbouncer::start(postgres::shared().await, 2).await else { return };
    let url = pgbouncer.url(empty.name());
    let database = Database::connect(&url, "test", 2).unwrap();
    let (one, mut two) = (database.session().await.unwrap(), database.session().await.unwrap());
    let sum = async || one.query_one("SELECT $1::bigint + 1", &[&1i64]).await;
    assert_eq!(sum().await.unwrap().get::<_, i64>(0), 2);
    // It takes the only server session that there is yet.
    let transaction = two.transaction().await.unwrap();
    let error = sum().await.unwrap_err();
    transaction.rollback().await.unwrap();
    assert!(error.is_undeclared_pooler() && !error.is_unavailable(), "{error}");
    assert!(error.to_string().contains("pooler"), "{error}");
}
