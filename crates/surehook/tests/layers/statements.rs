//! Prepares every declared SQL statement against the migrated schema. Clippy rejects the calls that run any other text.

use std::collections::BTreeSet;

use surehook_runtime::Database;
use surehook_runtime::migrate::migrate;
use surehook_runtime::statements::{Declaration, Shapes, inventory};
use surehook_testkit::postgres::{self, TestDatabase};
use tokio_postgres::Client;

use super::source::{crate_directory, files, is_word};
use super::{PRODUCT, assert_none};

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

/// A running process loses a prepared statement if a migration changes the names or types of its result columns.
#[tokio::test]
async fn every_statement_fits_the_schema_and_survives_a_new_column() {
    let database = migrated_database().await;
    let client = database.client().await;
    let mut statements = declared_statements();
    statements.push(("control".to_owned(), "SELECT * FROM alerts".to_owned()));

    let mut prepared = Vec::new();
    let mut faults = BTreeSet::new();
    for (path, sql) in &statements {
        for command in commands(sql) {
            match result_columns(&client, command).await {
                Ok(columns) => prepared.push((path.as_str(), command, columns)),
                Err(error) => drop(faults.insert(format!("{path}: {error}"))),
            }
        }
    }
    assert_none(faults);

    client.batch_execute(ADD_A_COLUMN_TO_EVERY_TABLE).await.unwrap();
    let mut changed = Vec::new();
    for (path, command, before) in prepared {
        if result_columns(&client, command).await != Ok(before) {
            changed.push(path);
        }
    }
    assert_eq!(changed, ["control"]);
}

/// PostgreSQL accepts a comment, and a placeholder inside a string.
#[test]
fn no_comment_or_placeholder_reaches_the_server() {
    let has_placeholder = |sql: &str| {
        let mut enclosed = sql.split('{').skip(1).filter_map(|rest| rest.split_once('}'));
        enclosed.any(|(name, _)| name.starts_with(char::is_uppercase) && name.chars().all(is_word))
    };
    let has_comment = |sql: &str| sql.split('\'').step_by(2).any(|code| code.contains("--") || code.contains("/*"));
    let faulty = declared_statements().into_iter().filter(|(_, sql)| has_comment(sql) || has_placeholder(sql));
    assert_none(faulty.map(|(path, sql)| format!("{path}: {sql}")).collect());
}

/// The count shows that the linker has dropped no declaration, and that none is behind a disabled feature.
#[test]
fn every_declaration_is_listed_and_is_in_a_store() {
    let mut faults = BTreeSet::new();
    for name in PRODUCT.iter().map(|(name, _)| *name).chain(["surehook_outbox", "surehook_runtime"]) {
        let mut written = 0;
        for file in files(&crate_directory(name).join("src"), "rs") {
            let text = std::fs::read_to_string(file).unwrap();
            let product_lines = text.lines().take_while(|line| *line != "mod tests {");
            written += product_lines.filter(|line| line.trim_start().starts_with("statement!")).count();
        }
        let listed = declarations().filter(|declared| declared.module.split("::").next() == Some(name)).count();
        assert_eq!(listed, written, "the statements of {name}");
    }
    let mut paths = BTreeSet::new();
    for Declaration { module, name, .. } in declarations() {
        if !module.split("::").any(|part| ["surehook_runtime", "surehook_store", "store", "sql"].contains(&part)) {
            faults.insert(format!("{module}::{name} is outside a store or `sql` module"));
        }
        if !paths.insert((module, name)) {
            faults.insert(format!("{module}::{name} is declared twice"));
        }
    }
    assert_none(faults);
}

/// The path and the text of each shape of each statement.
pub(super) fn declared_statements() -> Vec<(String, String)> {
    let mut found = Vec::new();
    for Declaration { module, name, shapes } in declarations() {
        let statements = match *shapes {
            Shapes::One(statement) => vec![statement.clone()],
            Shapes::Many(build) => build(),
        };
        assert!(!statements.is_empty(), "{module}::{name} has no shape");
        found.extend(statements.iter().map(|statement| (format!("{module}::{name}"), statement.text().to_owned())));
    }
    found
}

fn declarations() -> impl Iterator<Item = &'static Declaration> {
    inventory::iter::<Declaration>.into_iter()
}

/// Splits a batch at the semicolons that are outside strings and `$$` blocks.
pub(super) fn commands(sql: &str) -> Vec<&str> {
    let mut in_string = false;
    let mut in_block = false;
    let mut previous = ' ';
    let is_separator = |character| {
        in_string ^= character == '\'';
        in_block ^= !in_string && (previous, character) == ('$', '$');
        previous = character;
        character == ';' && !in_string && !in_block
    };
    sql.split(is_separator).collect()
}

pub(super) async fn migrated_database() -> TestDatabase {
    postgres::database("all_components", async |url| {
        let database = Database::connect(url, "test", 1).unwrap();
        surehook_store::prepare(&database).await.unwrap();
        migrate(&database, "inbox", surehook_receiver::store::INBOX).await.unwrap();
        database.close().await;
    })
    .await
}

/// The names and types. A row of three or more columns is read by name, so its names must differ.
async fn result_columns(client: &Client, sql: &str) -> Result<Vec<String>, String> {
    let message = |error: tokio_postgres::Error| error.as_db_error().unwrap().to_string();
    // Preparing checks only the syntax of a table's definition.
    if sql.trim_start().starts_with("CREATE") && sql.contains(" TABLE ") {
        let created = client.batch_execute(&format!("BEGIN; {sql}")).await;
        client.batch_execute("ROLLBACK").await.unwrap();
        created.map_err(message)?;
    }
    let statement = client.prepare(sql).await.map_err(message)?;
    let columns = statement.columns();
    let names = Vec::from_iter(columns.iter().map(tokio_postgres::Column::name));
    if names.len() >= 3 && BTreeSet::from_iter(&names).len() < names.len() {
        return Err(format!("a name is repeated in {names:?}"));
    }
    Ok(columns.iter().map(|column| format!("{} {}", column.name(), column.type_())).collect())
}
