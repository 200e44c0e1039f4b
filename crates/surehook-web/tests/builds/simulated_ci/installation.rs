//! Sets surehook up as an operator would, and runs its loops once each on a simulated clock.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde_json::{Value, json};
use surehook_app::builds::{Checker, dismiss, read_forges};
use surehook_app::endpoints;
use surehook_app::pushes::progress;
use surehook_test_app::{ForgeSite, TestListener, request, view};
use surehook_testkit::forge::Dialect;
use surehook_testkit::receiver::Receiver;

use super::record::Setup;
use crate::support::test_app;

/// Longer than any scene.
pub(super) const DEADLINE_S: u64 = 600;
const RETENTION_DAYS: u16 = 7;
const CLOCK: &str = include_str!("clock.sql");
const BUSY_LANES: &str = "outbox_lanes WHERE ready_at <= now() OR owner IS NOT NULL";

pub(super) struct Installation {
    pub(super) site: ForgeSite,
    started_at: Timestamp,
    checker: Checker,
    listener: TestListener,
    pager: Receiver,
    /// Receives the webhooks of the twins.
    sink: Receiver,
    endpoints: Vec<&'static str>,
    has_twins: bool,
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
            sink: Receiver::accepting().await,
            endpoints: Vec::new(),
            has_twins: false,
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
            _ if setup.has_wrong_glob => vec![("ci", all, "build,deploy")],
            (true, true) => vec![("ci", pushes, "ci/{push,tag}/*"), ("pulls", json!(["pull_request"]), "ci/pr/*")],
            (true, false) => vec![("ci", all, "ci/{build,deploy}")],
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
            test.add_endpoint(name, ci_url, options.clone()).await;
            self.endpoints.push(name);
            if setup.has_twins {
                options["expect_builds"] = "all".into();
                options["send"] = if setup.send == "always" { "always" } else { "never" }.into();
                test.add_endpoint(&format!("{name}-all"), &self.sink.url("/"), options).await;
            }
        }
        self.has_twins = setup.has_twins;
        test.run_next_comparisons().await;
        self.check_builds().await;
    }

    /// A time of the story, in whole seconds like Gitea's.
    pub(super) fn timestamp(&self, time_s: u64) -> Timestamp {
        Timestamp::from_second(self.started_at.as_second() + i64::try_from(time_s).unwrap()).unwrap()
    }

    /// Advances the clocks of the database and the forge.
    pub(super) async fn advance_to(&self, time_s: u64) {
        self.site.test.execute(&format!("CALL test_clock.advance_to({time_s})")).await;
        self.site.mock.stop_clock(self.timestamp(time_s));
    }

    /// Only decides which loops need to run. The twins' missing builds are left out.
    pub(super) async fn count_builds(&self, state: &str) -> i64 {
        let sql = format!(
            "SELECT count(*) FROM expected_builds AS b JOIN endpoints AS e USING (endpoint_id)
              WHERE b.state = '{state}' AND (e.expect_builds = 'usual' OR b.state <> 'missing')"
        );
        self.site.test.count(&sql).await
    }

    /// Replaces the random delay of each retry. Returns whether there is one.
    pub(super) async fn schedule_retries(&self, delay_s: u64) -> bool {
        let sql = format!(
            "UPDATE outbox_lanes SET ready_at = now() + interval '{delay_s} seconds' WHERE ready_at IS NOT NULL"
        );
        self.site.test.sql.execute(&sql, &[]).await.unwrap() > 0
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

    /// Dismisses the missing builds of the endpoints whose names have this suffix.
    pub(super) async fn dismiss(&self, suffix: &str) {
        for name in &self.endpoints {
            dismiss(&self.site.test.app, request(json!({ "endpoint": format!("{name}{suffix}") }))).await.unwrap();
        }
    }

    /// Returns the text of each new page about missing builds.
    pub(super) async fn send_pages(&self) -> Vec<String> {
        if self.has_twins {
            self.dismiss("-all").await;
        }
        let known = self.pager.requests().len();
        self.site.test.check_health().await;
        Box::pin(self.site.test.send_alerts()).await;
        self.deliver().await;
        let requests = self.pager.requests();
        let messages = requests[known..].iter().map(|request| serde_json::from_slice::<Value>(&request.body).unwrap());
        let pages = messages.filter(|message| message["kind"] == "build_missing" && message["state"] == "open");
        pages.map(|page| page["details"].as_str().unwrap().to_owned()).collect()
    }

    /// Whether `surehook status` shows the last push of the commit to this ref as passed at the endpoint `ci`.
    pub(super) async fn shows_as_passed(&self, ref_name: &str, commit: &str) -> bool {
        let query = request(json!({ "ref": ref_name }));
        let Ok(shown) = Box::pin(progress::of_commit(&self.site.test.app, commit, query)).await else { return false };
        let last = shown.pushes.into_iter().max_by_key(|push| push.pushed_at);
        last.into_iter()
            .flat_map(|push| push.endpoints)
            .map(view)
            .any(|line| line["endpoint"] == "ci" && line["state"] == "passed")
    }

    pub(super) async fn has_glob_notice(&self) -> bool {
        let shown = Box::pin(endpoints::show(&self.site.test.app, "ci")).await.unwrap();
        let kinds = ["statuses_unmatched", "repositories_unwatched"];
        shown.endpoint.problems.iter().any(|problem| kinds.contains(&problem.kind.as_str()))
    }

    /// Compares each build with its twin, because a page names only one build.
    pub(super) async fn missed_only_as_usual(&self) -> Vec<String> {
        let sql = "
            SELECT convert_from(b.ref, 'UTF8') || ' ' || b.commit_sha
              FROM expected_builds AS b JOIN endpoints AS e USING (endpoint_id)
              JOIN endpoints AS twin ON twin.name = e.name || '-all'
              JOIN expected_builds AS t ON t.endpoint_id = twin.endpoint_id AND t.event_id = b.event_id
             WHERE b.was_missed AND NOT t.was_missed";
        self.site.test.sql.query(sql, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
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
