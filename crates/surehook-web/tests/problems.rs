//! Observes a kind of problem in the alerts, or everywhere that it is shown.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde_json::{Value, json};
use surehook_app::alerts;
use surehook_app::alerts::loops::LoopHealth;
use surehook_core::config::file::Config;
use surehook_core::model::alerts::problem::LocalProblems;
use surehook_core::telemetry::metrics::Metrics;
use surehook_runtime::supervision::liveness::Liveness;
use surehook_runtime::supervision::loops::Loops;
use surehook_test_app::{TestApp, view};
use surehook_web::WebState;
use surehook_web::health::{Health, Series, metrics_router};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::browser::Browser;

/// An empty installation that also serves `/metrics`, which [`assert_shown_everywhere`] needs.
pub(crate) async fn observed_app() -> TestApp {
    let mut test = TestApp::new().await;
    let problems = LocalProblems::default();
    test.app = test.app.with_problems(problems.clone());
    let health = Health {
        database: test.database.clone(),
        metrics: Metrics::new(Liveness::default()).unwrap(),
        loops: LoopHealth::new(Loops::default(), Liveness::default(), &Config::default()),
        storage: None,
        lease: None,
        problems,
        endpoints_max: 0,
        ready: Arc::new(AtomicBool::new(true)),
    };
    test.with_router(|app| {
        let state = WebState::new(app, String::new(), TaskTracker::new(), CancellationToken::new());
        surehook_web::router(state).merge(metrics_router(health, Series::All))
    })
}

/// Runs the health checks, asserts that this kind has an open alert, and returns it.
pub(crate) async fn assert_reported(test: &TestApp, kind: &str) -> Value {
    assert_alert(test, kind, true).await;
    view(alerts::show(&test.app, kind).await.unwrap())
}

/// Runs the health checks, and asserts that this kind has no open alert.
pub(crate) async fn assert_cleared(test: &TestApp, kind: &str) {
    assert_alert(test, kind, false).await;
}

async fn assert_alert(test: &TestApp, kind: &str, is_present: bool) {
    test.check_health().await;
    let open = test.open_alerts().await;
    assert_eq!(open.iter().any(|alert| alert["kind"] == kind), is_present, "{kind} in the alerts: {open:#?}");
}

/// Runs the health checks, and asserts that the alerts, the metric, the dashboard and `doctor` all show this kind, or
/// that none does. One test of each kind is enough.
pub(crate) async fn assert_shown_everywhere(test: &TestApp, kind: &str, is_present: bool) {
    assert_alert(test, kind, is_present).await;
    let admin = test.token(json!({ "is_admin": true })).await;
    assert_eq!(gauge(test, &admin, kind).await > 0, is_present, "{kind} in the metric");
    let overview = Browser::sign_in(test).await.page("/-/").await;
    assert_eq!(overview.contains(&format!("data-problem=\"{kind}\"")), is_present, "{kind} in the dashboard");

    let report = test.call(&admin, "GET", "/api/v1/doctor", None).await.json();
    let is_found = report["findings"].as_array().unwrap().iter().any(|finding| finding["kind"] == kind);
    assert_eq!(is_found, is_present, "{kind} in the doctor's report: {report:#}");
}

async fn gauge(test: &TestApp, token: &str, kind: &str) -> u32 {
    let series = format!("surehook_problems{{kind=\"{kind}\",");
    let response = test.call(token, "GET", "/metrics", None).await;
    let page = String::from_utf8(response.body.to_vec()).unwrap();
    assert_eq!(response.status, 200, "{page}");
    let line = page.lines().find(|line| line.starts_with(&series)).unwrap_or_else(|| panic!("no {series}"));
    line.rsplit(' ').next().unwrap().parse().unwrap()
}
