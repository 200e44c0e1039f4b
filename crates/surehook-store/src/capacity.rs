//! Finds out whether the database can store more data, and how many connections it allows.

use std::path::PathBuf;

use surehook_core::model::message::Message;
use surehook_core::model::problem::Cause;
use surehook_outbox::{Database, DatabaseError};

/// The cluster's directory, if the connection is local and the role may see that setting.
pub async fn local_directory(database: &Database) -> Result<Option<PathBuf>, DatabaseError> {
    let sql = "SELECT setting FROM pg_settings
                WHERE name = 'data_directory' AND coalesce(inet_server_addr() << '127.0.0.0/8' OR inet_server_addr() = '::1', true)";
    let row = database.session().await?.query_opt(sql, &[]).await?;
    Ok(row.map(|row| row.try_get::<_, String>(0)).transpose()?.map(PathBuf::from))
}

/// The lower `CONNECTION LIMIT` of the role and the database, if one applies.
pub async fn connection_limit(database: &Database) -> Result<Option<i32>, DatabaseError> {
    let sql = "SELECT min(least(nullif(r.rolconnlimit, -1), nullif(d.datconnlimit, -1)))
                 FROM pg_roles AS r, pg_database AS d
                WHERE r.rolname = session_user AND NOT r.rolsuper AND d.datname = current_database()";
    Ok(database.session().await?.query_one(sql, &[]).await?.try_get(0)?)
}

/// Whether the database is a replica, or set to be read-only.
pub async fn is_read_only(database: &Database) -> Result<bool, DatabaseError> {
    let sql = "SELECT current_setting('transaction_read_only')::boolean";
    Ok(database.session().await?.query_one(sql, &[]).await?.try_get(0)?)
}

/// Why the database accepts no writes, if it does not. Changes nothing.
pub async fn probe(database: &Database) -> Result<Option<Message>, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let sql = "SELECT pg_is_in_recovery(), current_setting('transaction_read_only')::boolean,
                      has_database_privilege(current_database(), 'TEMPORARY')";
    let row = transaction.query_one(sql, &[]).await?;
    let found = match (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?) {
        (true, _, _) => Some(("the database is a read-only replica", Cause::ReadOnly)),
        (_, true, _) => Some((READ_ONLY, Cause::ReadOnly)),
        // Updates of existing pages still succeed on a full disk, so this writes a new file.
        (_, _, true) => {
            let written = transaction.batch_execute("CREATE TEMPORARY TABLE space_probe AS SELECT 1").await;
            written.err().and_then(|error| Some((rejection(&error)?, Cause::of_error(&error))))
        }
        (false, false, false) => None,
    };
    transaction.rollback().await?;
    Ok(found.map(|(text, cause)| Message::from(text).because(cause)))
}

const READ_ONLY: &str = "the database is read-only";

/// The cause of an error, if it is that the database accepts no writes.
pub fn rejection(error: &DatabaseError) -> Option<&'static str> {
    match error.sqlstate()? {
        "53100" => Some("the database's disk is full"),
        "25006" => Some(READ_ONLY),
        _ => None,
    }
}
