//! The causes and members of problems, and the dead letters that are none.

use serde_json::json;
use surehook_app::alerts::doctor::monitor::Monitor;
use surehook_core::model::alerts::problem::{Cause, Kind, LocalProblems, Problem};
use surehook_runtime::{Database, DatabaseError};
use surehook_test_app::{ForgeSite, TestApp};
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio::net::TcpSocket;

/// A loopback port that refuses connections while the socket is kept.
fn refusing_port() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    (socket, port)
}

async fn push(site: &TestApp, work: &surehook_testkit::git::Checkout<'_>, text: &str, branch: &str) {
    work.commit("file", text).await;
    site.push(work, &format!("HEAD:refs/heads/{branch}")).await;
    site.drained().await;
}

async fn problem(site: &TestApp, kind: Kind) -> Problem {
    let problems = LocalProblems::default();
    Box::pin(Monitor::new(site.app.clone().with_problems(problems.clone())).run_once()).await.unwrap();
    problems.all().into_iter().find(|problem| problem.kind == kind).expect("a problem of this kind")
}

#[tokio::test]
async fn an_attempt_keeps_its_released_cause_beside_the_precise_one() {
    let site = TestApp::new().await;
    let (_socket, port) = refusing_port();
    site.create_repository("app").await;
    site.add_endpoint("ci", &format!("http://127.0.0.1:{port}/"), json!({ "repository": "app" })).await;
    let work = site.checkout("app").await;
    work.commit("file", "text").await;
    site.push(&work, "HEAD:refs/heads/main").await;
    let _worker = site.start_worker();
    site.until("EXISTS (SELECT FROM outbox_attempts)").await;
    let others = "SELECT count(*) FROM outbox_attempts
                   WHERE (cause, cause_code) IS DISTINCT FROM ('unreachable', 'connection_refused')";
    assert_eq!(site.count(others).await, 0);
}

#[tokio::test]
async fn database_errors_have_a_cause() {
    let (_socket, port) = refusing_port();
    let database = Database::connect(&format!("postgres://user@127.0.0.1:{port}/name"), "test", 1).unwrap();
    assert_eq!(Cause::of_error(&database.session().await.map(drop).unwrap_err()), Cause::ConnectionRefused);
    let site = TestApp::new().await;
    for (state, expected) in [
        ("28P01", Cause::DatabasePassword),
        ("53300", Cause::TooManyConnections),
        ("53100", Cause::NoSpace),
        ("25006", Cause::ReadOnly),
        ("42501", Cause::PermissionDenied),
    ] {
        let error = site.sql.execute(&format!("DO $$ BEGIN RAISE SQLSTATE '{state}'; END $$"), &[]).await.unwrap_err();
        assert_eq!(Cause::of_error(&DatabaseError::from(error)), expected);
    }
}

#[tokio::test]
async fn a_forge_problem_has_the_current_cause_and_each_repository() {
    let site = ForgeSite::new(TestApp::new().await, Dialect::Gitea).await;
    for name in ["acme/a", "acme/b", "acme/c"] {
        site.create(name, &[]);
    }
    site.connect(json!({})).await;
    for (name, expected) in [("acme/a", &["acme/a"][..]), ("acme/b", &["acme/a", "acme/b"])] {
        site.mock.update(name, |repository| repository.is_hidden = true);
        site.sync().await;
        let members = problem(&site.test, Kind::ForgeIncomplete).await.members;
        assert_eq!(Vec::from_iter(members.iter().map(|member| member.name.as_str())), expected);
        assert!(members.iter().all(|member| member.cause == Cause::NotVisible));
    }
    site.test.execute("UPDATE forges SET failure_persists = true").await;
    for (status, expected) in [(401, Cause::CredentialsRejected), (403, Cause::Http(403))] {
        site.mock.fail(Fault::Route("/repos", MockResponse::status(status)));
        site.test.sync_forge("acme", json!({})).await.unwrap_err();
        assert_eq!(problem(&site.test, Kind::ForgeRejected).await.cause, expected);
    }
}

#[tokio::test]
async fn a_dead_letter_has_no_alert_once_a_later_push_to_its_ref_is_delivered() {
    for ordered in [true, false] {
        let site = TestApp::new().await;
        let receiver = Receiver::with_responses([400, 400].map(MockResponse::status), MockResponse::status(200)).await;
        site.create_repository("app").await;
        let settings = json!({ "repository": "app", "max_attempts": 1, "ordered": ordered });
        site.add_endpoint("ci", &receiver.url("/"), settings).await;
        let _worker = site.start_worker();
        let work = site.checkout("app").await;
        for (text, branch, outdated, alerts) in
            [("1", "main", 0, 1), ("2", "main", 0, 1), ("3", "other", 0, 1), ("4", "main", 2, 0)]
        {
            push(&site, &work, text, branch).await;
            site.send_alerts().await;
            assert_eq!(site.count("SELECT count(*) FROM outbox_dlq WHERE is_outdated").await, outdated, "push {text}");
            let open = "SELECT count(*) FROM alerts WHERE kind = 'dead_letters' AND resolved_at IS NULL";
            assert_eq!(site.count(open).await, alerts, "push {text}");
        }
    }
}
