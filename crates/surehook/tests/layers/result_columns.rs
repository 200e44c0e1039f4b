//! Checks against PostgreSQL that no `*` reaches the result of a statement, including those that `stars.rs` allows.

use std::collections::BTreeSet;

use surehook_outbox::store::Database;
use surehook_outbox::store::claim::{CLAIM, CLAIM_NATIVE, POLL_ENDPOINTS, READ, READ_ANYWHERE, READ_NATIVE};
use surehook_outbox::store::migrate::migrate;
use surehook_testkit::postgres::{self, TestDatabase};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::assert_none;
use super::stars::product_sql;

const ADD_A_COLUMN_TO_EVERY_TABLE: &str = "
    DO $$
    DECLARE
        parent regclass;
    BEGIN
        FOR parent IN SELECT oid FROM pg_class
                       WHERE relnamespace = 'public'::regnamespace AND relkind IN ('r', 'p') AND NOT relispartition
        LOOP
            EXECUTE format('ALTER TABLE %s ADD COLUMN added_later integer', parent);
        END LOOP;
    END $$";

/// PostgreSQL rejects a prepared statement exactly if the names or types of its result columns have changed.
#[tokio::test]
async fn a_new_column_changes_the_result_of_no_statement() {
    let database = migrated_database().await;
    let client = database.client().await;
    let control = "SELECT * FROM alerts";
    let mut statements = product_sql();
    statements.retain(|(_, sql)| is_statement(sql));
    for sql in [control, CLAIM, CLAIM_NATIVE, POLL_ENDPOINTS, READ, READ_NATIVE, READ_ANYWHERE] {
        statements.push(("a constant".to_owned(), sql.to_owned()));
    }

    let mut prepared = Vec::new();
    let mut invalid = BTreeSet::new();
    for (place, sql) in &statements {
        match result_columns(&client, sql).await {
            Ok(columns) => prepared.push((sql.as_str(), columns)),
            // Many of the outbox's literals are only the start of a statement. Users create the table of the other crate.
            Err(_) if place.starts_with("surehook_outbox") || place.starts_with("surehook_webhook") => {}
            // A subquery that does not use all parameters of its statement.
            Err(error) if error.code() == Some(&SqlState::INDETERMINATE_DATATYPE) => {}
            Err(error) => drop(invalid.insert(format!("{place}: {error:?} in {sql}"))),
        }
    }
    assert_none(invalid);
    assert!(prepared.len() > 300, "only {} statements were found", prepared.len());

    client.batch_execute(ADD_A_COLUMN_TO_EVERY_TABLE).await.unwrap();
    let mut changed = Vec::new();
    for (sql, before) in prepared {
        if result_columns(&client, sql).await.unwrap() != before {
            changed.push(sql);
        }
    }
    assert_eq!(changed, [control]);
}

async fn migrated_database() -> TestDatabase {
    postgres::database("server_and_receiver", async |url| {
        let database = Database::connect(url, "test", 1).unwrap();
        surehook_store::prepare(&database).await.unwrap();
        migrate(&database, "inbox", surehook_receiver::store::INBOX).await.unwrap();
        database.close().await;
    })
    .await
}

/// Whether the text starts a query and has no placeholder of `format!`.
fn is_statement(sql: &str) -> bool {
    let first = sql.split_whitespace().next().unwrap_or_default();
    // A brace after a quote starts an SQL array.
    let has_placeholder = sql.replace("'{", "").contains('{');
    ["SELECT", "WITH", "INSERT", "UPDATE", "DELETE"].contains(&first) && !has_placeholder
}

async fn result_columns(client: &Client, sql: &str) -> Result<Vec<String>, tokio_postgres::Error> {
    let statement = client.prepare(sql).await?;
    Ok(statement.columns().iter().map(|column| format!("{} {}", column.name(), column.type_())).collect())
}
