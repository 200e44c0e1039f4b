//! Missing builds are gathered into pages, and each page is sent once.

use serde_json::{Value, json};
use surehook_app::alerts::doctor;
use surehook_app::{builds, endpoints};
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::pager::{ROUTING_KEY, violations};
use surehook_testkit::receiver::Receiver;

use crate::operations::{payloads, show_endpoint};

/// The alert that release 0.3.0 has stored and sent while a build is missing.
const RELEASED_ALERT: &str = "
    ALTER TABLE alerts ADD told text DEFAULT 'muted';
    INSERT INTO alerts (kind, subject, name, details, source, told)
    SELECT 'build_missing', endpoint_id::text, name, 'old text', 'builds', 'open' FROM endpoints WHERE name = 'ci'";

const CONVERT_ALERTS: &str = include_str!("../../../surehook-store/migrations/m0214_old_alerts.sql");

/// The endpoint `ci` for `acme/*`, and an alert endpoint.
struct Site {
    test: TestApp,
    chat: Receiver,
}

impl Site {
    async fn new(repositories: &[&str]) -> Self {
        let test = TestApp::new().await;
        let chat = Receiver::accepting().await;
        for name in repositories {
            test.create_repository(&format!("acme/{name}")).await;
        }
        test.add_endpoint("ci", &chat.url("/ci"), json!({ "repository": "acme/*", "expect_status": "ci" })).await;
        test.add_endpoint("chat", &chat.url("/"), json!({ "alerts": true })).await;
        Self { test, chat }
    }

    /// Adds a build in the state `missing` or `finished`, as the deadline check would.
    async fn add_build(&self, repository: &str, ref_name: &str, state: &str) {
        let sql = format!(
            "INSERT INTO expected_builds (endpoint_id, event_id, delivery_id, repository_id, ref, after_sha, commit_sha,
                                          sequence, pushed_at, delivered_at, state, started_at)
             SELECT endpoint_id, gen_random_uuid(), gen_random_uuid(), repository_id, '{ref_name}', repeat('a', 40),
                    repeat('a', 40), 1, now(), now(), '{state}', CASE '{state}' WHEN 'finished' THEN now() END
               FROM endpoints AS e, repositories AS r WHERE e.name = 'ci' AND r.name = 'acme/{repository}'"
        );
        self.test.execute(&sql).await;
    }

    async fn miss(&self, repository: &str) {
        self.add_build(repository, "refs/heads/main", "missing").await;
    }

    async fn finish(&self, repository: &str) {
        let sql = format!(
            "UPDATE expected_builds AS b SET state = 'finished' FROM repositories AS r
              WHERE r.repository_id = b.repository_id AND r.name = 'acme/{repository}'"
        );
        self.test.execute(&sql).await;
    }

    /// Lets the shortest wait pass, and runs the checks of two servers at once. Returns the new messages.
    async fn messages(&self) -> Vec<Value> {
        let before = self.chat.requests().len();
        self.test.execute("UPDATE alert_pages SET opened_at = opened_at - interval '15 seconds'").await;
        tokio::join!(self.test.check_health(), self.test.check_health());
        self.test.send_alerts().await;
        self.test.drained().await;
        payloads(&self.chat.requests()[before..])
    }

    /// Expects one new alert, which names these repositories.
    async fn opened(&self, repositories: &[&str]) -> Value {
        let [alert] = <[Value; 1]>::try_from(self.messages().await).unwrap();
        assert_eq!([&alert["state"], &alert["kind"], &alert["name"]], ["open", "build_missing", "ci"]);
        assert_eq!(alert["repositories"], json!(repositories));
        assert!(repositories.iter().all(|name| alert["details"].as_str().unwrap().contains(name)), "{alert}");
        let (_, delivery) = alert["what_to_do"][2].as_str().unwrap().split_once("build dismiss ").unwrap();
        assert!(alert["details"].as_str().unwrap().contains(delivery), "{alert}");
        alert
    }

    async fn assert_resolved(&self, opened: &Value) {
        let [alert] = <[Value; 1]>::try_from(self.messages().await).unwrap();
        assert_eq!(alert["state"], "resolved");
        assert_eq!(alert["dedup_key"], opened["dedup_key"]);
        if let Some(steps) = opened.get("what_to_do") {
            assert_eq!(alert["what_to_do"], *steps);
        }
    }

    async fn assert_silent(&self) {
        assert_eq!(self.messages().await, Vec::<Value>::new());
    }
}

#[tokio::test]
async fn each_new_fault_is_sent_once_while_earlier_ones_stay_open() {
    let site = Site::new(&["app", "billing", "docs"]).await;
    let _worker = site.test.start_worker();
    site.miss("app").await;
    let first = site.opened(&["acme/app"]).await;
    assert_eq!(first["subject"], show_endpoint(&site.test, "ci").await["endpoint_id"]);
    site.miss("app").await;
    site.assert_silent().await;

    site.miss("billing").await;
    site.miss("docs").await;
    let second = site.opened(&["acme/billing", "acme/docs"]).await;
    site.add_build("app", "refs/heads/topic", "finished").await;
    site.add_build("app", "refs/pull/7/head", "missing").await;
    let third = site.opened(&["acme/app"]).await;
    let details = third["details"].as_str().unwrap();
    assert!(details.contains("acme/app (pull request 7)") && details.contains("builds pull requests"), "{details}");
    assert!(first["dedup_key"] != second["dedup_key"] && second["dedup_key"] != third["dedup_key"]);
    assert_eq!(show_endpoint(&site.test, "ci").await["now"]["alerts"].as_array().unwrap().len(), 1);

    site.finish("billing").await;
    site.assert_silent().await;
    site.finish("docs").await;
    site.assert_resolved(&second).await;
    builds::dismiss(&site.test.app, request(json!({ "endpoint": "ci" }))).await.unwrap();
    assert_eq!(site.test.open_alerts().await, Vec::<Value>::new());
}

#[tokio::test]
async fn doctor_reports_a_miss_before_its_alert_and_changes_nothing() {
    let site = Site::new(&["app", "billing"]).await;
    let test = &site.test;
    site.miss("app").await;
    test.check_health().await;
    site.miss("billing").await;
    let report = view(Box::pin(doctor::check(&test.app)).await);
    let found = report["findings"].as_array().unwrap().iter().filter(|finding| finding["kind"] == "build_missing");
    let found = Vec::from_iter(found.map(|finding| finding["found"].as_str().unwrap()));
    assert!(matches!(found[..], [one] if one.contains("acme/app, acme/billing")), "{found:?}");
    assert_eq!(test.count("SELECT count(*) FROM alerts WHERE details NOT LIKE '%billing%'").await, 1);
    endpoints::update(&test.app, "ci", request(json!({ "expect_status": "" }))).await.unwrap();
    test.check_health().await;
    assert_eq!(test.open_alerts().await, Vec::<Value>::new());
}

#[tokio::test]
async fn pagerduty_gets_a_new_incident_with_all_repositories() {
    let site = Site::new(&["app", "billing", "docs"]).await;
    let _worker = site.test.start_worker();
    let pagerduty = Receiver::accepting().await;
    let options = json!({ "alerts": true, "format": "pagerduty", "secret": ROUTING_KEY });
    site.test.add_endpoint("pager", &pagerduty.url("/v2/enqueue"), options).await;
    site.miss("app").await;
    site.opened(&["acme/app"]).await;
    site.miss("billing").await;
    site.miss("docs").await;
    site.opened(&["acme/billing", "acme/docs"]).await;
    assert!(pagerduty.requests().iter().all(|request| violations(request).is_empty()));
    let [first, second] = <[Value; 2]>::try_from(payloads(&pagerduty.requests())).unwrap();
    assert_ne!(first["dedup_key"], second["dedup_key"]);
    assert_eq!(second["payload"]["custom_details"]["repositories"], json!(["acme/billing", "acme/docs"]));
}

#[tokio::test]
async fn an_alert_of_release_0_3_0_is_kept_until_its_own_builds_finish() {
    let site = Site::new(&["app", "billing"]).await;
    let test = &site.test;
    let _worker = test.start_worker();
    site.miss("app").await;
    test.execute(RELEASED_ALERT).await;
    test.execute(CONVERT_ALERTS).await;
    test.send_alerts().await;
    let endpoint_id = show_endpoint(test, "ci").await["endpoint_id"].take();
    let inherited = json!({ "dedup_key": format!("surehook:build_missing:{}", endpoint_id.as_str().unwrap()) });
    site.assert_silent().await;

    site.miss("billing").await;
    site.opened(&["acme/billing"]).await;
    site.finish("app").await;
    site.assert_resolved(&inherited).await;
}

#[tokio::test]
async fn a_commit_that_two_endpoints_of_one_host_miss_as_a_branch_and_a_pull_request_is_one_page() {
    let site = Site::new(&["app"]).await;
    let test = &site.test;
    let _worker = test.start_worker();
    let options = json!({ "repository": "acme/*", "expect_status": "ci" });
    test.add_endpoint("reviews", &site.chat.url("/reviews"), options).await;
    site.miss("app").await;
    let page = site.opened(&["acme/app"]).await;
    for _ in 0..2 {
        site.add_build("app", "refs/pull/7/head", "missing").await;
        site.assert_silent().await;
        test.execute(
            "UPDATE expected_builds SET endpoint_id = (SELECT endpoint_id FROM endpoints WHERE name = 'reviews')
              WHERE ref = 'refs/pull/7/head'",
        )
        .await;
    }
    assert_eq!(test.open_alerts().await.len(), 2);
    site.finish("app").await;
    site.assert_resolved(&page).await;
}

#[tokio::test]
async fn further_alerts_of_release_0_4_0_are_taken_over() {
    let site = Site::new(&["app"]).await;
    let test = &site.test;
    let _worker = test.start_worker();
    site.miss("app").await;
    let further = "ALTER TABLE alerts ADD told text DEFAULT 'muted';
                   INSERT INTO alerts (kind, subject, name, details, source, told)
                   SELECT 'build_missing', endpoint_id || ':' || gen_random_uuid(), name, 'old text', 'missing_builds', 'open'
                     FROM endpoints WHERE name = 'ci'";
    test.execute(further).await;
    test.execute(CONVERT_ALERTS).await;
    let subject = test.open_alerts().await[0]["subject"].take();
    site.assert_silent().await;
    assert_eq!(test.open_alerts().await.len(), 1);
    site.finish("app").await;
    site.assert_resolved(&json!({ "dedup_key": format!("surehook:build_missing:{}", subject.as_str().unwrap()) }))
        .await;
}
