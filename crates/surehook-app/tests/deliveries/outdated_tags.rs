//! No way to send again deploys an older release after a newer one.

use serde_json::{Value, json};
use surehook_app::deliveries::replay;
use surehook_app::endpoints::probe::{self, TestSubject};
use surehook_outbox::store::jobs::catch_up::catch_up;
use surehook_outbox::store::operate::head::retry_endpoint;
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::git::Checkout;
use surehook_testkit::receiver::{MockResponse, Receiver};
use uuid::Uuid;

use crate::operations::{HOUR_AGO, error_text, pause_endpoint, set_endpoint};

/// The endpoint `ci` of the repository `app`, whose receiver accepts or rejects on demand.
struct Releases<'a> {
    test: &'a TestApp,
    work: Checkout<'a>,
    receiver: Receiver,
}

impl<'a> Releases<'a> {
    async fn new(test: &'a TestApp, mut settings: Value) -> Self {
        let receiver = Receiver::accepting().await;
        test.create_repository("app").await;
        settings["repository"] = json!("app");
        settings["max_attempts"] = json!(1);
        test.add_endpoint("ci", &receiver.url("/"), settings).await;
        let work = test.checkout("app").await;
        work.commit("file", "text").await;
        Self { test, work, receiver }
    }

    async fn push(&self, tag: &str) {
        self.test.push(&self.work, &format!("HEAD:refs/tags/{tag}")).await;
    }

    /// Pushes a tag, and waits until the receiver has answered it with `status`. Returns the delivery's id.
    async fn release(&self, tag: &str, status: u16) -> Uuid {
        self.receiver.respond_to_all(MockResponse::status(status));
        self.push(tag).await;
        self.settle().await;
        self.receiver.respond_to_all(MockResponse::status(200));
        self.receiver.requests().last().unwrap().header("x-webhook-id").unwrap().parse().unwrap()
    }

    async fn settle(&self) {
        self.test.until("NOT EXISTS (SELECT FROM outbox_lanes WHERE ready_at < 'infinity')").await;
    }

    /// The tags of the requests after the first `known`.
    async fn received(&self, known: usize) -> Vec<String> {
        self.settle().await;
        let requests = self.receiver.requests();
        let bodies = requests[known..].iter().map(|request| serde_json::from_str::<Value>(request.text()).unwrap());
        bodies.map(|body| body["ref"].as_str().unwrap().replace("refs/tags/", "")).collect()
    }

    async fn endpoint_id(&self) -> Uuid {
        self.test.sql.query_one("SELECT endpoint_id FROM endpoints WHERE name = 'ci'", &[]).await.unwrap().get(0)
    }

    async fn catch_up(&self) {
        let subject_of = surehook_outbox::model::subject::subject_of;
        Box::pin(catch_up(&self.test.database, self.endpoint_id().await, subject_of, 100)).await.unwrap();
    }
}

#[tokio::test]
async fn an_older_release_alerts_until_it_is_forced() {
    for ordered in [true, false] {
        let test = TestApp::new().await;
        let releases = Releases::new(&test, json!({ "ordered": ordered })).await;
        let _worker = test.start_worker();
        let delivered = releases.release("v1.1", 200).await;
        let failed = releases.release("v1.2", 400).await;
        releases.release("v1.3", 200).await;

        let refusal = error_text(replay::one(&test.app, failed, request(json!({}))).await.unwrap_err());
        for part in ["refs/tags/v* was delivered", "--force", "dlq dismiss"] {
            assert!(refusal.contains(part), "{refusal}");
        }
        replay::redeliver(&test.app, delivered, request(json!({}))).await.unwrap_err();
        let all = json!({ "filter": { "endpoint": "ci" } });
        let preview = view(replay::preview(&test.app, request(all.clone())).await.unwrap());
        assert_eq!(preview["skipped"], json!({ "outdated": 1 }));
        assert_eq!(test.replay_many(all).await["skipped"], json!({ "outdated": 1 }));
        releases.catch_up().await;
        assert_eq!(releases.received(3).await, [""; 0]);

        test.send_alerts().await;
        let alerts = test.open_alerts().await;
        let advice = alerts.iter().find(|alert| alert["kind"] == "dead_letters").expect("it alerts").to_string();
        assert!(advice.contains("--force, or dismiss"), "{advice}");

        replay::one(&test.app, failed, request(json!({ "force": true }))).await.unwrap();
        assert_eq!(releases.received(3).await, ["v1.2"]);
    }
}

#[tokio::test]
async fn a_test_sends_an_outdated_push_or_tag_only_if_it_is_forced() {
    let test = TestApp::new().await;
    let releases = Releases::new(&test, json!({})).await;
    let _worker = test.start_worker();
    for text in ["older", "newer"] {
        releases.work.commit("file", text).await;
        test.push(&releases.work, "HEAD:refs/heads/main").await;
    }
    releases.release("v1.2", 200).await;
    releases.release("v1.3", 200).await;
    let requests = releases.receiver.wait_for(4).await;
    let send = |nth: usize, force: bool| {
        let event_id = requests[nth].header("x-event-id").unwrap().parse().unwrap();
        Box::pin(probe::send(&test.app, "ci", TestSubject::Event(event_id), force))
    };

    for (nth, reason) in [(0, "same ref"), (2, "higher version")] {
        let refusal = error_text(send(nth, false).await.unwrap_err());
        assert!(refusal.contains(reason) && refusal.contains("--force"), "{refusal}");
    }
    assert_eq!(releases.received(4).await, [""; 0]);

    for (nth, force) in [(0, true), (1, false), (2, true), (3, false)] {
        assert!(send(nth, force).await.unwrap().accepted);
        assert_eq!(releases.receiver.requests().last().unwrap().text(), requests[nth].text());
    }
}

#[tokio::test]
async fn only_a_higher_version_with_the_same_prefix_outdates_a_tag() {
    let test = TestApp::new().await;
    let releases = Releases::new(&test, json!({})).await;
    let _worker = test.start_worker();
    let cases = [
        ("v1.9", "v1.10", true),
        ("v1.9", "v1.9.1", true),
        ("v1.9", "v2.0-rc1", true),
        ("v1.9", "v1.8.5", false),
        ("v1.9", "v1.9-rc2", false),
        ("v1.9", "api/v2.0", false),
        ("v1.9-arm64", "v1.9-x86", false),
        ("v2.0-beta2", "v2.0-beta10", true),
        ("v2.0-beta2", "v2.0-RC1", true),
        ("v2.0-beta2", "v2.0", true),
        ("v2.0-beta2", "v2.0-alpha7", false),
        ("1.2.3-1", "1.2.3-2", true),
        ("@scope/a@1.0", "@scope/a@1.1", true),
        ("@scope/a@1.0", "@scope/b@2.0", false),
        ("s3-client-1.0", "s3-server-2.0", false),
        ("build-99", "build-100", true),
        ("release-2026-12-31", "release-2027-01-04", true),
        ("stable", "testing", false),
    ];
    for (number, (first, later, is_outdated)) in cases.into_iter().enumerate() {
        let id = releases.release(&format!("case{number}/{first}"), 400).await;
        releases.release(&format!("case{number}/{later}"), 200).await;
        let replayed = replay::one(&test.app, id, request(json!({}))).await;
        assert_eq!(replayed.is_err(), is_outdated, "{first}, then {later}: {replayed:?}");
        releases.settle().await;
    }
}

#[tokio::test]
async fn a_higher_tag_that_came_earlier_or_is_deleted_outdates_nothing() {
    let test = TestApp::new().await;
    let releases = Releases::new(&test, json!({})).await;
    let _worker = test.start_worker();
    releases.release("v2.0", 200).await;
    let backport = releases.release("v1.9.1", 400).await;
    test.push(&releases.work, ":refs/tags/v2.0").await;
    releases.settle().await;

    replay::one(&test.app, backport, request(json!({}))).await.unwrap();
    assert_eq!(releases.received(3).await, ["v1.9.1"]);
}

#[tokio::test]
async fn missed_tags_that_are_sent_in_order_all_arrive() {
    let test = TestApp::new().await;
    let releases = Releases::new(&test, json!({})).await;
    let _worker = test.start_worker();
    releases.release("v1.1", 400).await;
    releases.release("v1.2", 400).await;
    test.replay_many(json!({ "filter": { "endpoint": "ci" } })).await;
    assert_eq!(releases.received(2).await, ["v1.1", "v1.2"]);

    // A replay would be queued behind the pending tag, but a catch-up puts it first.
    let failed = releases.release("v1.3", 400).await;
    pause_endpoint(&test, "ci").await;
    releases.push("v1.4").await;
    replay::one(&test.app, failed, request(json!({}))).await.unwrap_err();
    releases.catch_up().await;
    assert_eq!(releases.received(5).await, ["v1.3", "v1.4"]);
}

#[tokio::test]
async fn a_catch_up_does_not_read_the_later_tags_for_each_dead_letter() {
    const TAGS: i64 = 30;
    let test = TestApp::new().await;
    let releases = Releases::new(&test, json!({})).await;
    let _worker = test.start_worker();
    for number in 0..TAGS {
        releases.release(&format!("v1.{number}"), if number == 10 { 200 } else { 400 }).await;
    }
    // The rule calls this function for each ended delivery that it reads. None is withheld here.
    test.execute(
        "CREATE SEQUENCE deliveries_read;
         CREATE OR REPLACE FUNCTION outbox_is_withheld(ends text, cause_code text, worker uuid) RETURNS boolean
         LANGUAGE sql AS $$ SELECT nextval('deliveries_read') < 0 $$",
    )
    .await;

    releases.catch_up().await;
    let read = test.count("SELECT last_value FROM deliveries_read").await;
    assert!((TAGS..=4 * TAGS).contains(&read), "{read} deliveries were read");
    assert_eq!(releases.received(30).await, Vec::from_iter((11..TAGS).map(|number| format!("v1.{number}"))));
}

#[tokio::test]
async fn a_backfill_skips_only_the_tags_below_a_delivered_one() {
    let test = TestApp::new().await;
    let releases = Releases::new(&test, json!({ "tags": ["v2*"] })).await;
    let _worker = test.start_worker();
    for tag in ["v1.0", "docs-1", "v2.0", "v3.0", "v3.1"] {
        releases.push(tag).await;
    }
    releases.settle().await;
    set_endpoint(&test, "ci", json!({ "clear_filters": true })).await;

    assert_eq!(test.backfill("ci", json!({ "since": HOUR_AGO })).await["skipped"]["outdated"], 1);
    assert_eq!(releases.received(0).await, ["v2.0", "docs-1", "v3.0", "v3.1"]);
    test.backfill("ci", json!({ "since": HOUR_AGO, "force": true })).await;
    assert_eq!(releases.received(4).await, ["v1.0"]);
}

#[tokio::test]
async fn a_tag_that_blocks_its_lane_is_retried_before_the_higher_ones() {
    let test = TestApp::new().await;
    let releases = Releases::new(&test, json!({ "on_dead": "block" })).await;
    let _worker = test.start_worker();
    releases.release("v1.2", 400).await;
    releases.push("v1.3").await;

    retry_endpoint(&test.database, releases.endpoint_id().await).await.unwrap();
    assert_eq!(releases.received(1).await, ["v1.2", "v1.3"]);
}
