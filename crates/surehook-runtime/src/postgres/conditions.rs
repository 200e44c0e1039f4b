//! Lets idle loops share one poll. Each names the SQL condition under which it has work, and one statement a second
//! evaluates them all.
//!
//! The poll can only save work: if it fails, is slow or meets a lock, every condition counts as met, and the loops run
//! their own statements. It has no task, and is run by whichever loop is waiting.

use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::condition_poll::POLL_EVERY;
use super::database::Database;
use super::error::DatabaseError;
use super::reader_plans::INDEXED_SETTINGS;
use super::session::Session;
use super::sql::RunStatement as _;
use crate::error::error_chain;
use crate::statement;
use crate::statements::Statement;

const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// A loop also runs this often without its condition, which covers clean-ups and a condition that is too narrow.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A query that returns true whenever a loop may have work.
#[derive(Clone, Debug)]
pub struct Condition {
    database: Database,
    query: Statement,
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
        self.database
            .condition_poll()
            .unmet_until(&self.query, |conditions| Box::pin(self.find_unmet(conditions)))
            .await
    }

    /// The texts of the conditions that are false. `None` if the poll has failed or timed out.
    async fn find_unmet(&self, conditions: Vec<Statement>) -> Option<Vec<String>> {
        let read = async { evaluate(&mut self.database.worker_session().await?, &conditions).await };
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
    let values = transaction.fetch_value(&evaluate_all(conditions), &[]).await?;
    transaction.commit().await?;
    Ok(values)
}
