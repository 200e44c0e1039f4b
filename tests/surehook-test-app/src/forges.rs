//! Forge connections, and single runs of their listings and polls.
//!
//! The futures of these use cases are boxed, because a test that awaits many of them would overflow its stack.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use surehook_app::AppError;
use surehook_app::forges::{self, ForgeView, SavedForge, comparison, listing, remotes};
use surehook_capture::capture::capturer::Capturer;
use surehook_capture::repository::maintenance::Preemption;
use surehook_capture::repository::remote::{PollMode, Poller};
use surehook_core::config::file::FollowConfig;
use surehook_store::forges::budgets;
use surehook_store::forges::remotes::polls;
use surehook_testkit::forge::{MockForge, TOKEN};

use crate::{TestApp, request, view};

/// The first failure of a listing or a poll already has an alert.
const ALERT_AFTER: Duration = Duration::ZERO;
const REFILL_BUDGETS: &str = "UPDATE forge_budgets SET spent_until = now(), git_spent_until = now()";
const END_REPORT_WAITS: &str = "
    WITH awaited AS (
        UPDATE forge_awaited_refs
           SET found_at = found_at - interval '1 day', awaited_since = awaited_since - interval '1 day'
        RETURNING repository_id
    ), pending AS (
        UPDATE forge_reports SET received_at = received_at - interval '1 day' WHERE is_pending RETURNING upstream_id
    )
    UPDATE remotes SET next_poll_at = now()
     WHERE failures = 0
       AND (repository_id IN (SELECT repository_id FROM awaited) OR upstream_id IN (SELECT upstream_id FROM pending))";

/// Whether a run of polls is limited to what the request budgets have left.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    Budgeted,
    Unlimited,
}

impl TestApp {
    /// Adds a connection to a mock, and waits for the first fetches. `settings` is the API's request without `url` and
    /// `token`. If it has an `app_id`, the connection gets no token.
    pub async fn add_forge(&self, mock: &MockForge, mut settings: Value) -> Result<Value, AppError> {
        settings["url"] = mock.url().into();
        if settings["app_id"].is_null() {
            settings["token"] = TOKEN.into();
        }
        let saved = Box::pin(forges::add(&self.app, request(settings))).await?.value;
        Ok(view(SavedForge { forge: self.finish_first_fetches(saved.forge).await, ..saved }))
    }

    /// Changes a connection, and waits for the first fetches.
    pub async fn update_forge(&self, name: &str, changes: Value) -> Result<Value, AppError> {
        let saved = Box::pin(forges::update(&self.app, name, request(changes))).await?.value;
        Ok(view(SavedForge { forge: self.finish_first_fetches(saved.forge).await, ..saved }))
    }

    /// Lists a connection now, and waits for the first fetches.
    pub async fn sync_forge(&self, name: &str, options: Value) -> Result<Value, AppError> {
        let forge = Box::pin(forges::sync(&self.app, name, request(options))).await?;
        Ok(view(self.finish_first_fetches(forge).await))
    }

    /// Polls a followed repository now.
    pub async fn fetch_remote(&self, name: &str) -> Result<Value, AppError> {
        Box::pin(remotes::fetch(&self.app, name, request(json!({})))).await.map(view)
    }

    /// Runs the listings, and then the polls, that are due or that a webhook or a failure has triggered.
    pub async fn run_triggered_polls(&self) {
        // A trigger takes effect only a second after the last run.
        self.execute("UPDATE forges SET last_listing_at = last_listing_at - interval '1 minute'").await;
        self.run_due_listings(ALERT_AFTER).await;
        self.execute("UPDATE remotes SET last_poll_at = last_poll_at - interval '1 minute'").await;
        self.poll_due_remotes(Pace::Unlimited, ALERT_AFTER).await;
    }

    /// Runs the listings, and then the polls, that a server would start now.
    pub async fn run_due_polls(&self) {
        self.run_due_listings(ALERT_AFTER).await;
        self.poll_due_remotes(Pace::Budgeted, ALERT_AFTER).await;
    }

    /// Like [`Self::run_due_polls`], with the default threshold for alerts.
    pub async fn run_default_polls(&self) {
        let alert_after = Duration::from_secs(FollowConfig::default().alert_after_s);
        self.run_due_listings(alert_after).await;
        self.poll_due_remotes(Pace::Budgeted, alert_after).await;
    }

    /// Runs the listings, and then the polls, as if their intervals and then any wait for a webhook had passed.
    pub async fn run_scheduled_polls(&self) {
        self.execute("UPDATE forges SET next_listing_at = now(); UPDATE remotes SET next_poll_at = now()").await;
        self.run_triggered_polls().await;
        self.end_report_waits().await;
    }

    /// Polls the repositories that wait for a webhook of their forge, as if that wait had passed.
    pub async fn end_report_waits(&self) {
        if self.sql.execute(END_REPORT_WAITS, &[]).await.expect("the statement succeeds") > 0 {
            self.poll_due_remotes(Pace::Unlimited, ALERT_AFTER).await;
        }
    }

    /// Compares the pull requests of each connection, as if its interval, every backoff and the wait for the webhook of
    /// each new head had passed.
    pub async fn compare_pull_requests(&self) {
        self.execute("UPDATE forge_pull_reads SET due_at = now() WHERE due_at > now()").await;
        self.run_next_comparisons().await;
        let end_waits = "UPDATE forge_pull_reads SET due_at = now() WHERE seen_head IS NOT NULL AND failures = 0";
        if self.sql.execute(end_waits, &[]).await.expect("the update succeeds") > 0 {
            self.run_next_comparisons().await;
        }
    }

    /// Compares the pull requests of each connection now, and leaves out the reads that are not due.
    pub async fn run_next_comparisons(&self) {
        self.execute("UPDATE forge_comparisons SET next_run_at = now()").await;
        for run in comparison::claim_due(&self.app, &[]).await.expect("the claim succeeds") {
            Box::pin(comparison::run(&self.app, run)).await.expect("the comparison is recorded");
        }
    }

    async fn run_due_listings(&self, alert_after: Duration) {
        while let Some(claim) = listing::claim_due(&self.app).await.expect("the claim succeeds") {
            // A failure is recorded in the connection.
            let _ = Box::pin(listing::run(&self.app, &claim, false, alert_after)).await;
        }
    }

    async fn poll_due_remotes(&self, pace: Pace, alert_after: Duration) {
        let poller = Poller {
            storage: self.storage.clone(),
            capturer: Arc::new(Capturer::of_command(&self.database, &self.storage.root)),
            preemption: Preemption::default(),
            alert_after,
        };
        let storage_id = self.storage.storage_id;
        let session = self.database.session().await.expect("a connection");
        for due in polls::list_due(&session, storage_id).await.expect("the due remotes are listed") {
            let remote = polls::find_due(&session, storage_id, due.repository_id).await.expect("the remote is read");
            let Some(remote) = remote else { continue };
            let mode = if remote.signals > 0 { PollMode::Fetch } else { PollMode::Check };
            let mut reservation = None;
            if let Some(id) = due.connection_id {
                if pace == Pace::Unlimited {
                    self.execute(REFILL_BUDGETS).await;
                }
                reservation = budgets::reserve(&self.database, id, due.priority).await.expect("the budget is read");
                if reservation.is_none() {
                    continue;
                }
            }
            // A failure is recorded in the remote.
            let _ = Box::pin(poller.poll(&remote, mode, reservation)).await.expect("the poll is recorded");
        }
    }

    async fn finish_first_fetches(&self, mut forge: ForgeView) -> ForgeView {
        while forge.pending > 0 {
            self.execute(REFILL_BUDGETS).await;
            forge = Box::pin(forges::advance(&self.app, &forge.name)).await.expect("the fetches are recorded");
        }
        forge
    }
}
