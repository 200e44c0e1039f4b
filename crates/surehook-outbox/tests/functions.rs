//! The migrator installs SQL functions from their source files.

use surehook_outbox::Database;
use surehook_outbox::store::installation::migrate::OUTBOX;
use surehook_runtime::migrate::{Migrated, Migration, migrate, script};
use surehook_testkit::postgres::{self, Client, TestDatabase};

const ONE: &str = "-- A source file.
CREATE OR REPLACE FUNCTION answer() RETURNS integer LANGUAGE sql SET search_path FROM CURRENT AS $$ SELECT 1 $$;";

const TWO: &str = "-- A source file.
CREATE OR REPLACE FUNCTION answer() RETURNS integer LANGUAGE sql SET search_path FROM CURRENT AS $$ SELECT 2 $$;";

/// The outbox's list, with other functions in addition to the installed ones.
fn release(name: &'static str, sql: &'static str) -> Vec<Migration> {
    let mut list = OUTBOX.to_vec();
    *list.last_mut().unwrap() = Migration { name, sql };
    list
}

async fn installed() -> (TestDatabase, Database, Client) {
    let empty = postgres::empty_database().await;
    let database = Database::connect(empty.url(), "test", 1).unwrap();
    migrate(&database, "outbox", OUTBOX).await.unwrap();
    let sql = empty.client().await;
    (empty, database, sql)
}

async fn answer(sql: &Client) -> i32 {
    sql.query_one("SELECT answer()", &[]).await.unwrap().get(0)
}

#[tokio::test]
async fn changed_functions_are_installed_once_and_keep_their_grants() {
    let (_empty, database, sql) = installed().await;
    migrate(&database, "outbox", &release("functions 90.9.0", ONE)).await.unwrap();
    let grant = "REVOKE EXECUTE ON FUNCTION answer FROM PUBLIC; GRANT EXECUTE ON FUNCTION answer TO pg_monitor";
    sql.batch_execute(grant).await.unwrap();

    let changed = release("functions 90.10.0", TWO);
    assert_eq!(migrate(&database, "outbox", &changed).await.unwrap(), Migrated::Applied(1));
    assert_eq!(answer(&sql).await, 2);
    assert_eq!(migrate(&database, "outbox", &changed).await.unwrap(), Migrated::UpToDate);

    let allowed = "SELECT has_function_privilege('pg_monitor', 'answer()', 'EXECUTE'),
                          has_function_privilege('public', 'answer()', 'EXECUTE')";
    let allowed = sql.query_one(allowed, &[]).await.unwrap();
    assert_eq!((allowed.get(0), allowed.get(1)), (true, false));
}

#[tokio::test]
async fn an_older_release_never_overwrites_newer_functions() {
    let (_empty, database, sql) = installed().await;
    migrate(&database, "outbox", &release("functions 90.10.0", TWO)).await.unwrap();

    let older = release("functions 90.9.0", ONE);
    let refusal = migrate(&database, "outbox", &older).await.unwrap_err().to_string();
    assert!(refusal.contains("newer") && refusal.contains("90.10.0"), "{refusal}");
    let refusal = sql.batch_execute(&script(None, &[("outbox", &older)])).await.unwrap_err();
    assert!(refusal.as_db_error().unwrap().message().contains("newer functions 90.10.0"), "{refusal:?}");
    sql.batch_execute("ROLLBACK").await.unwrap();
    assert_eq!(answer(&sql).await, 2);

    // An older release with the same functions can use the database.
    let same = release("functions 90.9.0", TWO);
    assert_eq!(migrate(&database, "outbox", &same).await.unwrap(), Migrated::UpToDate);
}

#[tokio::test]
async fn the_library_leaves_the_function_that_the_server_replaces() {
    let (_empty, database, sql) = installed().await;
    let as_server = "CREATE OR REPLACE FUNCTION outbox_ignores_case(aggregate_name text) RETURNS boolean RETURN true;
                     DELETE FROM surehook_migrations WHERE name LIKE 'functions %'";
    sql.batch_execute(as_server).await.unwrap();

    assert_eq!(migrate(&database, "outbox", OUTBOX).await.unwrap(), Migrated::Applied(1));
    assert!(sql.query_one("SELECT outbox_ignores_case('a/b')", &[]).await.unwrap().get::<_, bool>(0));
}
