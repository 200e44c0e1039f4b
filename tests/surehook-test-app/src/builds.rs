//! The check of build deadlines, with time that passes only on request.

use serde_json::{Value, json};
use surehook_app::PageRequest;
use surehook_app::builds::{Checker, read_forges};
use surehook_app::pushes::build_list;
use surehook_core::config::file::RetentionConfig;
use surehook_runtime::DatabaseError;

use crate::{TestApp, request, view};

/// A slow run leaves reads to the next, but makes at least one.
const FORGE_READS: usize = 3;

/// Runs the deadline check, and the reads of statuses from forges.
pub struct DeadlineCheck<'a> {
    test: &'a TestApp,
    checker: Checker,
}

impl TestApp {
    /// Runs the first check, as a server does when it starts.
    pub async fn start_deadline_check(&self) -> DeadlineCheck<'_> {
        let retention_days = RetentionConfig::default().published_days;
        let checker = Checker::new(self.database.clone(), self.storage.storage_id, retention_days);
        let mut check = DeadlineCheck { test: self, checker };
        check.run_once().await;
        check
    }

    /// The views of the expected builds that match the API's query, newest first.
    pub async fn builds(&self, query: Value) -> Vec<Value> {
        let page = build_list::list(&self.app, request(query), PageRequest::first(100)).await;
        page.expect("the builds are listed").items.into_iter().map(view).collect()
    }
}

impl DeadlineCheck<'_> {
    /// Waits for the deliveries, and checks as if this many hours had passed since. Returns the states, oldest first.
    pub async fn states_after(&mut self, hours: u32) -> String {
        self.test.drained().await;
        self.states_without_waiting(hours).await
    }

    /// Like [`Self::states_after`], while deliveries may be pending.
    pub async fn states_without_waiting(&mut self, hours: u32) -> String {
        self.run_once().await;
        let earlier = ["counted_from", "forge_read_at", "forge_tried_at"]
            .map(|time| format!("{time} = {time} - interval '{hours} hours'"));
        self.test.execute(&format!("UPDATE expected_builds SET {}", earlier.join(", "))).await;
        for _ in 0..FORGE_READS {
            read_forges(&self.test.database, self.test.storage.storage_id).await.expect("the reads are stored");
        }
        self.run_once().await;
        let builds = self.test.builds(json!({})).await;
        Vec::from_iter(builds.iter().rev().map(|build| build["state"].as_str().expect("a state"))).join(" ")
    }

    /// Runs one check, which may fail.
    pub async fn try_once(&mut self) -> Result<(), DatabaseError> {
        self.keep_alive().await;
        self.checker.run_once().await
    }

    async fn run_once(&mut self) {
        self.try_once().await.expect("the check succeeds");
        self.keep_alive().await;
    }

    /// The time between two runs must not count as an outage, for the next run or for the health checks.
    async fn keep_alive(&self) {
        self.test.execute("UPDATE build_checks SET alive_at = now() + interval '1 hour'").await;
    }
}
