//! The task that rolls up statistics.

use std::sync::Arc;
use std::time::Duration;

use surehook_app::deliveries::sql::statistics::roll_up;
use surehook_runtime::DatabaseError;
use surehook_runtime::postgres::conditions::Condition;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, PeriodicTask, TaskSpec};
use surehook_store::conditions::NEEDS_STATISTICS;

use super::context::{ProcessContext, RETRY_AFTER};

/// Also the interval between samples of the backlog.
const EVERY: Duration = Duration::from_secs(5);

pub(super) struct StatisticsRollup {
    pub(super) context: Arc<ProcessContext>,
}

impl PeriodicTask for StatisticsRollup {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            // The alert check has the same default interval. Together they would occupy two cores and delay deliveries,
            // and each would take another connection, on which it has no plans.
            first_delay: Some(EVERY / 2),
            retry_after: RETRY_AFTER,
            ..TaskSpec::new("statistics", EVERY, "cannot roll up statistics")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        let has_more = roll_up(&self.context.database).await?;
        Ok(if has_more { NextRun::Now } else { NextRun::AfterInterval })
    }

    fn precondition(&self) -> Option<Condition> {
        Some(Condition::new(&self.context.database, &NEEDS_STATISTICS))
    }
}
