//! The fan-out loop's dedicated connection: it holds the wake-up lock, listens, and runs the batches.
//!
//! `outbox_publish` notifies only if it cannot share the wake-up lock. So when a worker gets the lock, every producer that did
//! not notify has ended, and one more scan finds their events. `20261225_publish.sql` lists the lock keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_runtime::crash::{self, point};
use surehook_runtime::postgres::session::Params;
use surehook_runtime::postgres::{session_settings, worker_plans};
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Statement, statement};
use tokio::sync::Notify;
use tokio_postgres::{AsyncMessage, Client, Row, Statement as Prepared};
use tokio_util::sync::CancellationToken;

use super::FAN_OUT;

/// A connection's part in the wake-up protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Another worker leads. This one polls slowly, in case that one stalls.
    Standby,
    /// It leads, and producers do not notify.
    Polling,
    /// It leads and holds the wake-up lock: every producer notifies.
    Listening,
}

/// Dropping it closes the connection, which releases its locks.
pub(crate) struct Connection {
    client: Client,
    fan_out: Prepared,
    try_lock: Prepared,
    role: Role,
    notified: Arc<Notify>,
    ended: CancellationToken,
    /// The connection is closed if it stays silent for twice as long.
    idle_max: Duration,
    opened_at: Instant,
    /// Its age at the last [`Connection::maintain`].
    age: Duration,
}

impl Connection {
    #[expect(clippy::disallowed_methods, reason = "this connection prepares its own statements")]
    pub(crate) async fn open(database: &Database) -> Result<Self, DatabaseError> {
        let notified = Arc::new(Notify::new());
        let ended = CancellationToken::new();
        let notify = Arc::clone(&notified);
        let end = ended.clone().drop_guard();
        let on_message = move |message| {
            let _dropped_with_the_connection = &end;
            if matches!(message, AsyncMessage::Notification(_)) {
                notify.notify_one();
            }
        };

        let client = database.connect_dedicated("fan-out", on_message).await?;
        client.run_batch(&session_settings::configure_session(None)).await?;
        client.run_batch(&worker_plans::CONFIGURE_WORKER).await?;

        statement!(WARM_UP = include_str!("sql/connection_warm_up.sql"));
        if let Err(error) = client.run_batch(&WARM_UP).await {
            tracing::debug!(%error, "cannot plan the fan-out in advance");
        }
        statement!(ROLLBACK = "ROLLBACK");
        client.run_batch(&ROLLBACK).await?;

        // A transaction that has notified cannot be prepared, so producers are never asked to where two-phase
        // commit is enabled.
        statement!(
            TRY_LOCK = "
            SELECT CASE WHEN current_setting('max_prepared_transactions') <> '0' THEN false
                        ELSE pg_try_advisory_lock(1936223001, 'outbox_staged_events'::regclass::integer) END"
        );
        Ok(Self {
            fan_out: client.prepare(FAN_OUT.text()).await?,
            try_lock: client.prepare(TRY_LOCK.text()).await?,
            client,
            role: Role::Standby,
            notified,
            ended,
            idle_max: database.response_timeout() / 2,
            opened_at: Instant::now(),
            age: Duration::ZERO,
        })
    }

    pub(crate) fn role(&self) -> Role {
        self.role
    }

    /// Asks producers to notify. If the role becomes [`Role::Listening`], scan once more before waiting.
    #[expect(clippy::disallowed_methods, reason = "this connection prepares its own statements")]
    pub(crate) async fn try_listen(&mut self) -> Result<(), DatabaseError> {
        statement!(TRY_LEAD = "SELECT pg_try_advisory_lock(1936223002, 'outbox_staged_events'::regclass::integer)");
        if self.role == Role::Standby && self.client.query_typed_one(TRY_LEAD.text(), &[]).await?.get(0) {
            statement!(LISTEN = "LISTEN surehook_publish");
            self.client.run_batch(&LISTEN).await?;
            self.role = Role::Polling;
        }

        if self.role == Role::Polling && self.client.query_one(&self.try_lock, &[]).await?.get(0) {
            self.role = Role::Listening;
        }
        Ok(())
    }

    /// Lets producers commit without notifying.
    pub(crate) async fn stop_listening(&mut self) -> Result<(), DatabaseError> {
        if self.role == Role::Listening {
            statement!(UNLOCK = "SELECT pg_advisory_unlock(1936223001, 'outbox_staged_events'::regclass::integer)");
            self.client.run_batch(&UNLOCK).await?;
            self.role = Role::Polling;
        }
        Ok(())
    }

    /// Waits until the connection ends or must be used to stay open or, while listening, for a notification.
    pub(crate) async fn wait(&self) {
        tokio::select! {
            () = self.notified.notified(), if self.role == Role::Listening => {}
            () = self.ended.cancelled() => {}
            () = tokio::time::sleep(self.idle_max) => {}
        }
    }

    /// Renews plans and settings as the pool does, when that is due.
    pub(crate) async fn maintain(&mut self) -> Result<(), DatabaseError> {
        let before = std::mem::replace(&mut self.age, self.opened_at.elapsed());
        if worker_plans::are_stale(before, self.age) {
            worker_plans::discard_outgrown(&self.client).await?;
            self.client.run_batch(&session_settings::configure_session(None)).await?;
        }
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "this connection prepares its own statements")]
    pub(super) async fn fetch_one(&self, statement: &Statement, params: Params<'_>) -> Result<Row, DatabaseError> {
        if params.is_empty() {
            // Saves the round trip that prepares it.
            return Ok(self.client.query_typed_one(statement.text(), &[]).await?);
        }
        Ok(self.client.query_one(statement.text(), params).await?)
    }

    #[expect(clippy::disallowed_methods, reason = "this connection prepares its own statements")]
    pub(super) async fn fan_out(&self, params: Params<'_>) -> Result<Vec<Row>, DatabaseError> {
        if !crash::is_watched() {
            return Ok(self.client.query(&self.fan_out, params).await?);
        }

        // Tests stop the process between the statement and its commit. After an error, COMMIT rolls back.
        statement!(BEGIN = "BEGIN");
        self.client.run_batch(&BEGIN).await?;
        let rows = self.client.query(&self.fan_out, params).await;
        if rows.iter().flatten().any(|row| row.get::<_, i32>("events") > 0) {
            point("fan_out.written");
        }

        statement!(COMMIT = "COMMIT");
        self.client.run_batch(&COMMIT).await?;
        Ok(rows?)
    }
}
