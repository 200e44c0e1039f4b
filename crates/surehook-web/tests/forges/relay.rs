//! Webhooks that are relayed from a forge connection, and their recovery on GitHub.

use std::collections::BTreeSet;

use axum::body::Body;
use futures_util::future::join_all;
use hmac::{Hmac, KeyInit as _, Mac as _};
use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_app::alerts::doctor;
use surehook_app::endpoints::probe;
use surehook_app::forges::{self, recovery};
use surehook_core::config::file::RetentionConfig;
use surehook_test_app::{ForgeSite, SECRET, TestApp, TestListener, TestResponse, view};
use surehook_testkit::forge::{Delivery, Dialect, Fault, MockForge};
use surehook_testkit::receiver::{MockResponse, Receiver, Request};

use super::new_site;
use crate::problems::{assert_cleared, assert_reported, assert_shown_everywhere};

const RELAYED: &str = "SELECT count(*) FROM outbox_events WHERE event_type LIKE 'surehook.relay.%'";
const HOUR_MS: i64 = 3_600_000;

/// A connection to `acme`, whose polls and listings only webhooks trigger. Each endpoint has the path `/NAME`.
struct RelaySite {
    listener: TestListener,
    test: TestApp,
    forge: MockForge,
    receiver: Receiver,
    path: String,
    secret: String,
}

impl RelaySite {
    /// The forge's webhook is not configured yet.
    async fn new(dialect: Dialect) -> Self {
        let site = Self::without_fetching(dialect).await;
        site.test.sync_forge("acme", json!({})).await.unwrap();
        site
    }

    /// For a test that pushes nothing.
    async fn without_fetching(dialect: Dialect) -> Self {
        let site = new_site(dialect).await;
        for name in ["acme/app", "acme/lib", "acme/secret"] {
            site.create(name, &[]);
        }
        let added = site.connect_without_fetching(json!({ "interval_s": 86_400, "excludes": ["acme/secret"] })).await;
        let ForgeSite { test, mock: forge, .. } = site;
        Self {
            listener: test.listen().await,
            test,
            forge,
            receiver: Receiver::accepting().await,
            path: format!("/-/hooks/{}", added["connection_id"].as_str().unwrap()),
            secret: added["hook_secret"].as_str().unwrap().to_owned(),
        }
    }

    fn set_hook(&self, secret: &str) {
        self.forge.set_hook(&format!("{}{}", self.listener.url, self.path), secret);
    }

    /// Adds an endpoint and returns its warnings.
    async fn add(&self, name: &str, scope: &str, mut options: Value) -> String {
        options["repository"] = scope.into();
        self.test.add_endpoint(name, &self.receiver.url(&format!("/{name}")), options).await["warnings"].to_string()
    }

    /// A body that re-serializing would change.
    fn body(&self, repository: &str, number: usize) -> String {
        format!(
            "{{\"number\":  {number}, \"title\": \"\\u00e9\",\n \"repository\": {}}}",
            self.forge.repository_json(repository)
        )
    }

    fn received(&self, name: &str) -> Vec<Request> {
        self.receiver.requests().into_iter().filter(|request| request.path == format!("/{name}")).collect()
    }

    /// The distinct `number`s that an endpoint has received, in order.
    fn numbers(&self, name: &str) -> Vec<u64> {
        let mut ids = BTreeSet::new();
        let requests = self.received(name);
        let first = requests.iter().filter(|request| ids.insert(request.header("x-webhook-id").unwrap().to_owned()));
        first.filter_map(|request| serde_json::from_slice::<Value>(&request.body).ok()?["number"].as_u64()).collect()
    }

    /// Sends a request with these header lines to the hook.
    async fn post(&self, headers: &str, body: &str) -> TestResponse {
        let mut request = axum::http::Request::post(&self.path);
        for line in headers.lines() {
            let (name, value) = line.split_once(": ").unwrap();
            request = request.header(name, value);
        }
        self.test.send(request.body(Body::from(body.to_owned())).unwrap()).await
    }

    /// Runs the recovery as if its interval had passed.
    async fn recover(&self) {
        self.test.execute("UPDATE forge_recovery SET started_at = now() - interval '1 hour'").await;
        recovery::run_due(&self.test.app, false).await.unwrap();
    }

    fn redelivery_requests(&self) -> usize {
        self.forge.requests().iter().filter(|request| request.path.ends_with("/attempts")).count()
    }
}

fn sign(secret: &str, body: &[u8]) -> String {
    hex::encode(
        Hmac::<sha2::Sha256>::new_from_slice(secret.as_bytes()).unwrap().chain_update(body).finalize().into_bytes(),
    )
}

fn text(response: TestResponse) -> String {
    String::from_utf8(response.body.to_vec()).unwrap()
}

#[tokio::test]
async fn no_warning_asks_for_pushes_that_the_receiver_gets_already() {
    let site = RelaySite::without_fetching(Dialect::Gitea).await;
    site.add("ci", "acme/*", json!({ "format": "gitea" })).await;
    let options = json!({ "repository": "acme/*", "format": "gitea", "event_types": ["pull_request"] });
    for (name, path, is_warned) in [("same-receiver", "/ci", false), ("other-receiver", "/other", true)] {
        let added = site.test.add_endpoint(name, &site.receiver.url(path), options.clone()).await;
        assert_eq!(added["warnings"].to_string().contains("receives no pushes"), is_warned, "{added}");
    }
}

#[tokio::test]
async fn no_warning_calls_a_filter_useless_that_selects_the_expected_builds() {
    let site = RelaySite::without_fetching(Dialect::Gitea).await;
    let options = json!({ "format": "gitea", "event_types": ["pull_request"], "skip_ci": true, "expect_status": "*" });
    let warnings = site.add("ci", "acme/*", options).await;
    assert!(warnings.contains("Outsiders") && !warnings.contains("applies only to pushes"), "{warnings}");

    let options = json!({ "format": "gitea", "event_types": ["pull_request"], "send": "never", "expect_status": "*" });
    let warnings = site.add("trial", "acme/*", options).await;
    assert!(warnings.contains("expects no builds of pushes") && !warnings.contains("receiver"), "{warnings}");
}

#[tokio::test]
async fn an_event_reaches_only_the_endpoints_that_select_it_and_only_once() {
    let site = RelaySite::new(Dialect::Github).await;
    let RelaySite { test, forge, .. } = &site;
    let _worker = test.start_worker();
    site.set_hook(&site.secret);
    let opt_in = json!({ "format": "github", "event_types": ["pull_request"] });
    let warnings =
        site.add("all", "acme/*", json!({ "format": "github", "event_types": ["pull_request", "push"] })).await;
    assert!(warnings.contains("Outsiders can open pull requests"), "{warnings}");
    let filtered = json!({ "format": "github", "event_types": ["pull_request"], "branches": ["other"] });
    let warnings = site.add("lib", "acme/lib", filtered).await;
    assert!(warnings.contains("receives no pushes") && warnings.contains("applies only to pushes"), "{warnings}");
    test.create_repository("hosted").await;
    assert!(site.add("hosted", "hosted", opt_in).await.contains("none of its repositories"));
    let warnings = site.add("gitea", "*", json!({ "format": "gitea", "event_types": ["pull_request"] })).await;
    assert!(warnings.contains("until there is a gitea connection"), "{warnings}");
    let by_type = json!({ "event_types": ["pull_request", "surehook.relay.github.pull_request"] });
    assert!(site.add("named", "*", by_type).await.contains("relayed only with --format"));
    site.add("native", "*", json!({})).await;
    site.add("unset", "*", json!({ "format": "github" })).await;
    test.execute("UPDATE endpoints SET event_types = NULL WHERE name = 'unset'").await;
    site.add("release", "*", json!({ "format": "github", "event_types": ["release"] })).await;

    let first = forge.send_hook("pull_request", site.body("acme/app", 1) + &" ".repeat(1 << 20)).await;
    assert_eq!(first.status, 202);
    assert_eq!(test.count(RELAYED).await, 1);
    let second = Delivery { guid: "another".into(), body: site.body("acme/lib", 2).into_bytes(), ..first.clone() };
    for duplicate in join_all([&first, &second, &second, &second, &second].map(|hook| forge.resend(hook))).await {
        assert_eq!(duplicate.status, 202);
    }
    for name in ["acme/new", "bob/app"] {
        forge.create(name);
    }
    for (number, name) in [(3, "acme/new"), (4, "acme/secret"), (5, "bob/app")] {
        assert_eq!(forge.send_hook("pull_request", site.body(name, number)).await.status, 202);
    }
    assert_eq!(forge.send_hook("membership", r#"{"number": 6}"#).await.status, 202);
    assert_eq!(forge.send_hook("pull_request", "not JSON").await.status, 422);
    assert_eq!(test.count(RELAYED).await, 3);
    test.run_triggered_polls().await;
    assert_eq!(test.count("SELECT count(*) FROM repositories WHERE name = 'acme/new'").await, 1);

    let commit = forge.commit("acme/app", "main");
    assert_eq!(forge.send_hook("push", site.body("acme/app", 7)).await.status, 202);
    test.run_triggered_polls().await;
    test.end_report_waits().await;
    assert_eq!(test.count("SELECT count(*) FROM outbox_events WHERE event_type = 'RepositoryPushed'").await, 1);
    test.drained().await;
    assert_eq!(BTreeSet::from_iter(site.numbers("all")), BTreeSet::from([1, 2, 3]));
    assert_eq!(site.numbers("all").len(), 3);
    assert_eq!(site.numbers("lib"), [2]);
    for name in ["hosted", "gitea", "named", "native", "unset", "release"] {
        assert!(site.numbers(name).is_empty(), "{name}");
    }
    assert!(site.received("all").iter().any(|request| request.text().contains(&commit)));
    let relayed = site.received("all").into_iter().find(|request| request.body == first.body).unwrap();
    assert_eq!(relayed.header("x-github-event"), Some("pull_request"));
    assert_eq!(relayed.header("x-hub-signature-256").unwrap(), format!("sha256={}", sign(SECRET, &first.body)));
    let report = view(doctor::check(&test.app).await).to_string();
    assert!(!report.contains("can never select"), "{report}");

    // Ids outlast the forge's redeliveries, and expire with the retention period.
    test.execute("UPDATE forge_hooks SET changed_at = now() - interval '13 days'").await;
    test.execute("UPDATE forge_hooks SET changed_at = now() - interval '10 years' WHERE delivery_id = 'another'").await;
    recovery::remove_expired(&test.app, RetentionConfig::default().published_days).await.unwrap();
    assert_eq!(test.count("SELECT count(*) FROM forge_hooks WHERE delivery_id = 'another'").await, 0);
    assert_eq!(forge.resend(&first).await.status, 202);
    assert_eq!(test.count(RELAYED).await, 3);
}

#[tokio::test]
async fn the_headers_of_github_enterprise_reach_the_github_format_with_each_event_of_the_connection() {
    let site = RelaySite::new(Dialect::Github).await;
    let RelaySite { test, forge, .. } = &site;
    let _worker = test.start_worker();
    site.set_hook(&site.secret);
    test.create_repository("hosted").await;
    site.add("ci", "acme/*", json!({ "format": "github", "event_types": ["pull_request", "push"] })).await;
    site.add("gitea", "acme/*", json!({ "format": "gitea" })).await;
    site.add("hosted", "hosted", json!({ "format": "github" })).await;
    let own_host = json!({ "X-GitHub-Enterprise-Host": "git.internal" });
    site.add("own-host", "acme/*", json!({ "format": "github", "headers": own_host })).await;

    // The second repository has no mirror yet.
    forge.create("acme/new");
    for name in ["acme/app", "acme/new"] {
        forge.send_hook("pull_request", site.body(name, 1)).await;
    }
    let before = forge.git("acme/app", ["rev-parse", "main"]);
    let after = forge.commit("acme/app", "main");
    forge.send_push_hook("acme/app", "refs/heads/main", &before, &after).await;
    test.run_triggered_polls().await;
    forge.open_pull("acme/lib", &after, SignedDuration::from_mins(10));
    let hour_ago = "now() - interval '1 hour'";
    test.execute(&format!(
        "UPDATE endpoints SET updated_at = {hour_ago}; UPDATE forges SET created_at = {hour_ago};
         UPDATE repositories SET created_at = {hour_ago}"
    ))
    .await;
    test.compare_pull_requests().await;
    let work = test.checkout("hosted").await;
    work.commit("file", "text").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    test.drained().await;

    for (name, count, expected) in [
        ("ci", 4, [Some("127.0.0.1"), Some("3.19.0")]),
        ("own-host", 1, [Some("git.internal"), Some("3.19.0")]),
        ("gitea", 1, [None; 2]),
        ("hosted", 1, [None; 2]),
    ] {
        assert_eq!(site.received(name).len(), count, "{name}");
        probe::send(&test.app, name, probe::TestSubject::Ping, false).await.unwrap();
        for request in site.received(name) {
            let headers = ["host", "version"].map(|part| request.header(&format!("x-github-enterprise-{part}")));
            assert_eq!(headers, expected, "{name}: {}", request.text());
        }
    }
}

#[tokio::test]
async fn a_form_from_gitea_keeps_its_bytes_and_headers_in_a_replay_and_a_backfill() {
    let site = RelaySite::without_fetching(Dialect::Gitea).await;
    let test = &site.test;
    let _worker = test.start_worker();
    let json = site.body("acme/app", 1);
    let mut options = json!({ "format": "gitea", "event_types": ["pull_request"], "max_attempts": 1 });
    site.add("ci", "acme/app", options.clone()).await;
    site.receiver.respond_to_all(MockResponse::status(400));
    let form = url::form_urlencoded::Serializer::new(String::new()).append_pair("payload", &json).finish();
    let headers = |secret| {
        let signature = sign(secret, json.as_bytes());
        format!(
            "X-Gitea-Event: pull_request\r\nX-Gitea-Event-Type: pull_request_sync\r\nX-Gitea-Delivery: 1\r\nX-Gitea-Signature: {signature}"
        )
    };
    assert_eq!(site.post(&headers("wrong"), &form).await.status, 401);
    assert_eq!(forges::show(&test.app, "acme").await.unwrap().hooks_rejected, 1);
    assert!(text(site.post(&headers(&site.secret), &form).await).contains("Stored"));
    test.until("(SELECT count(*) FROM outbox_dlq) = 1").await;

    site.receiver.respond_to_all(MockResponse::status(200));
    test.replay_many(json!({ "filter": { "endpoint": "ci" } })).await;
    site.receiver.wait_for(2).await;
    // The backfill must render it, as if no endpoint had selected it before.
    test.drained().await;
    test.execute("DELETE FROM outbox_bodies").await;
    options["backfill_since"] = HOUR_MS.into();
    site.add("later", "acme/*", options).await;
    test.run_jobs().await;
    for request in site.receiver.wait_for(3).await {
        assert_eq!(request.text(), form);
        let names = ["content-type", "x-gitea-event", "x-gitea-event-type", "x-gitea-signature"];
        assert_eq!(request.header("x-signature").unwrap(), sign(SECRET, form.as_bytes()));
        let signature = sign(SECRET, json.as_bytes());
        let expected = ["application/x-www-form-urlencoded", "pull_request", "pull_request_sync", signature.as_str()];
        assert_eq!(names.map(|name| request.header(name).unwrap()), expected);
    }
}

#[tokio::test]
async fn an_event_that_an_exclusion_dropped_is_relayed_when_it_is_redelivered() {
    let site = RelaySite::new(Dialect::Github).await;
    let RelaySite { test, forge, .. } = &site;
    site.set_hook(&site.secret);
    let dropped = forge.send_hook("release", site.body("acme/secret", 1)).await;
    site.recover().await;
    assert_eq!(site.redelivery_requests(), 0, "it is not missing");
    forge.resend(&dropped).await;
    assert_eq!(test.count(RELAYED).await, 0);

    test.update_forge("acme", json!({ "excludes": [] })).await.unwrap();
    for _ in 0..2 {
        assert_eq!(forge.resend(&dropped).await.status, 202);
        assert_eq!(test.count(RELAYED).await, 1);
    }
}

#[tokio::test]
async fn an_event_of_a_repository_with_a_reused_id_does_not_reach_the_earlier_ones_endpoints() {
    let site = RelaySite::without_fetching(Dialect::Gitea).await;
    let RelaySite { test, forge, .. } = &site;
    let _worker = test.start_worker();
    site.set_hook(&site.secret);
    for (name, scope) in [("app", "acme/app"), ("all", "acme/*")] {
        site.add(name, scope, json!({ "format": "gitea", "event_types": ["release"] })).await;
    }
    forge.send_hook("release", site.body("acme/app", 1)).await;
    forge.update("acme/app", |repository| repository.created_at += SignedDuration::from_mins(1));
    forge.rename("acme/app", "acme/web");
    forge.send_hook("release", site.body("acme/web", 2)).await;
    test.drained().await;
    assert_eq!([site.numbers("app"), site.numbers("all")], [vec![1], vec![1, 2]]);
}

#[tokio::test]
async fn gitlab_hooks_are_deduplicated_with_and_without_an_idempotency_key() {
    let site = RelaySite::without_fetching(Dialect::Gitlab).await;
    let _worker = site.test.start_worker();
    site.add("ci", "acme/*", json!({ "format": "gitlab", "event_types": ["pull_request"] })).await;
    for (number, id, is_new) in [
        (1, "Idempotency-Key: a", true),
        (1, "Idempotency-Key: a\r\nX-Gitlab-Event-UUID: x", false),
        (2, "X-Gitlab-Event-UUID: x", true),
        (3, "X-Gitlab-Event-UUID: x", true),
        (3, "X-Gitlab-Event-UUID: x", false),
        (4, "Accept: */*", true),
        (4, "Accept: */*", false),
    ] {
        let body = json!({ "number": number, "project": site.forge.repository_json("acme/app") }).to_string();
        let headers = format!("X-Gitlab-Event: Merge Request Hook\r\nX-Gitlab-Token: {}\r\n{id}", site.secret);
        let response = text(site.post(&headers, &body).await);
        assert!(response.contains(if is_new { "Stored" } else { "already accepted" }), "{number}: {response}");
    }
    for (kind, response) in [("merge_request", "Stored"), ("push", "Ref updates")] {
        let body = json!({ "number": 5, "object_kind": kind, "project": site.forge.repository_json("acme/app") });
        let headers = format!("X-Gitlab-Event: System Hook\r\nX-Gitlab-Token: {}", site.secret);
        assert!(text(site.post(&headers, &body.to_string()).await).contains(response), "{kind}");
    }
    site.test.drained().await;
    assert_eq!(site.numbers("ci"), [1, 2, 3, 4, 5]);
    let request = &site.received("ci")[0];
    let headers = ["x-gitlab-event", "x-gitlab-token", "x-gitlab-instance"].map(|name| request.header(name).unwrap());
    assert_eq!(headers, ["Merge Request Hook", SECRET, site.forge.url().as_str()]);
}

#[tokio::test]
async fn recovery_reports_what_it_cannot_recover() {
    let site = RelaySite::without_fetching(Dialect::Github).await;
    let RelaySite { test, forge, .. } = &site;
    site.add("ci", "acme/*", json!({ "format": "github", "event_types": ["pull_request"] })).await;
    forge.fail(Fault::Route("/hooks", MockResponse::status(404)));
    site.recover().await;
    assert_eq!(
        test.count("SELECT count(*) FROM forge_recovery WHERE failures = 0").await,
        1,
        "no webhook is configured"
    );

    site.set_hook(&site.secret);
    forge.send_hook("ping", "{}").await;
    site.recover().await;
    site.recover().await;
    // Comparisons recover pull requests, and no endpoint takes other events from this connection.
    let releases = json!({ "format": "github", "event_types": ["release"] });
    site.add("elsewhere", "other/*", releases.clone()).await;
    test.execute("UPDATE forge_recovery SET gap_since = now(), gap_found_at = now()").await;
    assert_cleared(test, "recovery_failing").await;
    assert_cleared(test, "hooks_lost").await;
    test.execute("UPDATE forge_recovery SET gap_since = NULL, gap_found_at = NULL").await;

    site.add("releases", "acme/*", releases).await;
    let alert = assert_reported(&site.test, "recovery_failing").await;
    assert!(alert.to_string().contains("cannot manage"), "{alert}");
    forge.recover();
    site.recover().await;
    assert_cleared(test, "recovery_failing").await;

    // A webhook that never arrives is requested with growing pauses, until GitHub discards it.
    site.set_hook("wrong");
    forge.send_hook("pull_request", site.body("acme/app", 1)).await;
    for (minutes_later, requests) in [(0, 1), (2, 2), (3, 3), (0, 3)] {
        let earlier = format!("interval '{minutes_later} minutes'");
        test.execute(&format!("UPDATE forge_hooks SET requested_at = requested_at - {earlier}")).await;
        site.recover().await;
        assert_eq!(site.redelivery_requests(), requests);
    }
    assert_shown_everywhere(test, "recovery_failing", true).await;
    test.execute("UPDATE forge_hooks SET requested_at = requested_at - interval '2 minutes'").await;
    forge.set_clock_offset(SignedDuration::from_hours(4 * 24));
    site.recover().await;
    let alert = assert_reported(&site.test, "hooks_lost").await;
    assert!(alert.to_string().contains("more than three days"), "{alert}");
    assert_eq!(test.count("SELECT count(*) FROM forge_hooks WHERE state = 'lost'").await, 1);
    test.execute("UPDATE forge_recovery SET gap_found_at = now() - interval '25 hours'").await;
    let lost =
        "SELECT count(*) FROM alerts WHERE resolved_at IS NULL AND details LIKE '%1 webhook did not arrive within%'";
    assert_shown_everywhere(test, "hooks_lost", true).await;
    assert_eq!(test.count(lost).await, 1);
    test.execute("UPDATE forge_hooks SET changed_at = now() - interval '25 hours'").await;
    assert_cleared(test, "hooks_lost").await;
}

#[tokio::test]
async fn an_outage_is_reported_on_github_unless_its_webhooks_can_be_recovered() {
    let site = RelaySite::without_fetching(Dialect::Github).await;
    let RelaySite { test, forge, .. } = &site;
    site.add("releases", "acme/*", json!({ "format": "github", "event_types": ["release"] })).await;
    let return_after = async |pause: &str| {
        recovery::listen(&test.app, false).await.unwrap();
        test.execute(&format!("UPDATE forge_listeners SET listening_until = now() - interval '{pause}'")).await;
        recovery::beat(&test.app).await.unwrap();
    };
    site.set_hook(&site.secret);
    forge.send_hook("ping", "{}").await;
    forge.fail(Fault::Route("/hooks", MockResponse::status(404)));
    site.recover().await;

    return_after("10 seconds").await;
    assert_cleared(test, "hooks_lost").await;
    return_after("1 hour").await;
    let alert = assert_reported(test, "hooks_lost").await;
    assert!(alert.to_string().contains("no server was available"), "{alert}");

    forge.recover();
    site.recover().await;
    return_after("1 hour").await;
    assert_cleared(test, "hooks_lost").await;
}

#[tokio::test]
async fn a_backlog_of_relayed_events_delays_no_other_repository() {
    let site = RelaySite::new(Dialect::Github).await;
    let RelaySite { test, forge, receiver, .. } = &site;
    site.set_hook(&site.secret);
    site.add("ci", "acme/*", json!({ "format": "github", "event_types": ["pull_request", "push"] })).await;
    receiver.set_script(
        |request| {
            if request.text().contains("flood") { MockResponse::Hang } else { MockResponse::status(200) }
        },
    );
    // More than the endpoint's initial concurrency.
    for number in 0..20 {
        let body = site.body("acme/app", number).replace("title", "flood");
        assert_eq!(forge.send_hook("pull_request", body).await.status, 202);
    }
    assert_eq!(forge.send_hook("pull_request", site.body("acme/lib", 100)).await.status, 202);
    let commit = forge.commit("acme/lib", "main");
    assert_eq!(forge.send_hook("push", site.body("acme/lib", 101)).await.status, 202);
    test.run_triggered_polls().await;
    test.end_report_waits().await;
    assert_eq!(test.count("SELECT count(*) FROM outbox_staged_events").await, 0, "they do not share the fan-out");

    let _worker = test.start_worker();
    let requests = receiver.wait_for(3).await;
    assert_eq!(BTreeSet::from_iter(site.numbers("ci")), BTreeSet::from([0, 100]));
    assert!(requests.iter().any(|request| request.text().contains(&commit)));
}
