//! Gives every call on a pooled connection a deadline, without limiting how long a statement may run.
//!
//! A frozen server keeps its connections open. So when a call gets no response, a new connection asks the current primary
//! whether it is running a statement that old. If it is not, or if no server responds, the call is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::{Either, select};
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::SimpleQueryMessage;
use tokio_postgres::error::SqlState;

use super::connection::{ConnectError, Connector};
use crate::statement;

/// The time without a response after which a call is checked.
const CHECK_AFTER: Duration = Duration::from_secs(10);
/// The pause between two checks. A response that is already on its way arrives within it.
const CHECK_PAUSE: Duration = Duration::from_secs(2);
/// A call is lost once no server has responded to the checks for this long.
const UNREACHABLE_MAX: Duration = Duration::from_secs(20);
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The calls in flight on one connection, and the time of its last I/O.
#[derive(Debug)]
pub(super) struct Traffic {
    calls: AtomicUsize,
    last_at: Mutex<Instant>,
    /// A message has enlarged the connection's buffers, which never shrink.
    pub(super) was_large: AtomicBool,
    /// The server has refused a write because it is read-only.
    pub(super) was_read_only: AtomicBool,
    /// Held while a statement is prepared, so that a later one cannot overtake it.
    pub(super) preparing: tokio::sync::Mutex<()>,
}

/// A call in flight.
pub(super) struct Call<'a>(&'a Traffic);

impl Traffic {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            calls: AtomicUsize::new(0),
            last_at: Mutex::new(Instant::now()),
            was_large: AtomicBool::new(false),
            was_read_only: AtomicBool::new(false),
            preparing: tokio::sync::Mutex::default(),
        })
    }

    pub(super) fn call(&self) -> Call<'_> {
        self.record_io();
        self.calls.fetch_add(1, Ordering::Relaxed);
        Call(self)
    }

    pub(super) fn record_io(&self) {
        *self.last_at.lock() = Instant::now();
    }

    /// The last I/O, if a call has been waiting since then.
    fn waiting_since(&self) -> Option<Instant> {
        (self.calls.load(Ordering::Relaxed) > 0).then(|| *self.last_at.lock())
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.0.calls.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What a check found.
#[derive(Clone, Copy, Debug)]
enum Primary {
    Unreachable,
    /// Its oldest statement is this old.
    Running(Duration),
}

/// Checks the calls of one pool, with one extra connection at a time.
#[derive(Debug, Default)]
pub(super) struct Deadlines {
    /// The latest check, and when it ended.
    latest: tokio::sync::Mutex<Option<(Instant, Primary)>>,
}

impl Deadlines {
    /// Returns when a call on this connection is lost.
    pub(super) async fn until_lost(&self, connector: &Connector, traffic: &Traffic) {
        loop {
            let since = traffic.waiting_since();
            match since.filter(|since| since.elapsed() >= CHECK_AFTER) {
                Some(since) if self.is_lost(connector, traffic, since).await => return,
                Some(_) => {}
                None => sleep(CHECK_AFTER.saturating_sub(since.map_or(Duration::ZERO, |since| since.elapsed()))).await,
            }
        }
    }

    /// Follows the call that has been waiting since `since`, until it gets a response or is lost.
    async fn is_lost(&self, connector: &Connector, traffic: &Traffic, since: Instant) -> bool {
        let mut reached_at = Instant::now();
        loop {
            let is_lost = match self.check(connector).await {
                Primary::Unreachable => reached_at.elapsed() >= UNREACHABLE_MAX,
                Primary::Running(oldest) => {
                    reached_at = Instant::now();
                    // A pooler or a busy server may have started the statement late.
                    oldest < since.elapsed() / 2
                }
            };
            sleep(CHECK_PAUSE).await;
            if traffic.waiting_since() != Some(since) {
                return false;
            }
            if is_lost {
                return true;
            }
        }
    }

    /// Calls that wait at the same time share a check.
    async fn check(&self, connector: &Connector) -> Primary {
        let asked_at = Instant::now();
        let mut latest = self.latest.lock().await;
        match *latest {
            Some((at, primary)) if at + CHECK_PAUSE > asked_at => primary,
            _ => {
                let primary = ask(connector).boxed().await;
                latest.insert((Instant::now(), primary)).1
            }
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "it must not prepare a statement")]
async fn ask(connector: &Connector) -> Primary {
    let (client, mut messages) = match connector.connect("").await {
        Ok(opened) => opened,
        Err(ConnectError::Rejected(error)) if error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS) => {
            return Primary::Running(Duration::MAX);
        }
        Err(_) => return Primary::Unreachable,
    };
    let closed = async { while let Some(Ok(_)) = messages.next().await {} };
    // The age in seconds of this role's oldest running statement. Without activity tracking, any call may be running.
    statement!(
        READ_OLDEST_STATEMENT_AGE = "
        SELECT coalesce(max(CASE state WHEN 'active' THEN extract(epoch FROM clock_timestamp() - query_start)
                                 ELSE 1e6 END), 0)::float8
          FROM pg_catalog.pg_stat_activity
         WHERE datname = current_database() AND usename = session_user AND pid <> pg_backend_pid()
           AND state IN ('active', 'disabled')
           AND application_name = current_setting('application_name')
        HAVING NOT pg_is_in_recovery()"
    );
    let query = timeout(QUERY_TIMEOUT, client.simple_query(READ_OLDEST_STATEMENT_AGE.text()));
    let rows = match select(Box::pin(query), Box::pin(closed)).await {
        Either::Left((Ok(Ok(rows)), _)) => rows,
        // A role that may not read the view cannot tell.
        Either::Left((Ok(Err(error)), _)) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
            return Primary::Running(Duration::MAX);
        }
        _ => return Primary::Unreachable,
    };
    let oldest = rows.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => Duration::try_from_secs_f64(row.get(0)?.parse::<f64>().ok()?.max(0.0)).ok(),
        _ => None,
    });
    oldest.map_or(Primary::Unreachable, Primary::Running)
}
