//! Keeps `doctor` from advising to start a process on a copy of another installation's database.
//!
//! When staging is refreshed from production, its running processes notice that and stop sending. A new process cannot
//! notice it, and would call production's receivers. The command `doctor` is a new process too, so it has to ask.

use surehook_core::model::alerts::problem::Kind;
use surehook_outbox::Database;
use surehook_outbox::internal::pause::PauseState;
use tokio::time::{Instant, timeout_at};

use super::Finding;
use super::deliveries::START_SERVER;
use crate::{AppError, installation};

const IF_COPY: &str = "If this database is a copy, a new process would call the original's receivers. \
    Pause it first: surehook restore --paused\n\
    If it is not, and a running process has logged that the database was replaced: surehook restore --resume";
const IF_PAUSED: &str = "Leave a copy paused. Only if it is to replace the original: surehook restore --resume";

/// Corrects the advice in a report about a database without workers.
pub(super) async fn guard_starts(database: &Database, deadline: Instant, findings: &mut [Finding]) {
    let state =
        timeout_at(deadline, read_state(database)).await.ok().and_then(Result::ok).unwrap_or(PauseState::Sending);

    for finding in findings.iter_mut().filter(|finding| advises_start(finding)) {
        let start = finding.advice.take().unwrap_or_default();
        finding.advice = Some(match state {
            PauseState::Sending => format!("{IF_COPY}\nOtherwise:\n{start}"),
            PauseState::Paused => IF_PAUSED.to_owned(),
            PauseState::Replaced => format!("The database was replaced, so this process sends nothing.\n{IF_COPY}"),
        });
    }
}

async fn read_state(database: &Database) -> Result<PauseState, AppError> {
    if installation::is_paused(database).await? {
        return Ok(PauseState::Paused);
    }
    installation::pause_state(database).await
}

fn advises_start(finding: &Finding) -> bool {
    match &finding.problem {
        Some(problem) => matches!(problem.kind, Kind::WorkersAway | Kind::WorkerStuck | Kind::StorageUnserved),
        None => finding.advice.as_deref() == Some(START_SERVER),
    }
}
