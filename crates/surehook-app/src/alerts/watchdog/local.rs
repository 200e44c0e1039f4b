//! Keeps the problems of this process current: reports failing loops, and drops the effects of a repaired cause.

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use surehook_core::model::alerts::problem::{DATABASE_SUBJECT, Kind, LocalProblems, Member, Problem};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::alerts::capacity;
use surehook_store::repositories;

use super::situation::Situation;
use super::timer::FailureTimer;
use crate::alerts::loops::LoopHealth;
use crate::alerts::planner;

/// The source of the problem that [`check_writable`] finds.
const WRITE_PROBE: &str = "watchdog";
/// After the database has recovered, loops that are waiting to retry still count as failing.
const RECOVERY: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(super) struct LocalState {
    /// The loops that were faulty lately, by name.
    faulty: BTreeMap<String, LoopFault>,
    /// The subjects whose failed pushes another problem explained at the previous check.
    explained_pushes: HashSet<String>,
    outage: FailureTimer,
    was_outage: bool,
    /// The latest check at which the database was unavailable, unwritable or blocked.
    database_failed_at: Option<Instant>,
}

struct LoopFault {
    first_seen: Instant,
    last_seen: Instant,
    details: String,
}

impl LocalState {
    pub(super) fn update(&mut self, problems: &LocalProblems, loops: &LoopHealth, situation: &Situation) {
        self.outage.hold = situation.outage_hold;
        let is_outage = self.outage.observe(!situation.is_database_reachable, &situation.check);
        if is_outage != std::mem::replace(&mut self.was_outage, is_outage) {
            tracing::warn!(is_available = !is_outage, "the availability of the database changed");
        }

        let is_unwritable = situation.known_of(Kind::DatabaseUnwritable).next().is_some();
        self.drop_repaired_pushes(problems, situation, is_outage || is_unwritable);

        let process = surehook_core::config::process_name();
        let is_stuck = situation.known_of(Kind::WorkerStuck).any(|problem| problem.name == process);
        // Loops wait for a lock or a stalled commit too. Their alert could be stored only after the repair.
        let is_blocked = situation.known_of(Kind::SelfCheckFailing).any(|problem| problem.subject == DATABASE_SUBJECT);
        if is_outage || is_unwritable || is_blocked {
            self.database_failed_at = Some(situation.check.end);
        }

        let is_recovering = self.database_failed_at.is_some_and(|at| situation.check.end - at < RECOVERY);
        let is_explained = !situation.is_database_reachable || is_recovering || is_stuck;
        if is_explained {
            loops.runner.excuse_failures();
        }

        let faults = if is_explained { Vec::new() } else { loops.faults_by_loop() };
        self.faulty.retain(|_, _| !is_explained);
        self.report_loops(problems, faults, situation.check.end, situation.alerting_delay);
    }

    /// Only the next push would show that the cause of a failed one is repaired, so the failure ends with its cause. If
    /// that is the database, it ends at once, because its alert would be stored only after the repair.
    fn drop_repaired_pushes(&mut self, problems: &LocalProblems, situation: &Situation, is_database_failing: bool) {
        let explained = planner::explained_subjects(situation.facts(&situation.known), Kind::PushesFailing);
        for Problem { kind, subject, .. } in problems.reported() {
            let is_repaired = self.explained_pushes.contains(&subject) && !explained.contains(&subject);
            if kind == Kind::PushesFailing && (is_repaired || is_database_failing) {
                problems.clear(kind, &subject);
            }
        }
        self.explained_pushes = explained;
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
