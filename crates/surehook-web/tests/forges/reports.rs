//! A forge's reports, from its webhook to the receiver. The oracle is what the forge sent.

use serde_json::{Value, json};
use surehook_app::forges::relay;
use surehook_app::{forges, repositories};
use surehook_test_app::{ForgeSite, TestListener, request};
use surehook_testkit::forge::{Dialect, NULL_ID};
use surehook_testkit::receiver::{Receiver, Request};

use super::new_site;

const APP: &str = "acme/app";
const MAIN: &str = "refs/heads/main";
const TAG: &str = "refs/tags/v1";

type Hooks = Vec<(&'static str, Value)>;

/// A public repository on Gitea, a working webhook, and an endpoint for its ref updates and releases.
struct ReportSite {
    site: ForgeSite,
    receiver: Receiver,
    _listener: TestListener,
}

impl ReportSite {
    async fn new(tags: &[&str]) -> Self {
        let site = new_site(Dialect::Gitea).await;
        site.create(APP, tags);
        site.mock.update(APP, |repository| repository.is_private = false);
        let listener = site.test.listen().await;
        site.set_hook(&listener, &site.connect(json!({})).await);
        site.mock.send_hook("ping", "{}").await;
        let receiver = Receiver::accepting().await;
        let types = ["push", "create", "delete", "release"];
        let options = json!({ "repository": "acme/*", "format": "gitea", "event_types": types });
        site.test.add_endpoint("ci", &receiver.url("/"), options).await;
        Self { site, receiver, _listener: listener }
    }

    fn commit(&self, parent: &str, message: &str) -> String {
        self.site.mock.git(APP, ["commit-tree", "main^{tree}", "-p", parent, "-m", message])
    }

    /// Sets a ref in the forge, and returns the webhooks for that.
    fn update(&self, name: &str, after: &str) -> Hooks {
        let before = self.site.mock.git(APP, ["for-each-ref", "--format=%(objectname)", name]);
        self.site.mock.git(APP, ["update-ref", name, after]);
        self.site.mock.push_hooks(APP, name, if before.is_empty() { NULL_ID } else { &before }, after)
    }

    fn push(&self, message: &str) -> Hooks {
        self.update(MAIN, &self.commit("main", message))
    }

    fn release(&self) -> Hooks {
        vec![("release", json!({ "repository": self.site.mock.repository_json(APP) }))]
    }

    async fn send(&self, hooks: &Hooks) {
        for (event, body) in hooks {
            assert_eq!(self.site.mock.send_hook(event, body.to_string()).await.status, 202);
        }
    }

    async fn push_history_to_new_repository(&self) {
        let ForgeSite { test, mock, .. } = &self.site;
        let first = mock.git(APP, ["rev-parse", "main"]);
        mock.create("acme/new");
        self.site.copy_refs(APP, "acme/new");
        // One report precedes the first fetch, and one follows it.
        for name in ["refs/tags/t0", "refs/tags/t1"] {
            self.send(&mock.push_hooks("acme/new", name, NULL_ID, &first)).await;
            test.run_scheduled_polls().await;
        }
    }

    async fn replacement_reasons(&self) -> String {
        let forge = forges::show(&self.site.test.app, "acme").await.unwrap();
        String::from_iter(forge.replaced_bodies.into_iter().map(|body| body.reason))
    }

    async fn received(&self) -> Vec<Request> {
        let _worker = self.site.test.start_worker();
        self.site.test.drained().await;
        self.receiver.requests()
    }

    async fn assert_received_exactly(&self, hooks: &Hooks) {
        let received = self.received().await;
        assert!(!received.iter().any(is_marked));
        let describe = |request: &Request| format!("{} {}", request.header("x-gitea-event").unwrap(), request.text());
        let sent = Vec::from_iter(hooks.iter().map(|(event, body)| format!("{event} {body}")));
        assert_eq!(Vec::from_iter(received.iter().map(describe)), sent);
        assert_eq!(self.replacement_reasons().await, "");
    }
}

fn is_marked(request: &Request) -> bool {
    request.header("x-event-reconstructed").is_some()
}

fn body(request: &Request) -> Value {
    serde_json::from_slice(&request.body).unwrap()
}

#[tokio::test]
async fn the_forges_webhooks_arrive_unchanged_and_in_order_also_without_the_mirror() {
    let reports = ReportSite::new(&["v1"]).await;
    let test = &reports.site.test;
    let first = reports.site.mock.git(APP, ["rev-parse", "main"]);
    let mut hooks = [
        reports.push("overwritten"),
        reports.update(MAIN, &reports.commit(&first, "amended")),
        reports.update(TAG, NULL_ID),
        reports.update(TAG, &first),
        reports.release(),
        reports.update("refs/heads/a", &first),
    ]
    .concat();
    // A fetch overtakes all of them.
    test.execute("UPDATE remotes SET next_poll_at = now()").await;
    test.run_triggered_polls().await;
    reports.site.assert_no_events().await;
    reports.send(&hooks).await;
    test.run_triggered_polls().await;

    std::fs::remove_dir_all(test.repository_path(APP)).unwrap();
    let later = [reports.push("one"), reports.update("refs/heads/a", NULL_ID), reports.push("two")].concat();
    reports.send(&later).await;
    test.run_triggered_polls().await;
    hooks.extend(later);
    reports.assert_received_exactly(&hooks).await;
}

#[tokio::test]
async fn a_webhook_that_precedes_its_ref_is_sent_when_the_ref_appears() {
    let reports = ReportSite::new(&[]).await;
    let ForgeSite { test, mock, .. } = &reports.site;
    let hooks = reports.push("early");
    let [before, after] = ["before", "after"].map(|field| hooks[0].1[field].as_str().unwrap());
    mock.git(APP, ["update-ref", MAIN, before]);
    let object =
        format!("{}/objects/{}/{}", mock.git(APP, ["rev-parse", "--absolute-git-dir"]), &after[..2], &after[2..]);
    let commit = std::fs::read(&object).unwrap();
    std::fs::remove_file(&object).unwrap();
    reports.send(&hooks).await;
    test.execute("UPDATE forge_reports SET received_at = received_at - interval '20 seconds'").await;
    test.run_triggered_polls().await;
    reports.site.assert_no_events().await;

    std::fs::write(&object, commit).unwrap();
    mock.git(APP, ["update-ref", MAIN, after]);
    test.execute("UPDATE remotes SET next_poll_at = next_poll_at - interval '8 seconds'").await;
    test.run_triggered_polls().await;
    reports.assert_received_exactly(&hooks).await;
}

#[tokio::test]
async fn two_webhooks_send_each_event_as_often_as_it_happened() {
    let reports = ReportSite::new(&["v1"]).await;
    let [first, second] = ["first", "second"].map(|message| reports.commit("main", message));
    let moves = [&first, &second, &first].map(|commit| reports.update(TAG, commit)).concat();
    let mut hooks = [moves, reports.release()].concat();
    for level in ["repository", "organization"] {
        reports.site.mock.set_hook_source(level);
        reports.send(&hooks).await;
        reports.site.test.run_triggered_polls().await;
    }
    // Somebody replays the release at the second webhook.
    reports.send(&reports.release()).await;
    hooks.extend(reports.release());
    reports.assert_received_exactly(&hooks).await;
}

#[tokio::test]
async fn reported_creations_and_deletions_are_not_held() {
    let tags = Vec::from_iter((0..20).map(|number| format!("t{number}")));
    let reports = ReportSite::new(&Vec::from_iter(tags.iter().map(String::as_str))).await;
    reports.push_history_to_new_repository().await;
    assert_eq!(reports.site.events().await, ["acme/new created main", "acme/new created t0", "acme/new created t1"]);

    for tag in &tags[..11] {
        reports.send(&reports.update(&format!("refs/tags/{tag}"), NULL_ID)).await;
    }
    reports.site.fetch(APP).await;
    assert_eq!(reports.site.events().await.len(), 11);
}

#[tokio::test]
async fn lost_pushes_are_reconstructed_once_with_the_forges_facts() {
    let reports = ReportSite::new(&[]).await;
    let late = [reports.push("Code"), reports.push("Notes [skip ci]")].concat();
    reports.site.test.run_scheduled_polls().await;
    reports.send(&late).await;
    reports.site.test.run_scheduled_polls().await;
    let [request] = &reports.received().await[..] else { panic!("one webhook is expected") };
    assert!(is_marked(request));
    assert_eq!(body(request)["repository"]["private"], false);
    assert_eq!(body(request)["head_commit"]["message"], "Notes (skip ci)\n");
    assert_eq!(reports.site.test.count("SELECT count(*) FROM forge_reports").await, 0);
}

#[tokio::test]
async fn a_moved_tag_has_giteas_events_whichever_of_them_are_lost() {
    let reports = ReportSite::new(&["v1"]).await;
    let mut expected = Vec::new();
    for arriving in ["push", "create", "neither"] {
        let mut hooks = reports.update(TAG, &reports.commit("main", arriving));
        expected.extend(hooks.iter().map(|(event, body)| json!([event, body["sha"], *event != arriving])));
        hooks.retain(|(event, _)| *event == arriving);
        reports.send(&hooks).await;
        reports.site.test.run_scheduled_polls().await;
    }
    let describe =
        |request: &Request| json!([request.header("x-gitea-event"), body(request)["sha"], is_marked(request)]);
    assert_eq!(Vec::from_iter(reports.received().await.iter().map(describe)), expected);
}

#[tokio::test]
async fn a_body_with_another_address_or_commit_is_rendered_instead() {
    let reports = ReportSite::new(&[]).await;
    let test = &reports.site.test;
    let wrong = "f".repeat(40);
    for (pointer, reason) in [("/repository/clone_url", wrong.as_str()), ("/head_commit/id", "a commit")] {
        let mut hooks = reports.push(pointer);
        *hooks[0].1.pointer_mut(pointer).unwrap() = json!(wrong);
        reports.send(&hooks).await;
        test.run_triggered_polls().await;
        assert!(reports.replacement_reasons().await.contains(reason), "{pointer}");
    }
    repositories::update(&test.app, APP, request(json!({ "forge_id": 4711 }))).await.unwrap();
    reports.send(&reports.push("overridden")).await;
    test.run_triggered_polls().await;

    let received = reports.received().await;
    assert_eq!(Vec::from_iter(received.iter().map(|request| body(request)["pusher"]["login"].take())), ["ada"; 3]);
    assert!(received.iter().all(|request| !request.text().contains(&wrong)));
    assert_eq!(body(&received[2])["repository"]["id"], 4711);
    assert!(reports.replacement_reasons().await.contains("the id"));
}

#[tokio::test]
async fn an_overridden_clone_url_replaces_the_one_that_surehook_fetches() {
    let reports = ReportSite::new(&[]).await;
    let test = &reports.site.test;
    let url = "https://cache.example.com/app.git";
    repositories::update(&test.app, APP, request(json!({ "clone_url": url }))).await.unwrap();
    reports.send(&reports.push("overridden")).await;
    test.run_triggered_polls().await;
    assert_eq!(body(&reports.received().await[0])["repository"]["clone_url"], url);
}

#[tokio::test]
async fn a_relayed_event_is_sent_although_its_push_is_never_fetched() {
    let reports = ReportSite::new(&[]).await;
    let test = &reports.site.test;
    let relayed = async || test.count("SELECT count(*) FROM outbox_events WHERE event_type LIKE '%.release'").await;
    reports.send(&[reports.push("one"), reports.release()].concat()).await;
    assert_eq!(relayed().await, 0);
    test.execute("UPDATE forge_reports SET received_at = received_at - interval '1 minute'").await;
    relay::release_waiting(&test.app).await.unwrap();
    assert_eq!(relayed().await, 1);

    reports.send(&[reports.push("two"), reports.release()].concat()).await;
    forges::remove(&test.app, "acme", request(json!({}))).await.unwrap();
    assert_eq!(relayed().await, 2);
}

#[tokio::test]
async fn a_pusher_that_an_old_release_stored_counts_only_if_its_ref_was_not_captured_since() {
    let reports = ReportSite::new(&[]).await;
    let site = &reports.site;
    let dropped_table = "CREATE TABLE forge_pushers (connection_id uuid, upstream_id bigint, ref bytea, value bytea,
                                                     name text, received_at timestamptz DEFAULT clock_timestamp())";
    site.test.execute(dropped_table).await;
    let store_pusher = async |name: &str, commit: &str| {
        let sql = format!(
            "INSERT INTO forge_pushers (connection_id, upstream_id, ref, value, name)
             SELECT connection_id, upstream_id, '{name}', decode('{commit}', 'hex'), 'alice' FROM remotes"
        );
        site.test.execute(&sql).await;
    };
    let passed = reports.commit("main", "passed");
    store_pusher(MAIN, &passed).await;
    reports.update(MAIN, &reports.commit(&passed, "captured"));
    reports.update("refs/heads/topic", &passed);
    site.fetch(APP).await;
    site.events().await;
    let uncaptured = reports.commit(&passed, "uncaptured");
    reports.update("refs/heads/topic", &uncaptured);
    store_pusher("refs/heads/topic", &uncaptured).await;

    let earlier_migration = "
        DELETE FROM forge_captured_updates;
        INSERT INTO forge_reports (connection_id, upstream_id, ref, kind, new_value, is_identified, received_at)
        SELECT connection_id, upstream_id, ref, 'push', value, false, received_at FROM forge_pushers";
    site.test.execute(earlier_migration).await;
    site.test.execute(include_str!("../../../surehook-store/migrations/m0130_outdated_reports.sql")).await;
    assert_eq!(site.test.count("SELECT count(*) FROM forge_reports WHERE ref = 'refs/heads/topic'").await, 1);
    site.push(APP).await;
    assert_eq!(site.events().await, ["acme/app updated main", "acme/app updated topic"]);
}

#[tokio::test]
async fn pushes_beyond_the_limits_on_reports_are_rendered() {
    let reports = ReportSite::new(&[]).await;
    let test = &reports.site.test;
    let fill = async |rows: usize, body: &str| {
        let sql = format!(
            "INSERT INTO forge_reports (connection_id, upstream_id, ref, kind, is_identified, body, claims)
             SELECT connection_id, upstream_id, '', 'push', false, {body}::bytea, '{{}}'
               FROM remotes, generate_series(1, {rows})"
        );
        test.execute(&sql).await;
    };
    let mut large = reports.push("a large body");
    large[0].1["padding"] = json!(" ".repeat(4 * 1024 * 1024));
    reports.send(&large).await;
    fill(16, "repeat(' ', 4 * 1024 * 1024)").await;
    reports.send(&reports.push("too many bytes")).await;
    fill(2000 - 18, "''").await;
    reports.send(&reports.push("too many reports")).await;
    test.execute("DELETE FROM forge_reports WHERE ref = ''").await;
    assert_eq!(test.count("SELECT count(body) FROM forge_reports").await, 0);

    reports.site.fetch(APP).await;
    assert_eq!(Vec::from_iter(reports.received().await.iter().map(is_marked)), [false, false, true]);
}

#[tokio::test]
async fn updates_that_the_database_rejected_for_a_while_are_sent_once() {
    let reports = ReportSite::new(&["old-1", "old-2", "old-3"]).await;
    let test = &reports.site.test;
    // The branch then has an event that is too old for `forge_captured_updates`.
    let earlier = reports.push("earlier");
    reports.send(&earlier).await;
    reports.site.fetch(APP).await;
    test.execute("DELETE FROM forge_captured_updates").await;

    let first = reports.commit("main", "first");
    let second = reports.commit(&first, "second");
    let hooks = [reports.push("later"), reports.update(TAG, &first), reports.update(TAG, &second)].concat();
    reports.send(&hooks).await;
    reports.send(&reports.update("refs/heads/abandoned", &first)).await;

    test.execute("ALTER TABLE outbox_events ADD CONSTRAINT rejected CHECK (false) NOT VALID").await;
    test.run_scheduled_polls().await;
    reports.send(&reports.update("refs/heads/abandoned", NULL_ID)).await;
    test.run_scheduled_polls().await;
    test.execute("ALTER TABLE outbox_events DROP CONSTRAINT rejected").await;
    test.run_scheduled_polls().await;
    reports.assert_received_exactly(&[earlier, hooks].concat()).await;
}
