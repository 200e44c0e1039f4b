//! The tasks that recover missed webhooks from GitHub, and notice outages for the other forges. They are separate,
//! because a hung GitHub is not an outage of this server.

use std::sync::Arc;
use std::time::Duration;

use surehook_app::AppError;
use surehook_app::forges::{recovery, relay};
use surehook_runtime::postgres::conditions::Condition;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnStall, PeriodicTask, TaskSpec};

use super::context::{RETRY_AFTER, StorageContext, stall_timeouts};

const EVERY: Duration = Duration::from_secs(5);
/// A run reads many pages and makes many requests, so it is reported late and never aborted.
const OVERDUE_AFTER_TIMEOUTS: u32 = 10;

/// Requests missed webhooks, and deletes the expired ids of inbound ones.
pub(super) struct WebhookRecovery {
    context: Arc<StorageContext>,
    /// Webhooks may have been missed before a start, or while the database was unavailable.
    is_forced: bool,
}

/// Records that this server accepts webhooks, and sends the accepted ones that can wait no longer.
pub(super) struct RecoveryBeat {
    context: Arc<StorageContext>,
    /// The server has just started, or could not reach the database.
    was_interrupted: bool,
}

impl WebhookRecovery {
    pub(super) fn new(context: Arc<StorageContext>) -> Self {
        Self { context, is_forced: true }
    }
}

impl PeriodicTask for WebhookRecovery {
    type Error = AppError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            on_stall: OnStall::Report(stall_timeouts(&self.context.config, OVERDUE_AFTER_TIMEOUTS)),
            ..TaskSpec::new("recovery", EVERY, "cannot recover webhooks")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, AppError> {
        let recovered = recovery::run_due(&self.context.app, self.is_forced).await;
        let removed = recovery::remove_expired(&self.context.app, self.context.config.retention.published_days).await;
        // A run that keeps failing must not repeat its requests at every iteration.
        self.is_forced = removed.is_err();
        recovered.and(removed)?;
        Ok(NextRun::AfterInterval)
    }

    fn precondition(&self) -> Option<Condition> {
        Some(self.context.has_forges())
    }
}

impl RecoveryBeat {
    pub(super) fn new(context: Arc<StorageContext>) -> Self {
        Self { context, was_interrupted: true }
    }
}

impl PeriodicTask for RecoveryBeat {
    type Error = AppError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "recovery",
            retry_after: RETRY_AFTER,
            ..TaskSpec::new("recovery_beat", EVERY, "cannot record that webhooks are accepted")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, AppError> {
        let was_interrupted = std::mem::replace(&mut self.was_interrupted, true);
        recovery::beat(&self.context.app).await?;
        recovery::listen(&self.context.app, was_interrupted).await?;
        self.was_interrupted = false;
        Box::pin(relay::release_waiting(&self.context.app)).await?;
        Ok(NextRun::AfterInterval)
    }

    fn precondition(&self) -> Option<Condition> {
        Some(self.context.has_forges())
    }
}
