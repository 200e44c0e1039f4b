//! The table `self_checks`, and the rows that the self-check writes only to roll them back.

use jiff::Timestamp;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Session, Sql, Transaction, read_row, statement};
use uuid::Uuid;

use crate::access::tokens;
use crate::repositories::cursors::LOCK_TIMEOUT;
use crate::repositories::permissions;

/// Whether the process of a row of `self_checks` still runs. With a time longer ago, or as far ahead, it has ended.
const IS_CURRENT: &str = "checked_at BETWEEN now() - interval '3 minutes' AND now() + interval '3 minutes'";

/// The latest self-check of a process.
pub struct SelfCheck {
    pub node: String,
    pub steps: String,
    pub failure: Option<String>,
    pub age_s: i64,
}

/// Commits a change of the process's row, and returns the database's time. Deletes the rows of ended processes.
pub async fn touch(database: &Database, process_id: Uuid) -> Result<Timestamp, DatabaseError> {
    statement!(
        TOUCH_CHECK = "
        WITH ended AS (
            DELETE FROM self_checks WHERE process_id IN (
                SELECT process_id FROM self_checks WHERE process_id <> $1 AND NOT ({IS_CURRENT}) FOR UPDATE SKIP LOCKED)
        )
        INSERT INTO self_checks (process_id, node) VALUES ($1, $2)
            ON CONFLICT (process_id) DO UPDATE SET checked_at = now()
        RETURNING clock_timestamp()",
        IS_CURRENT
    );
    let node = surehook_core::config::process_name();
    database.session().await?.fetch_value(&TOUCH_CHECK, &[&process_id, &node]).await
}

/// Stores the result of a round.
pub async fn save(
    client: &impl Sql,
    process_id: Uuid,
    steps: &str,
    failure: Option<&str>,
) -> Result<(), DatabaseError> {
    statement!(
        SAVE_CHECK = "
        INSERT INTO self_checks (process_id, node, steps, failure) VALUES ($1, $2, $3, $4)
            ON CONFLICT (process_id) DO UPDATE SET steps = $3, failure = $4, checked_at = now()"
    );
    client.run(&SAVE_CHECK, &[&process_id, &surehook_core::config::process_name(), &steps, &failure]).await.map(drop)
}

/// Deletes the row of a process that stops.
pub async fn remove(database: &Database, process_id: Uuid) -> Result<(), DatabaseError> {
    statement!(REMOVE_CHECK = "DELETE FROM self_checks WHERE process_id = $1");
    database.session().await?.run(&REMOVE_CHECK, &[&process_id]).await.map(drop)
}

/// Deletes the rows of all processes, which a restored backup has inherited.
pub async fn remove_all(database: &Database) -> Result<(), DatabaseError> {
    statement!(REMOVE_ALL_CHECKS = "DELETE FROM self_checks");
    database.session().await?.run(&REMOVE_ALL_CHECKS, &[]).await.map(drop)
}

pub async fn list(database: &Database) -> Result<Vec<SelfCheck>, DatabaseError> {
    statement!(
        LIST_CHECKS = "
        SELECT node, steps, failure, greatest(extract(epoch FROM now() - checked_at), 0)::bigint AS age_s
          FROM self_checks
         WHERE {IS_CURRENT} AND (steps <> '' OR failure IS NOT NULL) ORDER BY node LIMIT 100",
        IS_CURRENT
    );
    let rows = database.session().await?.fetch_all(&LIST_CHECKS, &[]).await?;
    rows.iter().map(|row| Ok(read_row!(row => SelfCheck { node, steps, failure, age_s }))).collect()
}

/// Runs the query that authorizes a push, for a token and a repository that do not exist.
pub async fn authorize(database: &Database, name: &str) -> Result<(), DatabaseError> {
    permissions::authorize(database, &tokens::unissued(), name, tokens::Access::Push).await.map(drop)
}

/// Begins the transaction that is rolled back. It holds no lock for long, even if this process is suspended.
pub async fn begin(session: &mut Session) -> Result<Transaction<'_>, DatabaseError> {
    let transaction = session.transaction().await?;
    statement!(
        LIMIT_LOCK_TIME = "
        SET LOCAL lock_timeout = '{LOCK_TIMEOUT}'; SET LOCAL idle_in_transaction_session_timeout = '{LOCK_TIMEOUT}'",
        LOCK_TIMEOUT
    );
    transaction.run_batch(&LIMIT_LOCK_TIME).await?;
    Ok(transaction)
}

/// Runs the checks that a commit would run, and rolls back.
pub async fn roll_back(transaction: Transaction<'_>) -> Result<(), DatabaseError> {
    statement!(CHECK_CONSTRAINTS = "SET CONSTRAINTS ALL IMMEDIATE");
    transaction.run_batch(&CHECK_CONSTRAINTS).await?;
    transaction.rollback().await
}

/// Registers the internal repository, without taking a number from the sequence.
pub async fn insert_repository(
    transaction: &Transaction<'_>,
    repository_id: Uuid,
    name: &str,
    storage_id: Uuid,
) -> Result<(), DatabaseError> {
    statement!(
        INSERT_REPOSITORY = "
        INSERT INTO repositories (repository_id, name, storage_id, path, origin, state, number)
        VALUES ($1, $2, $3, $4, 'hosted', 'active', 0)"
    );
    transaction.run(&INSERT_REPOSITORY, &[&repository_id, &name, &storage_id, &name.as_bytes()]).await.map(drop)
}
