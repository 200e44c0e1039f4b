//! Finds out whether the database can store more data, and how many connections it allows.

use std::path::PathBuf;

use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::message::Message;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, statement};

/// The cluster's directory, if the connection is local and the role may see that setting.
pub async fn local_directory(database: &Database) -> Result<Option<PathBuf>, DatabaseError> {
    statement!(
        FIND_DATA_DIRECTORY = "
        SELECT setting FROM pg_settings
         WHERE name = 'data_directory'
           AND coalesce(inet_server_addr() << '127.0.0.0/8' OR inet_server_addr() = '::1', true)"
    );
    Ok(database.session().await?.fetch_optional_value::<String>(&FIND_DATA_DIRECTORY, &[]).await?.map(PathBuf::from))
}

/// The lower `CONNECTION LIMIT` of the role and the database, if one applies.
pub async fn connection_limit(database: &Database) -> Result<Option<i32>, DatabaseError> {
    statement!(
        READ_CONNECTION_LIMIT = "
        SELECT min(least(nullif(r.rolconnlimit, -1), nullif(d.datconnlimit, -1)))
          FROM pg_roles AS r, pg_database AS d
         WHERE r.rolname = session_user AND NOT r.rolsuper AND d.datname = current_database()"
    );
    database.session().await?.fetch_value(&READ_CONNECTION_LIMIT, &[]).await
}

/// Whether the database is a replica, or set to be read-only.
pub async fn is_read_only(database: &Database) -> Result<bool, DatabaseError> {
    statement!(CHECK_READ_ONLY = "SELECT current_setting('transaction_read_only')::boolean");
    database.session().await?.fetch_value(&CHECK_READ_ONLY, &[]).await
}

/// Why the database accepts no writes, if it does not. Changes nothing.
pub async fn probe(database: &Database) -> Result<Option<Message>, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    statement!(READ_WRITE_MODE = "SELECT pg_is_in_recovery(), current_setting('transaction_read_only')::boolean");
    let row = transaction.fetch_one(&READ_WRITE_MODE, &[]).await?;
    let found = match (row.try_get(0)?, row.try_get(1)?) {
        (true, _) => Some(("the database is a read-only replica", Cause::ReadOnly)),
        (_, true) => Some((READ_ONLY, Cause::ReadOnly)),
        (false, false) => {
            let written = transaction.run_batch(&WRITE_TEMPORARY_FILE).await;
            written.err().and_then(|error| Some((rejection(&error)?, Cause::of_error(&error))))
        }
    };
    transaction.rollback().await?;
    Ok(found.map(|(text, cause)| Message::from(text).because(cause)))
}

statement!(
    /// Updates of existing pages still succeed on a full disk, so this writes a new file: the rows exceed `work_mem`. A
    /// temporary table would also write the catalog and the WAL, and discard the connection's plans.
    WRITE_TEMPORARY_FILE = "SET LOCAL work_mem = '64kB'; SELECT count(*) FROM generate_series(1, 3000)"
);

const READ_ONLY: &str = "the database is read-only";

/// The cause of an error, if it is that the database accepts no writes.
pub fn rejection(error: &DatabaseError) -> Option<&'static str> {
    match error.sqlstate()? {
        "53100" => Some("the database's disk is full"),
        "25006" => Some(READ_ONLY),
        _ => None,
    }
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the tests have their own SQL")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_probe_writes_a_file_but_no_row() {
        let database = surehook_testkit::postgres::database("capacity", async |_| {}).await;
        let client = database.client().await;
        let write = WRITE_TEMPORARY_FILE.text();
        client.batch_execute(&format!("BEGIN READ ONLY; {write}")).await.unwrap();
        let limited = client.batch_execute(&format!("SET LOCAL temp_file_limit = 0; {write}")).await;
        assert_eq!(limited.unwrap_err().code().unwrap().code(), "53400");
    }
}
