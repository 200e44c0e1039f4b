//! The path of a push, to a hosted repository and on a forge: reports, capture, delivery and the expected build.

use serde_json::json;
use surehook_app::builds::{Checker, read_forges};
use surehook_test_app::{CONNECTIONS_MAX, ForgeSite, TestApp, TestListener};
use surehook_testkit::forge::Dialect;

use super::events::EventPath;
use super::reads::{Meter, Step, run_on_all};
use crate::support::with_routes;

const MIRROR: &str = "acme/app";
const HOSTED: &str = "acme/hosted";

/// Only what happens from now on is new to the deadline check. No scheduled work falls due, however slow the test is.
const START_ROUND: &str = "
    SELECT set_config('test.round_started_at', now()::text, false);
    UPDATE build_checks SET feed_cursor = json_build_array(now(), 0, 0, 0);
    UPDATE forges SET next_listing_at = now() + interval '1 hour'";
/// A check looks 15 seconds behind the last one. It would take a pause of the test for an outage.
const BEFORE_CHECK: &str = "
    UPDATE build_checks SET alive_at = now() + interval '1 hour',
           checked_at = current_setting('test.round_started_at')::timestamptz + interval '15 seconds'";
/// The first read of a build's statuses is due a minute after its delivery.
const MAKE_READ_DUE: &str = "
    UPDATE expected_builds SET delivered_at = delivered_at - interval '1 minute'
     WHERE state = 'expected' AND repository_id = (SELECT repository_id FROM remotes)";

pub(super) struct PushPath {
    site: ForgeSite,
    checker: Checker,
    token: String,
    _listener: TestListener,
}

impl PushPath {
    pub(super) async fn new() -> Self {
        let site = ForgeSite::new(with_routes(TestApp::isolated().await), Dialect::Gitea).await;
        let test = &site.test;
        test.create_repository(HOSTED).await;
        site.create(MIRROR, &[]);
        let listener = test.listen().await;
        site.set_hook(&listener, &site.connect(json!({})).await);
        let options = json!({
            "repository": "acme/*", "format": "gitea", "event_types": ["push", "release"],
            "expect_status": "ci", "expect_within_s": 86_400,
        });
        test.add_endpoint("ci", "http://127.0.0.1:9/ci", options).await;
        let token = test.token(json!({ "status": ["*"] })).await;
        let mut checker = Checker::new(test.database.clone(), test.storage.storage_id, 30);
        Box::pin(checker.run_once()).await.unwrap();
        Self { site, checker, token, _listener: listener }
    }

    pub(super) fn test(&self) -> &TestApp {
        &self.site.test
    }

    pub(super) async fn discard_plans(&self) {
        run_on_all(&self.test().database, CONNECTIONS_MAX, "DISCARD PLANS").await;
    }

    /// Takes one push to each repository to the result of its build.
    pub(super) async fn run(&mut self, worker: &EventPath) -> Vec<Step> {
        let test = &self.site.test;
        let read_statuses = || Box::pin(read_forges(&test.database, test.storage.storage_id));
        test.execute(START_ROUND).await;
        let mut meter = Meter::start(test, &test.database, CONNECTIONS_MAX).await;
        check(&mut self.checker, &mut meter).await;
        let idle_check = meter.end_idle_pass("an idle deadline check").await;
        read_statuses().await.unwrap();
        let idle_read = meter.end_idle_pass("an idle search for due reads").await;

        let commit = Box::pin(push(&self.site, &mut meter)).await;
        assert_eq!(worker.deliver("ci").await, 3, "two pushes and a release");
        meter.end_step("the delivery of pushes").await;
        check(&mut self.checker, &mut meter).await;
        meter.end_pass("expecting builds", &idle_check).await;

        let path = format!("/api/v3/repos/{HOSTED}/statuses/{commit}");
        let status = json!({ "context": "ci", "state": "failure" });
        assert_eq!(test.call(&self.token, "POST", &path, Some(&status)).await.status, 201);
        meter.end_step("a posted status").await;
        self.site.mock.add_status(MIRROR, &commit, "ci", "success");
        meter.arrange(MAKE_READ_DUE).await;
        read_statuses().await.unwrap();
        meter.end_pass("a status on the forge", &idle_read).await;
        let request = format!(
            "INSERT INTO status_reads (repository_id, sha, requested_at)
             SELECT repository_id, '{commit}', now() FROM remotes"
        );
        meter.arrange(&request).await;
        read_statuses().await.unwrap();
        meter.end_pass("a requested read of statuses", &idle_read).await;
        check(&mut self.checker, &mut meter).await;
        meter.end_pass("finishing builds", &idle_check).await;

        let built =
            format!("SELECT count(*) FROM expected_builds WHERE state = 'finished' AND commit_sha = '{commit}'");
        assert_eq!(test.count(&built).await, 2);
        meter.steps
    }
}

/// Pushes a new commit to both repositories, and returns it. On the forge, a release waits behind the push.
async fn push(site: &ForgeSite, meter: &mut Meter<'_>) -> String {
    let ForgeSite { test, mock, .. } = site;
    let before = mock.git(MIRROR, ["rev-parse", "main"]);
    let commit = mock.commit(MIRROR, "main");
    let mut hooks = mock.push_hooks(MIRROR, "refs/heads/main", &before, &commit);
    hooks.push(("release", json!({ "repository": mock.repository_json(MIRROR), "release": { "name": commit } })));
    for (event, body) in hooks {
        assert_eq!(mock.send_hook(event, body.to_string()).await.status, 202);
    }
    meter.end_step("a forge's webhooks").await;
    test.run_triggered_polls().await;
    meter.end_step("the capture of a reported push").await;

    mock.git(MIRROR, ["push", "--quiet", test.repository_path(HOSTED).to_str().unwrap(), "main"]);
    test.capture().await;
    meter.end_step("the capture of a hosted push").await;
    commit
}

async fn check(checker: &mut Checker, meter: &mut Meter<'_>) {
    meter.arrange(BEFORE_CHECK).await;
    Box::pin(checker.run_once()).await.unwrap();
}
