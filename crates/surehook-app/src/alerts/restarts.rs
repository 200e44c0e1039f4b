//! Reports servers and workers that keep crashing or being killed. Each new process checks for that in its first
//! minutes, because it may not live to run the health checks.

use std::time::{Duration, Instant};

use surehook_core::model::alerts::problem::{Kind, Problem};
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, PeriodicTask, TaskSpec};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::alerts::changes::{self, PROCESS_SOURCE, Scope};
use uuid::Uuid;

use super::sql::process_starts::{self, Crashes};

/// All hosts share one alert, because a container may get a new name at each start.
const SUBJECT: &str = "restarts";
const RESTARTS_MIN: i64 = 3;
const RENEW_EVERY: Duration = Duration::from_secs(10);
const ENDED_AFTER: Duration = Duration::from_secs(15);
/// A process that has run for this long is not in a crash loop.
const STABLE_AFTER: Duration = Duration::from_mins(5);
/// An unavailable database must not delay a stop.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(1);

pub struct RestartCheck {
    database: Database,
    process_id: Uuid,
    started_at: Instant,
    is_stable: bool,
}

impl RestartCheck {
    pub fn new(database: Database) -> Self {
        Self { database, process_id: Uuid::new_v4(), started_at: Instant::now(), is_stable: false }
    }
}

impl PeriodicTask for RestartCheck {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            // The watchdog reports a failing database.
            on_failure: OnFailure::LogOnly,
            ..TaskSpec::new("restarts", RENEW_EVERY, "cannot check for repeated restarts")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        if self.is_stable {
            return Ok(NextRun::AfterInterval);
        }
        let session = self.database.session().await?;
        let node = surehook_core::config::node_name();
        let crashes = process_starts::renew(&session, self.process_id, &node, ENDED_AFTER).await?;
        if let Some(crashes) = crashes.filter(|crashes| crashes.restarts >= RESTARTS_MIN) {
            // With this source, the alert also resolves when no process renews it.
            let source = format!("{PROCESS_SOURCE}{SUBJECT}");
            changes::reconcile(&session, Scope::Source(&source), problem(crashes).as_slice()).await?;
        }
        if self.started_at.elapsed() >= STABLE_AFTER {
            process_starts::remove(&session, self.process_id).await?;
            self.is_stable = true;
        }
        Ok(NextRun::AfterInterval)
    }

    async fn finish(&mut self) {
        let remove = async { process_starts::remove(&self.database.session().await?, self.process_id).await };
        if !matches!(tokio::time::timeout(REMOVE_TIMEOUT, remove).await, Ok(Ok(()))) {
            tracing::debug!("cannot record that this process has stopped in order");
        }
    }
}

/// `None` once the crashes have ended.
fn problem(Crashes { restarts, node, quiet_s }: Crashes) -> Option<Problem> {
    if quiet_s >= STABLE_AFTER.as_secs_f64() {
        return None;
    }
    let details = format!(
        "surehook has crashed or been killed soon after {restarts} starts, most recently on {node}; \
         check its memory limit and its liveness probe"
    );
    Some(Problem::new(Kind::LoopFailing, SUBJECT, node, details))
}
