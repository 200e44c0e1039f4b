//! Plays a story with real pushes, and records what the CI server and the pager receive.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::{Value, json};
use surehook_app::alerts::sql::pages;
use surehook_app::builds::Checker;
use surehook_app::builds::sql::deadline_checks;
use surehook_app::deliveries::{dead_letters, replay};
use surehook_app::endpoints;
use surehook_outbox::maintenance::retention::{self, RetentionSettings};
use surehook_test_app::{TestApp, request};
use surehook_testkit::git::Checkout;
use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::super::Seconds;
use super::super::simulation::deliver;
use super::super::story::REPOSITORY;
use super::story::{Action, AgingStory, CiBehavior, TAG};

const WEEK_S: Seconds = 7 * 24 * 3_600;
/// Longer than a build's deadline, and than any wait between two pages.
const ROUND_S: Seconds = 2 * 3_600;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    WithinOneWeek,
    WithRetention,
}

/// Each list is sorted, because lanes are concurrent.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct StepOutcome {
    pub(super) requests: Vec<String>,
    /// The kind, number and state of each message about dead letters or missing builds.
    pub(super) pages: Vec<String>,
    missing_builds: Vec<String>,
}

struct Installation<'a> {
    test: &'a TestApp,
    checkout: Checkout<'a>,
    checker: Checker,
    ci: Receiver,
    ci_status: Arc<AtomicU16>,
    pager: Receiver,
    now: Seconds,
    steps_by_commit: HashMap<String, usize>,
    /// The ids of the pages of each kind, in the order of their arrival.
    page_ids: HashMap<String, Vec<Value>>,
}

pub(super) async fn play(story: &AgingStory, pace: Pace) -> Vec<StepOutcome> {
    let test = TestApp::new().await;
    let mut installation = Box::pin(Installation::start(&test, story)).await;

    let mut outcomes = Vec::new();
    for (number, &(weeks, action, behavior)) in story.steps.iter().enumerate() {
        if pace == Pace::WithRetention && weeks > 0 {
            installation.wait(weeks * WEEK_S).await;
            installation.run_retention().await;
        }

        Box::pin(installation.act(number, action)).await;
        outcomes.push(Box::pin(installation.settle(behavior)).await);
    }
    outcomes
}

impl<'a> Installation<'a> {
    async fn start(test: &'a TestApp, story: &AgingStory) -> Self {
        let ci_status = Arc::new(AtomicU16::new(200));
        let status = Arc::clone(&ci_status);
        let ci = Receiver::start(move |_| MockResponse::status(status.load(Ordering::SeqCst))).await;
        let pager = Receiver::accepting().await;

        test.create_repository(REPOSITORY).await;
        let mut settings = story.settings.clone();
        if settings["format"] != "github" {
            settings["event_types"] = json!(["*"]);
        }
        test.add_endpoint("ci", &ci.url("/"), settings).await;
        test.add_endpoint("pager", &pager.url("/"), json!({ "alerts": true })).await;
        test.execute(include_str!("../../../alerts/pager/clock.sql")).await;
        // Every story starts on a Monday, so that a seed always puts the same steps into one partition.
        test.execute("UPDATE test_clock.state SET started_at = date_trunc('week', started_at, 'UTC')").await;

        let retention_days = RetentionSettings::default().published_days;
        let mut installation = Self {
            test,
            checkout: test.checkout(REPOSITORY).await,
            checker: Checker::new(test.database.clone(), test.storage.storage_id, retention_days),
            ci,
            ci_status,
            pager,
            now: 0,
            steps_by_commit: HashMap::new(),
            page_ids: HashMap::new(),
        };
        installation.wait(WEEK_S).await;
        installation.check_builds().await;
        installation
    }

    async fn wait(&mut self, seconds: Seconds) {
        self.now += seconds;
        self.test.execute(&format!("CALL test_clock.advance_to({})", self.now)).await;
        self.test.execute("SELECT outbox_ensure_partitions(0)").await;
    }

    async fn run_retention(&self) {
        let database = &self.test.database;
        let settings = RetentionSettings::default();
        let days = settings.published_days.into();

        deadline_checks::prune(database, days).await.unwrap();
        pages::prune(&database.session().await.unwrap(), days).await.unwrap();
        retention::run_once(database, settings, &CancellationToken::new(), &|| {}).await.unwrap();
    }

    /// A refusal is an outcome like any other, and shows in the requests.
    async fn act(&mut self, step: usize, action: Action) {
        let test = self.test;
        match action {
            Action::Push(name) => {
                self.push(step, name).await;
            }
            Action::PushAndBuild(name) => {
                let commit = self.push(step, name).await;
                self.report_build(&commit).await;
            }
            Action::Publish => {
                let body = json!({ "ref": "production", "step": step });
                test.execute(&format!("SELECT outbox_publish('deploy.requested', 'site', '{body}')")).await;
            }
            Action::ReplayAll => {
                test.replay_many(json!({ "filter": { "endpoint": "ci" } })).await;
            }
            Action::Redeliver => {
                let Some(id) = self.oldest_dead_letter().await else { return };
                replay::redeliver(&test.app, id, request(json!({ "new_id": true }))).await.ok();
            }
            Action::ReplayDismissed => {
                let Some(id) = self.oldest_dead_letter().await else { return };
                dead_letters::dismiss(&test.app, id).await.unwrap();
                self.run_retention().await;
                replay::one(&test.app, id, request(json!({}))).await.ok();
            }
            Action::Pause => {
                endpoints::pause(&test.app, "ci", "maintenance").await.unwrap();
            }
            Action::CatchUp => {
                endpoints::catch_up(&test.app, "ci").await.unwrap();
            }
            Action::ExcludeTopic => {
                let filter = json!({ "branches": ["!topic"], "tags": ["*"] });
                endpoints::update(&test.app, "ci", request(filter)).await.unwrap();
            }
        }
    }

    async fn push(&mut self, step: usize, name: &str) -> String {
        let commit = self.checkout.commit("file", &step.to_string()).await;
        self.steps_by_commit.insert(commit.clone(), step);

        let refspec = if name == TAG { format!("HEAD:{TAG}{step}") } else { format!("HEAD:{name}") };
        self.test.push(&self.checkout, &refspec).await;
        commit
    }

    async fn report_build(&self, commit: &str) {
        let sql = "INSERT INTO commit_statuses (repository_id, sha, state, context, creator)
                   SELECT repository_id, $1, 'success', 'ci', 'ci' FROM repositories";
        self.test.sql.execute(sql, &[&commit]).await.unwrap();
    }

    async fn oldest_dead_letter(&self) -> Option<Uuid> {
        let sql = "SELECT delivery_id FROM outbox_dlq WHERE state = 'dead' ORDER BY event_created_at, webhook_name";
        self.test.sql.query(sql, &[]).await.unwrap().first().map(|row| row.get(0))
    }

    /// Lets all deliveries, deadlines and pages of a step happen.
    async fn settle(&mut self, behavior: CiBehavior) -> StepOutcome {
        let mut outcome = StepOutcome::default();
        let earlier_pages = self.pager.requests().len();

        // The first deadline can cause a rescue, which has a deadline of its own.
        loop {
            outcome.requests.extend(self.serve_webhooks(behavior).await);
            self.check_builds().await;
            self.wait(ROUND_S).await;
            self.check_builds().await;
            if !self.has_due_deliveries().await {
                break;
            }
        }

        for _ in 0..2 {
            self.test.check_health().await;
            self.test.send_alerts().await;
            self.wait(ROUND_S).await;
        }
        deliver(self.test).await;

        outcome.pages = self.pages_after(earlier_pages);
        for build in self.test.builds(json!({ "state": "missing" })).await {
            outcome.missing_builds.push(self.describe(&build["ref"], build["commit"].as_str().unwrap()));
        }
        for list in [&mut outcome.requests, &mut outcome.pages, &mut outcome.missing_builds] {
            list.sort();
        }
        outcome
    }

    async fn has_due_deliveries(&self) -> bool {
        let sql = "SELECT count(*) FROM outbox_lanes JOIN endpoints USING (endpoint_id)
                    WHERE ready_at <= now() AND state = 'active'";
        self.test.count(sql).await > 0
    }

    async fn check_builds(&mut self) {
        // The time since the last check must not count as an outage.
        self.wait(0).await;
        Box::pin(self.checker.run_once()).await.unwrap();
    }

    /// Delivers what is due to the CI server, and describes each request.
    async fn serve_webhooks(&self, behavior: CiBehavior) -> Vec<String> {
        let earlier = self.ci.requests().len();
        self.ci_status.store(if behavior == CiBehavior::Rejects { 400 } else { 200 }, Ordering::SeqCst);
        deliver(self.test).await;

        let mut descriptions = Vec::new();
        for request in &self.ci.requests()[earlier..] {
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            // An application's event, or GitHub's `create`.
            let Some(commit) = body["after"].as_str() else {
                descriptions.push(format!("{} {}", body["ref"].as_str().unwrap(), body["step"]));
                continue;
            };
            descriptions.push(self.describe(&body["ref"], commit));
            if behavior == CiBehavior::Builds {
                self.report_build(commit).await;
            }
        }
        descriptions
    }

    fn describe(&self, ref_name: &Value, commit: &str) -> String {
        format!("{} of step {}", ref_name.as_str().unwrap(), self.steps_by_commit[commit])
    }

    fn pages_after(&mut self, earlier: usize) -> Vec<String> {
        let mut pages = Vec::new();
        for request in &self.pager.requests()[earlier..] {
            let page: Value = serde_json::from_slice(&request.body).unwrap();
            let Some(kind @ ("dead_letters" | "build_missing")) = page["kind"].as_str() else { continue };

            let ids = self.page_ids.entry(kind.to_owned()).or_default();
            if !ids.contains(&page["alert_id"]) {
                ids.push(page["alert_id"].clone());
            }
            let number = ids.iter().position(|id| *id == page["alert_id"]).unwrap();
            pages.push(format!("{kind} {number} {}", page["state"].as_str().unwrap()));
        }
        pages
    }
}
