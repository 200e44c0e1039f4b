//! The watchdog's task: checks the process, and sends the messages that are due.

use std::convert::Infallible;
use std::time::Duration;

use surehook_runtime::postgres::pause::{self, PauseState};
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, PeriodicTask, TaskSpec};

use super::local::LocalState;
use super::{FLUSH_TIMEOUT, Outlet, Watchdog};

pub struct WatchdogTask {
    watchdog: Watchdog,
    every: Duration,
    /// Opened by the first iteration.
    outlet: Option<Outlet>,
    local: LocalState,
    /// At the last check, the process was not allowed to send from its database.
    was_halted: bool,
}

impl WatchdogTask {
    pub fn new(watchdog: Watchdog) -> Self {
        let every = Duration::from_secs(watchdog.config.watchdog.every_s.max(1));
        Self { watchdog, every, outlet: None, local: LocalState::default(), was_halted: false }
    }

    /// Lets a test skip time after the first iteration. The test must also move the database's clock.
    pub fn pass_time(&mut self, time: Duration) {
        if let Some(Outlet { context, .. }) = &mut self.outlet {
            context.skipped += time;
            context.clock.set(context.clock.now() + time);
        }
    }
}

impl PeriodicTask for WatchdogTask {
    /// A failed check is a problem to report, and a failed message is retried.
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
        let Some(situation) = watchdog.check(outlet, self.every).await else { return Ok(NextRun::AfterInterval) };
        self.was_halted = pause::last_state(&watchdog.database) != PauseState::Sending;
        self.local.update(&watchdog.problems, &watchdog.loops, &situation);
        for recipient in outlet.recipients.values_mut() {
            recipient.observe(&situation);
        }
        outlet.send().await;
        Ok(NextRun::AfterInterval)
    }

    /// Makes one last attempt to send. The next process resolves the pages that stay open.
    async fn finish(&mut self) {
        let Some(outlet) = &mut self.outlet else { return };

        // A pause or a resume restarts the process, and a worker has no markers by which to resolve the page about a copy.
        let is_decided = matches!(pause::last_state(&self.watchdog.database), PauseState::Sending | PauseState::Paused);
        if self.was_halted && is_decided {
            let situation = self.watchdog.without_problems(outlet, outlet.context.instant());
            for recipient in outlet.recipients.values_mut() {
                recipient.observe(&situation);
            }
        }
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, outlet.send()).await;
    }
}
