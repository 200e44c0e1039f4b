//! Explains and stores the failures of the self-check.
//!
//! It uses new connections, because whatever blocks the check may also occupy the pool and stall the health checks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use surehook_core::config::{node_name, process_name};
use surehook_core::model::alerts::problem::{Cause, DATABASE_SUBJECT, Kind, LocalProblems, Problem};
use surehook_core::model::installation::self_check::{Dependency, Step};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::alerts::blockers::{self, Blocker};
use surehook_store::alerts::capacity;
use surehook_store::alerts::changes::{self, PROCESS_SOURCE, Scope};
use surehook_store::installation::self_checks;
use tokio_util::task::AbortOnDropHandle;

use super::round::{CheckedProcess, StepLog};

/// The source among the problems of the process.
const SOURCE: &str = "self_check";
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(5);
const TOO_MANY_CONNECTIONS: &str = "53300";

pub(super) enum DatabaseState {
    /// It is unavailable or read-only.
    Down,
    Up {
        blockers: Vec<String>,
    },
}

/// Finds out whether the database works, and what blocks its users.
pub(super) async fn examine(database: &Database) -> DatabaseState {
    let examined = with_new_connection(database, |database: Database| async move {
        let examine = async {
            if capacity::is_read_only(&database).await? {
                return Ok(DatabaseState::Down);
            }
            let kinds = [Blocker::TableLock, Blocker::RowLock, Blocker::MissingStandby];
            blockers::list(&database, &kinds).await.map(|blockers| DatabaseState::Up { blockers })
        };
        tokio::time::timeout(EXAMINE_TIMEOUT, examine).await.unwrap_or(Ok(DatabaseState::Down))
    });
    match examined.await {
        Ok(state) => state,
        Err(error) if error.is_unavailable() && error.sqlstate() != Some(TOO_MANY_CONNECTIONS) => DatabaseState::Down,
        Err(_) => DatabaseState::Up { blockers: Vec::new() },
    }
}

/// Keeps the alert of one process up to date.
pub(super) struct Reporter {
    process: Arc<CheckedProcess>,
    problems: LocalProblems,
    problem: Option<Problem>,
    has_failed: bool,
    /// The database may have an open alert of this process.
    has_stored_alert: Arc<AtomicBool>,
    /// A write can hang, so there is at most one.
    writing: Option<AbortOnDropHandle<()>>,
}

/// A failed round, as `doctor` shows it.
struct FailedRound {
    steps: String,
    failure: String,
}

impl Reporter {
    pub(super) fn new(process: Arc<CheckedProcess>, problems: LocalProblems) -> Self {
        Self { process, problems, problem: None, has_failed: false, has_stored_alert: Arc::default(), writing: None }
    }

    /// Logs a failure. If it has lasted, it becomes a problem of this process, which the watchdog can send.
    pub(super) fn report(&mut self, step: Step, cause: &str, code: Cause, has_lasted: bool) {
        if !std::mem::replace(&mut self.has_failed, true) {
            tracing::warn!(%step, cause, "the self-check failed; retrying");
        }
        if has_lasted {
            if self.problem.is_none() {
                tracing::error!(%step, cause, "the self-check keeps failing");
            }
            // One incident keeps its subject, even if another step fails later.
            let subject = self.problem.take().map_or_else(|| self.subject(step), |problem| problem.subject);
            let details = format!("the self-check of {} fails at its {step} step: {cause}", process_name());
            let problem = Problem::new(Kind::SelfCheckFailing, subject, node_name(), details).with_cause(code);
            self.problems.replace(SOURCE, vec![problem.clone()]);
            self.problem = Some(problem);
        }
    }

    /// Stores a failure for `doctor`, and opens the alert for the problem, if there is one.
    pub(super) fn store(&mut self, log: &StepLog, cause: &str) {
        let step = log.current();
        self.write(Some(FailedRound { steps: log.passed(), failure: format!("the {step} step failed: {cause}") }));
    }

    pub(super) fn resolve(&mut self) {
        if std::mem::take(&mut self.has_failed) {
            tracing::info!("the self-check passes again");
        }
        self.problem = None;
        self.problems.replace(SOURCE, Vec::new());
        if self.has_stored_alert.load(Ordering::SeqCst) {
            self.write(None);
        }
    }

    fn subject(&self, step: Step) -> String {
        match (step.dependency(), &self.process.storage) {
            (Dependency::Database, _) => DATABASE_SUBJECT.into(),
            (Dependency::Storage, Some(checked)) => checked.storage.storage_id.to_string(),
            (Dependency::Storage | Dependency::Machine, _) => node_name(),
        }
    }

    /// If this fails, the next round repeats it, and the watchdog sends the alert.
    fn write(&mut self, round: Option<FailedRound>) {
        if self.writing.as_ref().is_some_and(|writing| !writing.is_finished()) {
            return;
        }
        let id = self.process.id;
        let database = self.process.database.clone();
        let problem = self.problem.clone();
        let has_stored_alert = Arc::clone(&self.has_stored_alert);
        has_stored_alert.fetch_or(problem.is_some(), Ordering::SeqCst);
        let write = move |database: Database| async move {
            let session = database.session().await?;
            if has_stored_alert.load(Ordering::SeqCst) {
                let source = format!("{PROCESS_SOURCE}{id}");
                changes::reconcile(&session, Scope::Source(&source), problem.as_slice()).await?;
                has_stored_alert.store(problem.is_some(), Ordering::SeqCst);
            }
            let Some(FailedRound { steps, failure }) = round else { return Ok(()) };
            self_checks::save(&session, id, &steps, Some(&failure)).await
        };
        self.writing = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            if let Err(error) = with_new_connection(&database, write).await {
                tracing::debug!(%error, "cannot store the result of the self-check");
            }
        })));
    }
}

async fn with_new_connection<T, Work: Future<Output = Result<T, DatabaseError>>>(
    like: &Database,
    work: impl FnOnce(Database) -> Work,
) -> Result<T, DatabaseError> {
    let database = like.another("surehook", 1)?;
    let result = work(database.clone()).await;
    database.close().await;
    result
}
