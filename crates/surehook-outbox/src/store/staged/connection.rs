//! The fan-out loop's dedicated connection: it holds the wake-up lock, listens, and runs the batches.
//!
//! `outbox_publish` notifies only if it cannot share the wake-up lock. So when a worker gets the lock, every producer that did
//! not notify has ended, and one more scan finds their events. `20261225_publish.sql` lists the lock keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio_postgres::{AsyncMessage, Client, Row, Statement};
use tokio_util::sync::CancellationToken;

use super::{FAN_OUT, FAN_OUT_SINGLE};
use crate::crash::{self, point};
use crate::store::session::Params;
use crate::store::{Database, DatabaseError, guarantees, plans};

const TRY_LEAD: &str = "SELECT pg_try_advisory_lock(1936223002, 'outbox_staged_events'::regclass::integer)";
/// A transaction that has notified cannot be prepared, so producers are never asked to where two-phase commit is enabled.
const TRY_LOCK: &str = "SELECT CASE WHEN current_setting('max_prepared_transactions') <> '0' THEN false
                                    ELSE pg_try_advisory_lock(1936223001, 'outbox_staged_events'::regclass::integer) END";
const UNLOCK: &str = "SELECT pg_advisory_unlock(1936223001, 'outbox_staged_events'::regclass::integer)";

/// Runs the steps of a batch and rolls them back, so that PostgreSQL plans them and opens the current partitions
/// before the first event.
const WARM_UP: &str = "
    BEGIN;
    SET LOCAL lock_timeout = '100ms';
    SELECT outbox_move_staged('{}');
    SELECT outbox_match_events('{}', '{}', '{}', '{}', '{}', NULL, NULL, NULL, NULL);
    SELECT outbox_make_lanes('{}', '{}', '{}');
    SELECT outbox_extend_lanes('{}', '{}', '{}', '{}', NULL, NULL, NULL);
    SELECT outbox_limit_batch(1), outbox_fit_staged('{}');
    SELECT outbox_insert_events(ARRAY[gen_random_uuid()], '{warm-up}', '{warm-up}', '{}', '{}', '{0}', NULL, NULL, now());
    SELECT outbox_insert_deliveries(ARRAY[gen_random_uuid()], '{warm-up}', '{}', '{1}', '{warm-up}', ARRAY[gen_random_uuid()],
                                    '{1}', '{1}', '{0}', '{0}', now());
    INSERT INTO outbox_staged_events (staged_id, event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload)
    OVERRIDING SYSTEM VALUE VALUES (-pg_backend_pid(), gen_random_uuid(), 'warm-up', 'warm-up', '', '', '');
    SELECT outbox_fan_out_single(-pg_backend_pid(), NULL, '{}', '{}', '{}')";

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
    fan_out: Statement,
    fan_out_single: Statement,
    try_lock: Statement,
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
        client.batch_execute(guarantees::FOR_SESSION).await?;
        client.batch_execute(plans::SETTINGS).await?;
        if let Err(error) = client.batch_execute(WARM_UP).await {
            tracing::debug!(%error, "cannot plan the fan-out in advance");
        }
        client.batch_execute("ROLLBACK").await?;
        Ok(Self {
            fan_out: client.prepare(FAN_OUT).await?,
            fan_out_single: client.prepare(FAN_OUT_SINGLE).await?,
            try_lock: client.prepare(TRY_LOCK).await?,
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
    pub(crate) async fn try_listen(&mut self) -> Result<(), DatabaseError> {
        if self.role == Role::Standby && self.client.query_typed_one(TRY_LEAD, &[]).await?.get(0) {
            self.client.batch_execute("LISTEN surehook_publish").await?;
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
            self.client.batch_execute(UNLOCK).await?;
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
        if plans::are_stale(before, self.age) {
            plans::discard_outgrown(&self.client).await?;
            self.client.batch_execute(guarantees::FOR_SESSION).await?;
        }
        Ok(())
    }

    pub(super) async fn query_one(&self, sql: &str, params: Params<'_>) -> Result<Row, DatabaseError> {
        if params.is_empty() {
            // Saves the round trip that prepares it.
            return Ok(self.client.query_typed_one(sql, &[]).await?);
        }
        Ok(self.client.query_one(sql, params).await?)
    }

    pub(super) async fn fan_out(&self, params: Params<'_>) -> Result<Vec<Row>, DatabaseError> {
        self.run_batch(&self.fan_out, params).await
    }

    pub(super) async fn fan_out_single(&self, params: Params<'_>) -> Result<Vec<Row>, DatabaseError> {
        self.run_batch(&self.fan_out_single, params).await
    }

    async fn run_batch(&self, statement: &Statement, params: Params<'_>) -> Result<Vec<Row>, DatabaseError> {
        if !crash::is_watched() {
            return Ok(self.client.query(statement, params).await?);
        }
        // Tests stop the process between the statement and its commit. After an error, COMMIT rolls back.
        self.client.batch_execute("BEGIN").await?;
        let rows = self.client.query(statement, params).await;
        if rows.iter().flatten().any(|row| row.get::<_, i32>("events") > 0) {
            point("fan_out.written");
        }
        self.client.batch_execute("COMMIT").await?;
        Ok(rows?)
    }
}
