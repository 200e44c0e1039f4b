//! Keeps the problems of this process current: reports failing loops, and drops the effects of a repaired cause.

use std::time::{Duration, Instant};

use surehook_core::model::problem::{DATABASE_SUBJECT, Kind, LocalProblems, Problem};
use surehook_outbox::{Database, DatabaseError};
use surehook_store::{capacity, repositories};

use super::recipient::Situation;
use crate::alerting::loops::LoopHealth;

/// The source of the problem that [`check_writable`] finds.
const WRITE_PROBE: &str = "watchdog";
/// After the database has recovered, loops that are waiting to retry still count as failing.
const RECOVERY: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct LocalState {
    /// The first and the latest check of the current run of faulty loops.
    faulty: Option<(Instant, Instant)>,
    /// The previous check found a problem that makes every push fail.
    had_push_cause: bool,
    /// The latest check at which the database was unavailable, unwritable or blocked.
    database_failed_at: Option<Instant>,
}

impl LocalState {
    /// `is_outage` means that the database has been unavailable for long enough to be reported.
    pub(super) fn update(
        &mut self,
        problems: &LocalProblems,
        loops: &LoopHealth,
        situation: &Situation,
        is_outage: bool,
    ) {
        let is_unwritable = situation.known.values().any(|known| known.kind == Kind::DatabaseUnwritable);
        let has_push_cause = is_outage
            || situation.known.values().any(|known| {
                known.kind.covers_other_subjects()
                    && Kind::PushesFailing.explained_by().contains(&known.kind)
                    && !situation.causes.is_watch(&known.alert.subject)
            });
        // Stored after the repair, it would be a second alert for the same cause. The next failure reports it again.
        let was_repaired = std::mem::replace(&mut self.had_push_cause, has_push_cause) && !has_push_cause;
        if is_outage || is_unwritable || was_repaired {
            for problem in problems.reported().iter().filter(|problem| problem.kind == Kind::PushesFailing) {
                problems.clear(problem.kind, &problem.subject);
            }
        }
        let process = surehook_core::config::process_name();
        let is_stuck =
            situation.known.values().any(|known| known.kind == Kind::WorkerStuck && known.alert.name == process);
        // Loops wait for a lock or a stalled commit too. Their alert could be stored only after the repair.
        let is_blocked = situation
            .known
            .values()
            .any(|known| known.kind == Kind::SelfCheckFailing && known.alert.subject == DATABASE_SUBJECT);
        if is_outage || is_unwritable || is_blocked {
            self.database_failed_at = Some(situation.ended);
        }
        let is_recovering = self.database_failed_at.is_some_and(|at| situation.ended - at < RECOVERY);
        let is_explained = !situation.is_database_reachable || is_recovering || is_stuck;
        let faults = if is_explained { Vec::new() } else { loops.faults() };
        self.faulty = self.faulty.filter(|_| !is_explained);
        self.report_loops(problems, &faults, situation.ended, situation.alerting_delay);
    }

    /// A loop that is restarted is only faulty at times, so both opening and resolving take `hold`.
    fn report_loops(&mut self, problems: &LocalProblems, faults: &[String], now: Instant, hold: Duration) {
        let node = surehook_core::config::node_name();
        let subject = format!("{node}:loops");
        if faults.is_empty() {
            self.faulty = self.faulty.filter(|(_, latest)| now - *latest < hold);
            if self.faulty.is_none() {
                problems.clear(Kind::LoopFailing, &subject);
            }
            return;
        }
        let first = self.faulty.map_or(now, |(first, _)| first);
        self.faulty = Some((first, now));
        let details = format!("on {node}, {}", faults.join(", "));
        if now - first >= hold && problems.report(Problem::new(Kind::LoopFailing, subject, node, &*details)) {
            tracing::error!(details, "a background loop is not making progress");
        }
    }
}

/// Tests writes while anything fails, so that an unwritable database is known as early as its effects.
pub(super) async fn check_writable(
    problems: &LocalProblems,
    loops: &LoopHealth,
    database: &Database,
) -> Result<(), DatabaseError> {
    let is_suspect = |problem: &Problem| {
        problem.kind == Kind::DatabaseUnwritable || problem.kind.explained_by().contains(&Kind::DatabaseUnwritable)
    };
    if !loops.faults().is_empty() || problems.all().iter().any(is_suspect) {
        let cause = capacity::probe(database).await?;
        problems.replace(WRITE_PROBE, Vec::from_iter(cause.map(Problem::database_unwritable)));
    }
    Ok(())
}

/// No push can succeed in a repository that has been deleted or detached, so its failures are dropped.
pub(super) async fn drop_removed(problems: &LocalProblems, database: &Database) -> Result<(), DatabaseError> {
    for problem in problems.reported() {
        if let (Kind::PushesFailing, Ok(id)) = (problem.kind, problem.subject.parse())
            && repositories::find_by_id(database, id).await?.is_none_or(|found| !found.state.is_followed())
        {
            problems.clear(problem.kind, &problem.subject);
        }
    }
    Ok(())
}
