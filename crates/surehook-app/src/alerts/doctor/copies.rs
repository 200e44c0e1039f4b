//! Reports a copy of a database, and keeps `doctor` from advising to start a process on one.
//!
//! A physical clone can have the address of its original, such as `localhost`. Running processes notice a refresh from
//! it and stop sending. A new process cannot notice it. The command `doctor` is a new process too, so it has to ask.

use surehook_core::model::alerts::problem::Kind;
use surehook_runtime::Database;
use surehook_runtime::postgres::pause::{self, PauseState};
use tokio::time::{Instant, timeout_at};

use super::Finding;
use crate::health::sql::delivery::workers_alive;
use crate::{AppError, installation};

const IF_COPY: &str = "If it replaces the original, stop that and run: surehook restore --resume\n\
    If it is for staging or a test: surehook restore --paused";
const IF_CLONE: &str = "If this database is a physical clone at its original's address, a new process would call the original's receivers. \
    Pause it first: surehook restore --paused\n\
    If it is not, and a running process has logged that the database was replaced: surehook restore --resume";
const IF_NEW_ADDRESS: &str = "If it has moved, or has taken over from the original: surehook restore --resume\n\
    If it is a clone for staging or a test: surehook restore --paused\n\
    If only you use this address, as for a tunnel, start a server or worker at the usual one.";
const IF_PAUSED: &str = "Leave a copy paused. Only if it is to replace the original: surehook restore --resume";

/// The finding about an installation that sends nothing because it may be a copy.
pub(super) async fn check(database: &Database) -> Result<Option<Finding>, AppError> {
    Ok(match pause::stored_state(database).await? {
        PauseState::Sending | PauseState::Reverted | PauseState::Replaced => None,
        PauseState::NewAddress => Some(Finding::fail(
            "installation",
            "this database is at a new address and may be a clone, so nothing is sent from there",
            IF_NEW_ADDRESS,
        )),
        PauseState::Copy => Some(Finding::fail("installation", "this database is a copy, and sends nothing", IF_COPY)),
        PauseState::Paused => Some(Finding::warn(
            "installation",
            "this installation was restored as paused, and sends nothing",
            "If it is to replace the original one: surehook restore --resume",
        )),
    })
}

/// Corrects the advice in a report, if the database has no workers.
pub(super) async fn guard_starts(database: &Database, deadline: Instant, findings: &mut [Finding]) {
    if matches!(timeout_at(deadline, workers_alive(database)).await, Ok(Ok(1..))) {
        return;
    }
    let state = timeout_at(deadline, installation::pause_state(database)).await;
    let state = state.ok().and_then(Result::ok).unwrap_or(PauseState::Sending);

    for finding in findings.iter_mut().filter(|finding| advises_start(finding)) {
        let start = finding.advice.take().unwrap_or_default();
        finding.advice = Some(match state {
            PauseState::Sending => format!("{IF_CLONE}\nOtherwise:\n{start}"),
            PauseState::Paused => IF_PAUSED.to_owned(),
            PauseState::Copy => format!("This database is a copy.\n{IF_COPY}"),
            PauseState::NewAddress => format!("This database is at a new address.\n{IF_NEW_ADDRESS}"),
            PauseState::Reverted | PauseState::Replaced => {
                format!("The database was replaced, so this process sends nothing.\n{IF_COPY}")
            }
        });
    }
}

fn advises_start(finding: &Finding) -> bool {
    match &finding.problem {
        Some(problem) => matches!(problem.kind, Kind::WorkersAway | Kind::WorkerStuck | Kind::StorageUnserved),
        None => finding.advises_start,
    }
}
