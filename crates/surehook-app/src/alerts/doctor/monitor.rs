//! Runs the health checks in a server or worker, and keeps their alerts up to date.

use std::time::{Duration, Instant};

use strum::IntoEnumIterator as _;
use surehook_core::config::timings::Timings;
use surehook_core::model::alerts::problem::{Kind, Problem};
use surehook_runtime::DatabaseError;
use surehook_runtime::postgres::conditions;
use surehook_store::alerts::capacity;
use surehook_store::alerts::changes::{self, PROCESS_SOURCE, Scope};
use uuid::Uuid;

use super::{Check, Purpose};
use crate::alerts::sql::diagnostics::{self, Health};
use crate::alerts::sql::outages::{self, Continuity};
use crate::{App, AppError};

/// A check waits this many times as long as it took, so a large installation is checked less often.
const REST_FACTOR: u32 = 20;
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);
/// A check is reported after this many consecutive failures.
pub(super) const FAILURES_MAX: u32 = 3;
/// The checks run once in this many intervals of the alerting loop.
pub const ALERT_INTERVALS: u32 = 3;

/// The schedule of the checks in one process.
pub struct Monitor {
    app: App,
    /// The source of the alerts about this process, unless it is the active server of a storage.
    process_source: String,
    checks: Vec<Scheduled>,
    /// The storage whose stored problems this process has taken over.
    inherited_from: Option<Uuid>,
}

struct Scheduled {
    check: Check,
    due_at: Instant,
    last_duration: Duration,
    failures: u32,
    /// Since when every run of the check has found retention late.
    late_since: Option<Instant>,
}

/// The facts that the checks of one round share.
struct Round {
    health: Health,
    storage_id: Option<Uuid>,
    /// The sources that had an open alert when the round began.
    open_sources: Vec<String>,
    /// The checks whose precondition is false.
    unneeded: Vec<Check>,
}

impl Monitor {
    pub fn new(app: App) -> Self {
        let checks = Check::iter().map(Scheduled::new).collect();
        Self { app, process_source: format!("{PROCESS_SOURCE}{}", Uuid::new_v4()), checks, inherited_from: None }
    }

    /// Runs the checks that are due, and stores the problems that the process has reported.
    pub async fn run_once(&mut self) -> Result<(), DatabaseError> {
        let app = &self.app;
        let storage_id = app.served_storage_id();
        if storage_id.is_none() {
            forget_storage_problems(app);
        }

        // Nothing could be stored, and a finding that is stored after the repair would be a second alert for the
        // same cause. The watchdog reports it.
        if capacity::is_read_only(&app.database).await? {
            return Ok(());
        }

        let round = Round::read(app, storage_id).await?;
        let due = self.checks.iter_mut().filter(|scheduled| scheduled.due_at <= Instant::now());
        for scheduled in due.filter(|scheduled| storage_id.is_some() || !scheduled.check.is_local()) {
            let started = Instant::now();
            let result = run_check(app, scheduled, &round).await;
            scheduled.record(result);
            scheduled.due_at = started + scheduled.rest_after(started.elapsed());
        }

        // The next server of the storage has the same source, so it resolves these alerts.
        let source = storage_id.map_or_else(|| self.process_source.clone(), |id| format!("server:{id}"));
        let session = app.database.session().await?;
        if storage_id.is_some() && storage_id != self.inherited_from {
            // A new server is no evidence that they are gone. Only a capture or a push is.
            let kinds = [Kind::CaptureFailing, Kind::PushesFailing];
            for problem in changes::open_problems(&session, &source, &kinds).await? {
                if problem.subject.parse::<Uuid>().is_ok() || problem.subject == surehook_core::config::node_name() {
                    app.problems.inherit(problem);
                }
            }
        }
        self.inherited_from = storage_id;

        let reported = app.problems.reported();
        if round.needs_update(&source, &reported) {
            changes::reconcile(&session, Scope::Source(&source), &reported).await?;
        }
        Ok(())
    }

    /// The checks that keep failing.
    pub fn failing(&self) -> Vec<&'static str> {
        let is_served = self.app.served_storage_id().is_some();
        let active = self.checks.iter().filter(|scheduled| is_served || !scheduled.check.is_local());
        active.filter(|scheduled| scheduled.failures >= FAILURES_MAX).map(|scheduled| scheduled.check.name()).collect()
    }
}

impl Round {
    async fn read(app: &App, storage_id: Option<Uuid>) -> Result<Self, DatabaseError> {
        let health = diagnostics::health(&app.database).await?;
        let mut session = app.database.session().await?;
        let open_sources = changes::open_sources(&session).await?;
        let (optional, preconditions): (Vec<Check>, Vec<_>) =
            Check::iter().filter_map(|check| Some((check, check.precondition()?.clone()))).unzip();
        // After an error, every check runs.
        let are_met = conditions::evaluate(&mut session, &preconditions).await.unwrap_or_default();
        let unneeded =
            optional.into_iter().zip(are_met).filter(|(_, is_met)| !is_met).map(|(check, _)| check).collect();
        Ok(Self { health, storage_id, open_sources, unneeded })
    }

    /// Whether `source` has an alert to open, renew or resolve.
    fn needs_update(&self, source: &str, problems: &[Problem]) -> bool {
        self.open_sources.iter().any(|open| open == source) || problems.iter().any(can_alert)
    }
}

fn can_alert(problem: &Problem) -> bool {
    problem.kind.severity().is_some()
}

impl Scheduled {
    fn new(check: Check) -> Self {
        Self { check, due_at: Instant::now(), last_duration: Duration::ZERO, failures: 0, late_since: None }
    }

    /// Gives retention the time to catch up. An outage, a shorter period, or the dismissal of an old dead letter makes a
    /// partition weeks overdue at once, although no run has failed to remove it.
    fn wait_for_retention(&mut self, problems: &mut [Problem]) {
        let Some(late) = problems.iter_mut().find(|problem| problem.kind == Kind::RetentionFailing) else {
            self.late_since = None;
            return;
        };
        let since = self.late_since.get_or_insert_with(Instant::now);
        late.is_tentative |= since.elapsed() < Timings::get().retention_catch_up;
    }

    /// Uses the shorter of the last two durations, so that one stall does not suspend the check for minutes.
    fn rest_after(&mut self, duration: Duration) -> Duration {
        let previous = std::mem::replace(&mut self.last_duration, duration);
        duration.min(previous).min(CHECK_TIMEOUT / 4) * REST_FACTOR
    }

    fn record(&mut self, result: Result<(), AppError>) {
        self.failures = if result.is_ok() { 0 } else { self.failures + 1 };
        if let (Err(error), FAILURES_MAX) = (result, self.failures) {
            tracing::error!(check = self.check.name(), error = error.to_string(), "a health check keeps failing");
        }
    }
}

/// After a server has lost its lease, nothing else would clear these problems.
fn forget_storage_problems(app: &App) {
    for check in Check::iter().filter(|check| check.is_local()) {
        app.problems.replace(check.name(), Vec::new());
    }
    for problem in app.problems.reported() {
        if matches!(problem.kind, Kind::CaptureFailing | Kind::PushesFailing) {
            app.problems.clear(problem.kind, &problem.subject);
        }
    }
}

/// The alerts of a check that fails stay as they are.
async fn run_check(app: &App, scheduled: &mut Scheduled, round: &Round) -> Result<(), AppError> {
    let check = scheduled.check;
    let source = match round.storage_id.filter(|_| check.is_local()) {
        Some(storage_id) => format!("{}:{storage_id}", check.name()),
        None => check.name().to_owned(),
    };
    if round.unneeded.contains(&check) && !round.open_sources.contains(&source) {
        app.problems.replace(check.name(), Vec::new());
        return Ok(());
    }

    let run = check.run(app, &round.health, Purpose::Alerts);
    let timed_out = |_| AppError::unavailable("The check timed out.");
    let findings = tokio::time::timeout(CHECK_TIMEOUT, run).await.map_err(timed_out)??;
    let unchecked = Vec::from_iter(findings.iter().flat_map(|finding| finding.unchecked).copied());
    let mut problems: Vec<Problem> = findings.into_iter().filter_map(|finding| finding.problem).collect();
    scheduled.wait_for_retention(&mut problems);

    // The watchdog needs the problems of this machine even if the database then fails.
    let may_be_delay = !check.is_local() && problems.iter().any(can_alert);
    // This is read after the check and not once per round, because an outage can begin during a round.
    if may_be_delay && outages::continuity(&app.database.session().await?).await? != Continuity::Steady {
        problems.iter_mut().for_each(Problem::excuse_delay);
    }
    app.problems.replace(check.name(), problems.iter().filter(|problem| !problem.is_tentative).cloned().collect());

    if !round.needs_update(&source, &problems) {
        return Ok(());
    }
    let session = app.database.session().await?;
    // Every process runs a check that is not local, so two releases could undo each other's results.
    if !check.is_local() && outages::is_earlier_release_deciding(&session).await? {
        return Ok(());
    }

    if !unchecked.is_empty() {
        let mut kept = changes::open_problems(&session, &source, &unchecked).await?;
        kept.retain(|old| !problems.iter().any(|new| new.kind == old.kind && new.subject == old.subject));
        problems.extend(kept);
    }
    Ok(changes::reconcile(&session, Scope::Source(&source), &problems).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_check_that_stays_slow_rests_for_long() {
        let mut scheduled = Scheduled::new(Check::iter().next().unwrap());
        let rests = [20, 1, 20, 20, 100, 100, 1].map(|took| scheduled.rest_after(Duration::from_secs(took)).as_secs());
        assert_eq!(rests, [0, 20, 20, 400, 400, 600, 20]);
    }
}
