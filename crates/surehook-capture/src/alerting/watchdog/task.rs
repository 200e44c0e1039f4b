//! The watchdog's task: checks the process, and sends the messages that are due.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use surehook_outbox::internal::periodic::{LoopProgress, NextRun, PeriodicTask, TaskSpec};

use super::local::LocalState;
use super::{FLUSH_TIMEOUT, Outlet, Watchdog};

pub(super) struct WatchdogTask {
    watchdog: Watchdog,
    every: Duration,
    /// Opened by the first iteration.
    outlet: Option<Outlet>,
    local: LocalState,
    unreachable_since: Option<Instant>,
    was_outage: bool,
}

impl WatchdogTask {
    pub(super) fn new(watchdog: Watchdog) -> Self {
        let every = Duration::from_secs(watchdog.config.watchdog.every_s.max(1));
        let local = LocalState::default();
        Self { watchdog, every, outlet: None, local, unreachable_since: None, was_outage: false }
    }
}

impl PeriodicTask for WatchdogTask {
    /// A failed check is a finding, and a failed message is retried by its incident.
    type Error = Infallible;

    /// Every call in an iteration has a timeout of seconds, so the default stall limit only catches bugs.
    fn spec(&self) -> TaskSpec {
        TaskSpec::new("watchdog", self.every, "the watchdog failed")
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, Infallible> {
        let watchdog = &self.watchdog;
        let outlet = match &mut self.outlet {
            Some(outlet) => outlet,
            unopened @ None => {
                let to = watchdog.to.clone();
                unopened.insert(Outlet::open(&watchdog.config, watchdog.role, to, watchdog.counts.clone()).await)
            }
        };
        let situation = watchdog.check(outlet, self.every).await;
        if situation.is_database_reachable {
            self.unreachable_since = None;
        } else {
            self.unreachable_since.get_or_insert(situation.began);
        }
        let outage_after = Duration::from_secs(watchdog.config.watchdog.database_away_s);
        let is_outage = self.unreachable_since.is_some_and(|since| situation.ended - since >= outage_after);
        if is_outage != self.was_outage {
            tracing::warn!(is_available = !is_outage, "the availability of the database changed");
        }
        self.was_outage = is_outage;
        self.local.update(&watchdog.problems, &watchdog.loops, &situation, is_outage);
        for recipient in outlet.recipients.values_mut() {
            recipient.observe(&situation);
        }
        outlet.send().await;
        Ok(NextRun::AfterInterval)
    }

    /// Makes one last attempt to send. The next process resolves the incidents that stay open.
    async fn finish(&mut self) {
        if let Some(outlet) = &mut self.outlet {
            let _ = tokio::time::timeout(FLUSH_TIMEOUT, outlet.send()).await;
        }
    }
}
