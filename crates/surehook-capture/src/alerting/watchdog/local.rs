//! Keeps the problems of this process current: reports failing loops, and drops the effects of a repaired cause.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use surehook_core::model::problem::{DATABASE_SUBJECT, Kind, LocalProblems, Member, Problem};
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
    /// The loops that were faulty lately, by name.
    faulty: BTreeMap<String, LoopFault>,
    /// The previous check found a problem that makes every push fail.
    had_push_cause: bool,
    /// The repositories whose files were inaccessible at the previous check.
    inaccessible: HashSet<String>,
    /// The latest check at which the database was unavailable, unwritable or blocked.
    database_failed_at: Option<Instant>,
}

struct LoopFault {
    first_seen: Instant,
    last_seen: Instant,
    details: String,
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
        let is_unwritable = situation.known.iter().any(|known| known.kind == Kind::DatabaseUnwritable);
        let has_push_cause = is_outage
            || situation.known.iter().any(|known| {
                known.kind.covers_other_subjects()
                    && Kind::PushesFailing.explained_by().contains(&known.kind)
                    && !situation.stored.scopes.is_part_of_storage(&known.open.problem.subject)
                    && !is_partial(&known.open.problem)
            });
        // Stored after the repair, it would be a second alert for the same cause. The next failure reports it again.
        let was_repaired = std::mem::replace(&mut self.had_push_cause, has_push_cause) && !has_push_cause;
        if is_outage || is_unwritable || was_repaired {
            for problem in problems.reported().iter().filter(|problem| problem.kind == Kind::PushesFailing) {
                problems.clear(problem.kind, &problem.subject);
            }
        }
        self.drop_repaired_repositories(problems, situation);
        let process = surehook_core::config::process_name();
        let is_stuck =
            situation.known.iter().any(|known| known.kind == Kind::WorkerStuck && known.open.problem.name == process);
        // Loops wait for a lock or a stalled commit too. Their alert could be stored only after the repair.
        let is_blocked = situation
            .known
            .iter()
            .any(|known| known.kind == Kind::SelfCheckFailing && known.open.problem.subject == DATABASE_SUBJECT);
        if is_outage || is_unwritable || is_blocked {
            self.database_failed_at = Some(situation.ended);
        }
        let is_recovering = self.database_failed_at.is_some_and(|at| situation.ended - at < RECOVERY);
        let is_explained = !situation.is_database_reachable || is_recovering || is_stuck;
        if is_explained {
            loops.runner.excuse_failures();
        }
        let faults = if is_explained { Vec::new() } else { loops.faults_by_loop() };
        self.faulty.retain(|_, _| !is_explained);
        self.report_loops(problems, faults, situation.ended, situation.alerting_delay);
    }

    /// Drops the failed pushes of each repository whose own files have become accessible.
    fn drop_repaired_repositories(&mut self, problems: &LocalProblems, situation: &Situation) {
        let files = situation.known.iter().filter(|known| known.kind == Kind::FilesInaccessible);
        let current = files.flat_map(|known| &known.open.problem.members).map(|member| member.id.clone()).collect();
        for repaired in self.inaccessible.difference(&current) {
            problems.clear(Kind::PushesFailing, repaired);
        }
        self.inaccessible = current;
    }

    /// A loop that is restarted is only faulty at times, so both opening and resolving take `hold`.
    fn report_loops(&mut self, problems: &LocalProblems, faults: Vec<(String, String)>, now: Instant, hold: Duration) {
        let node = surehook_core::config::node_name();
        let subject = format!("{node}:loops");
        for (name, details) in faults {
            let first_seen = self.faulty.get(&name).map_or(now, |known| known.first_seen);
            self.faulty.insert(name, LoopFault { first_seen, last_seen: now, details });
        }
        self.faulty.retain(|_, fault| now - fault.last_seen < hold);
        let lasting =
            Vec::from_iter(self.faulty.iter().filter(|(_, fault)| fault.last_seen - fault.first_seen >= hold));
        if lasting.is_empty() {
            problems.clear(Kind::LoopFailing, &subject);
            return;
        }
        let details =
            format!("on {node}, {}", Vec::from_iter(lasting.iter().map(|(_, fault)| &*fault.details)).join(", "));
        let members = lasting.iter().map(|(name, _)| Member::new(name, *name));
        if problems.report(Problem::new(Kind::LoopFailing, subject, node, &*details).with_members(members)) {
            tracing::error!(details, "a background loop is not making progress");
        }
    }
}

/// Whether the problem concerns only some repositories, or only the public URL.
fn is_partial(problem: &Problem) -> bool {
    matches!(problem.kind, Kind::FilesInaccessible | Kind::SelfCheckFailing) && !problem.members.is_empty()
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
