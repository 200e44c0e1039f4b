//! The task that corrects stored times after the database's clock was set back.

use std::sync::Arc;
use std::time::Duration;

use surehook_runtime::DatabaseError;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, PeriodicTask, TaskSpec};

use super::context::{ProcessContext, RETRY_AFTER};

const EVERY: Duration = Duration::from_secs(20);

pub(super) struct ClockCorrection {
    pub(super) context: Arc<ProcessContext>,
}

impl PeriodicTask for ClockCorrection {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "sweep",
            retry_after: RETRY_AFTER,
            ..TaskSpec::new("clock", EVERY, "cannot check for stored times in the future")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        surehook_store::installation::clock::correct(&self.context.database).await?;
        Ok(NextRun::AfterInterval)
    }
}
