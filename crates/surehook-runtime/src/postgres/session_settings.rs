//! Applies the settings that every transaction relies on, whatever the server, database or role defaults are: READ
//! COMMITTED, durable commits, no JIT compilation, and the schema if one was chosen.
//!
//! A direct connection gets session settings. Behind a transaction pooler those would leak to other clients and miss our
//! next transaction, so each transaction sets its own. Only `synchronous_commit = off` is overridden.
#![expect(clippy::disallowed_methods, reason = "these statements surround those that a session runs")]

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::{BoxFuture, join3};
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use super::error::DatabaseError;
use super::schema::{Schema, set_search_path, with_and_without_schema};
use crate::statement;

statement! {
    /// For a direct connection. Pinning `synchronous_commit` protects against a reload that turns it off; repeating
    /// this picks up a reload that strengthens it.
    ///
    /// The TCP settings make the server notice a lost client, whose locks would otherwise remain for hours.
    pub fn configure_session(schema: Option<&Schema>) = "
    {search_path}SET default_transaction_isolation = 'read committed'; SET jit = off;
    SET tcp_keepalives_idle = 15; SET tcp_keepalives_interval = 5; SET tcp_user_timeout = 30000;
    RESET synchronous_commit;
    SELECT set_config('synchronous_commit', coalesce(nullif(current_setting('synchronous_commit'), 'off'), 'on'),
                      false)",
        search_path = set_search_path("SESSION", schema);
    shapes = with_and_without_schema(configure_session);
}

statement! {
    fn begin_transaction(schema: Option<&Schema>) = "
    BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL jit = off;
    SELECT FROM set_config('synchronous_commit', coalesce(nullif(current_setting('synchronous_commit'), 'off'), 'on'),
                           true);
    {search_path}",
        search_path = set_search_path("LOCAL", schema);
    shapes = with_and_without_schema(begin_transaction);
}

/// Commands that have forms which cannot run in a transaction block.
const STANDALONE: [&str; 9] = ["ALTER", "CALL", "CLUSTER", "CREATE", "DISCARD", "DO", "DROP", "REINDEX", "VACUUM"];

/// For a transaction that has just begun behind a pooler. Takes no snapshot, so the caller can still `SET TRANSACTION`.
pub(super) async fn apply_to_transaction(client: &Client, schema: Option<&Schema>) -> Result<(), Error> {
    statement! {
        fn configure_transaction(schema: Option<&Schema>) = "
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL jit = off; SHOW synchronous_commit; {search_path}",
            search_path = set_search_path("LOCAL", schema);
        shapes = with_and_without_schema(configure_transaction);
    }
    let rows = client.simple_query(configure_transaction(schema).text()).await?;
    if rows.iter().any(|row| matches!(row, SimpleQueryMessage::Row(row) if row.get(0) == Some("off"))) {
        statement!(COMMIT_DURABLY = "SET LOCAL synchronous_commit = on");
        client.batch_execute(COMMIT_DURABLY.text()).await?;
    }
    Ok(())
}

/// Gives each single statement of a session behind a pooler a transaction with the settings.
#[derive(Debug, Default)]
pub(super) struct Autocommit {
    schema: Option<Schema>,
    /// Set once the caller has sent its own BEGIN: our COMMIT would end that transaction early.
    is_manual: AtomicBool,
    /// Keeps the messages of concurrent statements from interleaving.
    sending: tokio::sync::Mutex<()>,
}

impl Autocommit {
    pub(crate) fn new(schema: Option<Schema>) -> Self {
        Self { schema, ..Self::default() }
    }

    /// Runs `statement`, which must send `sql` on `client` when it is first polled.
    pub(crate) async fn run<T>(
        &self,
        client: &Client,
        sql: &str,
        statement: BoxFuture<'_, Result<T, Error>>,
    ) -> Result<T, DatabaseError> {
        let _sending = self.sending.lock().await;
        if self.runs_unwrapped(sql)? {
            return Ok(statement.await?);
        }
        statement!(COMMIT = "COMMIT");
        let begin = begin_transaction(self.schema.as_ref());
        // The first poll queues all three in order. That costs one round trip, and a cancelled caller leaves no open
        // transaction. After an error, COMMIT rolls back.
        let (begun, result, committed) =
            join3(client.batch_execute(begin.text()), statement, client.batch_execute(COMMIT.text())).await;
        begun?;
        let value = result?;
        committed?;
        Ok(value)
    }

    fn runs_unwrapped(&self, sql: &str) -> Result<bool, DatabaseError> {
        let begins = sql.split(';').any(|statement| starts_with_any(statement, &["BEGIN", "START"]));
        match (&self.schema, begins) {
            // Outside our transaction, a statement would use the tables of another schema.
            (Some(_), true) => Err(DatabaseError::Unsuitable(
                "with a schema behind a transaction pooler, SQL that contains BEGIN needs Session::transaction".into(),
            )),
            (Some(_), false) => Ok(false),
            (None, true) => {
                self.is_manual.store(true, Ordering::Relaxed);
                Ok(true)
            }
            (None, false) => Ok(self.is_manual.load(Ordering::Relaxed) || starts_with_any(sql, &STANDALONE)),
        }
    }
}

fn starts_with_any(sql: &str, keywords: &[&str]) -> bool {
    let code = sql.lines().filter(|line| !line.trim_start().starts_with("--"));
    let first = code.flat_map(str::split_whitespace).next().unwrap_or_default().trim_end_matches(';');
    keywords.iter().any(|keyword| first.eq_ignore_ascii_case(keyword))
}
