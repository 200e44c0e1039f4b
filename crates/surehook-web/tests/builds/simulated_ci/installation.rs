//! Sets surehook up as an operator would, and runs its loops once each on a simulated clock.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use surehook_app::builds::{Checker, read_forges};
use surehook_test_app::{ForgeSite, TestListener};
use surehook_testkit::forge::Dialect;
use surehook_testkit::receiver::Receiver;

use super::ci::SINGLE_CONTEXT;
use super::record::Setup;
use crate::support::test_app;

/// Longer than any scene.
pub(super) const DEADLINE_S: u64 = 600;
const RETENTION_DAYS: u16 = 7;
const CLOCK: &str = include_str!("../../../../surehook-app/tests/alerts/pager/clock.sql");
const BUSY_LANES: &str = "outbox_lanes WHERE ready_at <= now() OR owner IS NOT NULL";

pub(super) struct Installation {
    pub(super) site: ForgeSite,
    started_at: Timestamp,
    checker: Checker,
    listener: TestListener,
    pager: Receiver,
}

impl Installation {
    pub(super) async fn start() -> Self {
        let test = test_app().await;
        test.execute(CLOCK).await;
        let storage = &test.storage;
        Self {
            started_at: test.sql.query_one("SELECT started_at FROM test_clock.state", &[]).await.unwrap().get(0),
            checker: Checker::new(test.database.clone(), storage.storage_id, RETENTION_DAYS),
            listener: test.listen().await,
            pager: Receiver::accepting().await,
            site: ForgeSite::new(test, Dialect::Gitea).await,
        }
    }

    /// The operator knows the CI server's address and product, but none of its rules.
    pub(super) async fn connect(&mut self, setup: Setup, ci_url: &str, is_woodpecker: bool) {
        let test = &self.site.test;
        self.site.set_hook(&self.listener, &self.site.connect(json!({})).await);
        test.add_endpoint("pager", &self.pager.url("/"), json!({ "alerts": true })).await;
        let pushes = json!(["push", "create"]);
        let all = json!(["push", "create", "pull_request"]);
        let endpoints = match (setup.has_narrow_globs, is_woodpecker) {
            (true, true) => vec![("ci", pushes, "ci/{push,tag}/*"), ("pulls", json!(["pull_request"]), "ci/pr/*")],
            (true, false) => vec![("ci", all, SINGLE_CONTEXT)],
            (false, _) if setup.has_unrelated_service => vec![("ci", all, "ci/*")],
            (false, _) => vec![("ci", all, "*")],
        };
        for (name, event_types, glob) in endpoints {
            let mut options = json!({
                "repository": "*", "format": "gitea", "event_types": event_types, "send": setup.send,
                "expect_status": glob, "expect_within_s": DEADLINE_S,
                "expect_builds": "usual",
            });
            if setup.has_result_deadline {
                options["expect_result_within_s"] = (2 * DEADLINE_S).into();
            }
            test.add_endpoint(name, ci_url, options).await;
        }
        test.run_next_comparisons().await;
        self.check_builds().await;
    }

    /// A time of the story, in whole seconds like Gitea's.
    pub(super) fn timestamp(&self, time_s: u64) -> Timestamp {
        Timestamp::from_second(self.started_at.as_second() + i64::try_from(time_s).unwrap()).unwrap()
    }

    /// Advances the clocks of the database and the forge, and returns the time of the story. Both clocks also run by
    /// themselves, so on a slow machine that can be later than `time_s`.
    pub(super) async fn advance_to(&self, time_s: u64) -> u64 {
        let test = &self.site.test;
        test.execute(&format!("CALL test_clock.advance_to({time_s})")).await;
        let row = test.sql.query_one("SELECT now(), transaction_timestamp()", &[]).await.unwrap();
        let now: Timestamp = row.get(0);
        let ahead: SignedDuration = now.duration_since(row.get(1));
        self.site.mock.set_clock_offset(ahead);
        now.duration_since(self.started_at).as_secs().unsigned_abs()
    }

    pub(super) async fn poll_now(&self) {
        self.site.test.execute("UPDATE remotes SET next_poll_at = now()").await;
        self.poll_if_due().await;
    }

    pub(super) async fn poll_if_due(&self) {
        Box::pin(self.site.test.run_due_polls()).await;
    }

    pub(super) async fn read_statuses(&self) {
        Box::pin(read_forges(&self.site.test.database, self.site.test.storage.storage_id)).await.unwrap();
    }

    pub(super) async fn check_builds(&mut self) {
        Box::pin(self.checker.run_once()).await.unwrap();
    }

    /// Returns whether anything was due. Each call has its own worker, because a worker measures real time.
    pub(super) async fn deliver(&self) -> bool {
        let test = &self.site.test;
        if test.count(&format!("SELECT count(*) FROM {BUSY_LANES}")).await == 0 {
            return false;
        }
        let worker = test.start_worker();
        test.until(&format!("NOT EXISTS (SELECT FROM {BUSY_LANES})")).await;
        worker.stop().await;
        true
    }

    pub(super) async fn send_pages(&self) {
        self.site.test.check_health().await;
        Box::pin(self.site.test.send_alerts()).await;
        self.deliver().await;
    }

    /// Whether the pager has accepted a page about missing builds, and no message that resolves it.
    pub(super) fn has_open_page(&self) -> bool {
        let mut open = BTreeSet::new();
        for request in self.pager.requests() {
            let message: Value = serde_json::from_slice(&request.body).unwrap();
            let key = message["dedup_key"].to_string();
            if message["kind"] == "build_missing" && message["state"] == "open" {
                open.insert(key);
            } else {
                open.remove(&key);
            }
        }
        !open.is_empty()
    }
}
