//! Lets idle loops share one poll. Each names the SQL condition under which it has work, and one statement a second
//! evaluates them all.
//!
//! The poll can only save work: if it fails, is slow or meets a lock, every condition counts as met, and the loops run
//! their own statements. It has no task, and is run by whichever loop is waiting.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::database::Database;
use super::error::DatabaseError;
use super::reader_plans::INDEXED_SETTINGS;
use super::session::Session;
use super::sql::RunStatement as _;
use crate::error::error_chain;
use crate::statement;
use crate::statements::Statement;

const POLL_EVERY: Duration = Duration::from_secs(1);
const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// After a failed or slow poll, the loops poll by themselves for this long.
const SUSPEND_FOR: Duration = Duration::from_secs(10);
/// A condition stays in the statement for this long after its last use, so that the statement rarely changes.
const KEEP_FOR: Duration = Duration::from_secs(10);
/// A loop also runs this often without its condition, which covers clean-ups and a condition that is too narrow.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A query that returns true whenever a loop may have work.
#[derive(Clone, Debug)]
pub struct Condition {
    database: Database,
    query: Statement,
}

/// The shared poll of one [`Database`].
#[derive(Debug, Default)]
pub(super) struct ConditionPoll {
    /// Each condition and the time of its last use, by its text.
    used: Mutex<BTreeMap<String, (Statement, Instant)>>,
    latest: tokio::sync::Mutex<Option<PollResult>>,
}

#[derive(Debug)]
struct PollResult {
    unmet: Vec<String>,
    valid_until: Instant,
}

impl Condition {
    /// `query` has no parameters, returns one boolean, and should take well under a millisecond.
    pub fn new(database: &Database, query: &Statement) -> Self {
        Self { database: database.clone(), query: query.clone() }
    }

    /// Completes within about a second after the condition has become true, and after a minute at the latest. Safe to
    /// cancel.
    pub async fn met(&self) {
        let deadline = Instant::now() + WAIT_MAX;
        while let Some(until) = self.unmet_until().await.filter(|until| *until < deadline) {
            sleep_until(until).await;
        }
    }

    /// If the condition is false, the time of the next poll.
    async fn unmet_until(&self) -> Option<Instant> {
        let text = self.query.text().to_owned();
        let poll = self.database.condition_poll();
        poll.used.lock().insert(text.clone(), (self.query.clone(), Instant::now()));
        let mut latest = poll.latest.lock().await;
        let began = Instant::now();
        if latest.as_ref().is_none_or(|result| result.valid_until <= began) {
            // Set first, so that the other loops do not repeat a poll that is cancelled.
            *latest = Some(PollResult { unmet: Vec::new(), valid_until: began + POLL_EVERY });
            *latest = Some(match Box::pin(poll.find_unmet(&self.database)).await {
                Some(unmet) => PollResult { unmet, valid_until: began + POLL_EVERY },
                None => PollResult { unmet: Vec::new(), valid_until: began + SUSPEND_FOR },
            });
        }
        latest.as_ref().filter(|result| result.unmet.contains(&text)).map(|result| result.valid_until)
    }
}

impl ConditionPoll {
    /// `None` if the poll has failed or timed out.
    async fn find_unmet(&self, database: &Database) -> Option<Vec<String>> {
        let conditions = self.in_use();
        let read = async { evaluate(&mut database.worker_session().await?, &conditions).await };
        let values = match timeout(POLL_TIMEOUT, read).await.ok()? {
            Ok(values) => values,
            Err(error) => {
                tracing::debug!(error = %error_chain(&error), "the shared poll failed; loops poll by themselves");
                return None;
            }
        };
        let unmet = conditions.iter().zip(values).filter(|(_, is_met)| !is_met);
        Some(unmet.map(|(query, _)| query.text().to_owned()).collect())
    }

    fn in_use(&self) -> Vec<Statement> {
        let mut used = self.used.lock();
        used.retain(|_, (_, used_at)| used_at.elapsed() < KEEP_FOR);
        used.values().map(|(query, _)| query.clone()).collect()
    }
}

/// Waits for a loop's configured interval, and then for its condition. An interval below that of the shared poll has no
/// condition, which would lengthen it. Safe to cancel.
pub async fn wait_for_work(database: &Database, interval: Duration, condition: impl FnOnce() -> Statement) {
    sleep(interval).await;
    if interval >= POLL_EVERY {
        Condition::new(database, &condition()).met().await;
    }
}

/// Runs the queries of conditions in one statement. NULL counts as true. Fails instead of waiting for a lock or
/// running for long, and the caller should then assume that all are true.
pub async fn evaluate(session: &mut Session, conditions: &[Statement]) -> Result<Vec<bool>, DatabaseError> {
    // The conditions use many tables, so they must neither wait for a lock while holding others, nor keep any for long.
    statement!(
        SET_LIMITS = "
        SET LOCAL lock_timeout = '1ms'; SET LOCAL statement_timeout = '250ms';
        SET LOCAL idle_in_transaction_session_timeout = '30s'; {INDEXED_SETTINGS}",
        INDEXED_SETTINGS
    );
    // Each condition is declared too, and becomes a subquery here.
    statement! {
        fn evaluate_all(conditions: &[Statement]) = "SELECT ARRAY[{values}]::boolean[]",
            values = Vec::from_iter(conditions.iter().map(|query| format!("({}) IS NOT FALSE", query.text()))).join(", ");
        shapes = {
            statement!(ALWAYS = "SELECT true");
            [evaluate_all(&[]), evaluate_all(&[ALWAYS.clone(), ALWAYS.clone()])]
        };
    }
    let transaction = session.transaction().await?;
    transaction.run_batch(&SET_LIMITS).await?;
    let values = transaction.fetch_one(&evaluate_all(conditions), &[]).await?.try_get(0)?;
    transaction.commit().await?;
    Ok(values)
}
