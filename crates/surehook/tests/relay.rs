//! Webhooks that are relayed from a forge connection, and their recovery on GitHub.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use futures_util::future::join_all;
use hmac::{Hmac, KeyInit as _, Mac as _};
use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_testkit::forge::{Dialect, Fault, MockForge, TOKEN};
use surehook_testkit::receiver::{MockResponse, Receiver, Request};
use surehook_testkit::{DEADLINE, eventually};

use crate::health::support::{assert_cleared, assert_reported};
use crate::world::{Running, SECRET, World};

const RELAYED: &str = "SELECT count(*) FROM outbox_events WHERE event_type LIKE 'surehook.relay.%'";

/// A connection to `acme`, whose polls and listings only webhooks trigger. Each endpoint has the path `/NAME`.
struct Site {
    world: World,
    forge: MockForge,
    receiver: Receiver,
    path: String,
    secret: String,
}

impl Site {
    async fn new(dialect: Dialect) -> Self {
        let (mut world, forge) = (World::new().await, MockForge::start(dialect).await);
        world.enable_loop_control();
        for name in ["acme/app", "acme/lib", "acme/secret"] {
            forge.create(name);
            forge.commit(name, "main");
        }
        let token = world.data().join("token");
        std::fs::write(&token, TOKEN).unwrap();
        let (url, kind) = (forge.url(), dialect.name());
        let add = ["forge", "add", "acme", "--kind", kind, "--url", &url, "--org", "acme", "--allow-private"];
        let options = ["--token-file", token.to_str().unwrap(), "--interval", "1d", "--exclude", "acme/secret"];
        let added = world.json(&[&add[..], &options[..]].concat());
        let path = format!("/-/hooks/{}", added["connection_id"].as_str().unwrap());
        let secret = added["hook_secret"].as_str().unwrap().to_owned();
        Self { world, forge, receiver: Receiver::accepting().await, path, secret }
    }

    /// Starts a server, and points the forge's webhook at it.
    fn serve(&self) -> Running {
        let server = self.world.serve();
        self.forge.set_hook(&format!("http://{}{}", server.address, self.path), &self.secret);
        server
    }

    /// Adds an endpoint and returns its warnings.
    fn add(&self, name: &str, scope: &str, options: &str) -> String {
        let url = self.receiver.url(&format!("/{name}"));
        let add = ["endpoint", "add", name, "--repo", scope, "--url", &url, "--secret", SECRET, "--allow-private"];
        let output =
            self.world.command(&self.world.database_url, &add).args(options.split_whitespace()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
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
        let (mut ids, requests) = (BTreeSet::new(), self.received(name));
        let first = requests.iter().filter(|request| ids.insert(request.header("x-webhook-id").unwrap().to_owned()));
        first.filter_map(|request| serde_json::from_slice::<Value>(&request.body).ok()?["number"].as_u64()).collect()
    }

    /// Sends a request with these header lines, and returns the response.
    fn post(&self, server: &Running, headers: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(&server.address).unwrap();
        let (host, path, length) = (&server.address, &self.path, body.len());
        let head = format!("POST {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\nContent-Length: {length}");
        stream.write_all(format!("{head}\r\n{headers}\r\n\r\n{body}").as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    /// Runs the recovery now.
    async fn recover(&self) {
        self.execute("UPDATE forge_recovery SET started_at = now() - interval '1 hour'").await;
        self.world.run_loop("recovery").await;
    }

    async fn execute(&self, sql: &str) {
        self.world.sql.batch_execute(sql).await.unwrap();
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

#[tokio::test]
async fn an_event_reaches_only_the_endpoints_that_select_it_and_only_once() {
    let site = Site::new(Dialect::Github).await;
    let (world, forge, _server) = (&site.world, &site.forge, site.serve());
    let opt_in = "--format github --event-type pull_request";
    assert!(
        site.add("all", "acme/*", &format!("{opt_in} --event-type push")).contains("Outsiders can open pull requests")
    );
    let warnings = site.add("lib", "acme/lib", &format!("{opt_in} --branch other"));
    assert!(warnings.contains("receives no pushes") && warnings.contains("applies only to pushes"), "{warnings}");
    world.run(&["repo", "create", "hosted"]);
    assert!(site.add("hosted", "hosted", opt_in).contains("none of its repositories"));
    assert!(
        site.add("gitea", "*", "--format gitea --event-type pull_request")
            .contains("until there is a gitea connection")
    );
    let by_type = "--event-type pull_request --event-type surehook.relay.github.pull_request";
    assert!(site.add("named", "*", by_type).contains("relayed only with --format"));
    site.add("native", "*", "");
    site.add("unset", "*", "--format github");
    site.execute("UPDATE endpoints SET event_types = NULL WHERE name = 'unset'").await;
    site.add("release", "*", "--format github --event-type release");

    let first = forge.send_hook("pull_request", site.body("acme/app", 1) + &" ".repeat(1 << 20)).await;
    assert_eq!((first.status, world.count(RELAYED).await), (202, 1));
    let mut second = first.clone();
    (second.guid, second.body) = ("another".into(), site.body("acme/lib", 2).into_bytes());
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
    assert_eq!(world.count(RELAYED).await, 3);
    world.until("the listing", "SELECT count(*) FROM repositories WHERE name = 'acme/new'").await;

    let commit = forge.commit("acme/app", "main");
    assert_eq!(forge.send_hook("push", site.body("acme/app", 7)).await.status, 202);
    world.until_push_events(1).await;
    world.drained().await;
    assert_eq!(BTreeSet::from_iter(site.numbers("all")), BTreeSet::from([1, 2, 3]));
    assert_eq!((site.numbers("all").len(), site.numbers("lib")), (3, vec![2]));
    for name in ["hosted", "gitea", "named", "native", "unset", "release"] {
        assert!(site.numbers(name).is_empty(), "{name}");
    }
    assert!(site.received("all").iter().any(|request| request.text().contains(&commit)));
    let relayed = site.received("all").into_iter().find(|request| request.body == first.body).unwrap();
    assert_eq!(relayed.header("x-github-event"), Some("pull_request"));
    assert_eq!(relayed.header("x-hub-signature-256").unwrap(), format!("sha256={}", sign(SECRET, &first.body)));
    let doctor = world.command(&world.database_url, &["doctor"]).output().unwrap();
    assert!(!String::from_utf8_lossy(&doctor.stdout).contains("can never select"), "{doctor:?}");

    // Ids outlast the forge's redeliveries, and expire with the retention period.
    site.execute("UPDATE forge_hooks SET changed_at = now() - interval '13 days'").await;
    site.execute("UPDATE forge_hooks SET changed_at = now() - interval '10 years' WHERE delivery_id = 'another'").await;
    world.until("the expiry", "SELECT 1 - count(*) FROM forge_hooks WHERE delivery_id = 'another'").await;
    assert_eq!((forge.resend(&first).await.status, world.count(RELAYED).await), (202, 3));
}

#[tokio::test]
async fn a_form_from_gitea_keeps_its_bytes_and_headers_in_a_replay_and_a_backfill() {
    let site = Site::new(Dialect::Gitea).await;
    let (world, server, json) = (&site.world, site.serve(), site.body("acme/app", 1));
    let options = "--format gitea --event-type pull_request --max-attempts 1";
    site.add("ci", "acme/app", options);
    site.receiver.respond_to_all(MockResponse::status(400));
    let form = url::form_urlencoded::Serializer::new(String::new()).append_pair("payload", &json).finish();
    let headers = |secret| {
        let signature = sign(secret, json.as_bytes());
        format!(
            "X-Gitea-Event: pull_request\r\nX-Gitea-Event-Type: pull_request_sync\r\nX-Gitea-Delivery: 1\r\nX-Gitea-Signature: {signature}"
        )
    };
    assert!(site.post(&server, &headers("wrong"), &form).starts_with("HTTP/1.1 401"));
    assert_eq!(world.json(&["forge", "show", "acme"])["hooks_rejected"], 1);
    assert!(site.post(&server, &headers(&site.secret), &form).contains("Stored"));
    world.until("the dead letter", "SELECT count(*) FROM outbox_dlq").await;

    site.receiver.respond_to_all(MockResponse::status(200));
    world.run(&["dlq", "replay", "--endpoint", "ci"]);
    site.receiver.wait_for(2).await;
    // The backfill must render it, as if no endpoint had selected it before.
    world.drained().await;
    site.execute("DELETE FROM outbox_bodies").await;
    site.add("later", "acme/*", &format!("{options} --backfill 1h"));
    for request in site.receiver.wait_for(3).await {
        assert_eq!(request.text(), form);
        let names = ["content-type", "x-gitea-event", "x-gitea-event-type", "x-gitea-signature"];
        let signature = sign(SECRET, form.as_bytes());
        let expected = ["application/x-www-form-urlencoded", "pull_request", "pull_request_sync", signature.as_str()];
        assert_eq!(names.map(|name| request.header(name).unwrap()), expected);
    }
}

#[tokio::test]
async fn gitlab_hooks_are_deduplicated_with_and_without_an_idempotency_key() {
    let site = Site::new(Dialect::Gitlab).await;
    let server = site.serve();
    site.add("ci", "acme/*", "--format gitlab --event-type pull_request");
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
        let response = site.post(&server, &headers, &body);
        assert!(response.contains(if is_new { "Stored" } else { "already accepted" }), "{number}: {response}");
    }
    for (kind, response) in [("merge_request", "Stored"), ("push", "Ref updates")] {
        let body = json!({ "number": 5, "object_kind": kind, "project": site.forge.repository_json("acme/app") });
        let headers = format!("X-Gitlab-Event: System Hook\r\nX-Gitlab-Token: {}", site.secret);
        assert!(site.post(&server, &headers, &body.to_string()).contains(response), "{kind}");
    }
    site.world.drained().await;
    assert_eq!(site.numbers("ci"), [1, 2, 3, 4, 5]);
    let request = &site.received("ci")[0];
    let headers = ["x-gitlab-event", "x-gitlab-token", "x-gitlab-instance"].map(|name| request.header(name).unwrap());
    assert_eq!(headers, ["Merge Request Hook", SECRET, site.forge.url().as_str()]);
}

#[tokio::test]
async fn every_hook_that_github_sent_during_an_outage_arrives() {
    let site = Site::new(Dialect::Github).await;
    let (world, forge) = (&site.world, &site.forge);
    site.add("ci", "acme/*", "--format github --event-type pull_request");
    forge.set_page_size_max(30);
    // A proxy in front of the stopped server answers half of the webhooks with 200.
    let mut statuses = [200, 502].into_iter().cycle();
    let proxy = Receiver::start(move |_| MockResponse::status(statuses.next().unwrap())).await;
    let server = site.serve();
    forge.send_hook("pull_request", site.body("acme/app", 0)).await;
    site.recover().await;
    drop(server);
    forge.set_hook(&proxy.url(&site.path), &site.secret);
    for number in 1..=100 {
        forge.send_hook("pull_request", site.body("acme/app", number)).await;
    }

    // The next server is killed after the first page of deliveries.
    forge.fail(Fault::Route("cursor=", MockResponse::status(500)));
    let server = site.serve();
    world.until("the first page", "SELECT count(page_cursor) FROM forge_recovery").await;
    drop(server);
    let _server = site.serve();
    forge.recover();
    // A busy server may refuse some of a burst. The last run finds nothing to request.
    let mut is_complete = false;
    while !is_complete {
        is_complete = world.count(RELAYED).await == 101;
        site.recover().await;
        eventually(DEADLINE, async || (forge.deliveries().len() == 101 + site.redelivery_requests()).then_some(()))
            .await;
        assert!((100..300).contains(&site.redelivery_requests()), "{}", world.log_tail());
        assert_eq!(world.count("SELECT count(*) FROM forge_hooks").await, 101);
        site.execute("UPDATE forge_hooks SET requested_at = requested_at - interval '1 day'").await;
    }
    assert_eq!(forge.deliveries().iter().filter(|delivery| delivery.status == 202).count(), 101);
    world.drained().await;
    let mut numbers = site.numbers("ci");
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..=100));
}

#[tokio::test]
async fn recovery_reports_what_it_cannot_recover() {
    let site = Site::new(Dialect::Github).await;
    let (world, forge, server) = (&site.world, &site.forge, site.world.serve());
    site.add("ci", "acme/*", "--format github --event-type pull_request");
    let url = format!("http://{}{}", server.address, site.path);
    forge.fail(Fault::Route("/hooks", MockResponse::status(404)));
    site.recover().await;
    assert_eq!(
        world.count("SELECT count(*) FROM forge_recovery WHERE failures = 0").await,
        1,
        "no webhook is configured"
    );

    forge.set_hook(&url, &site.secret);
    forge.send_hook("ping", "{}").await;
    site.recover().await;
    site.recover().await;
    let alert = assert_reported(&site.world, &server, "recovery_failing").await;
    assert!(alert.to_string().contains("cannot manage"), "{alert}");
    forge.recover();
    site.recover().await;
    assert_cleared(world, &server, "recovery_failing").await;

    // A webhook that never arrives is requested with growing pauses, until GitHub discards it.
    forge.set_hook(&url, "wrong");
    forge.send_hook("pull_request", site.body("acme/app", 1)).await;
    for (minutes_later, requests) in [(0, 1), (2, 2), (3, 3), (0, 3)] {
        let earlier = format!("interval '{minutes_later} minutes'");
        site.execute(&format!("UPDATE forge_hooks SET requested_at = requested_at - {earlier}")).await;
        site.recover().await;
        assert_eq!(site.redelivery_requests(), requests);
    }
    assert_reported(&site.world, &server, "recovery_failing").await;
    site.execute("UPDATE forge_hooks SET requested_at = requested_at - interval '2 minutes'").await;
    forge.set_clock_offset(SignedDuration::from_hours(4 * 24));
    site.recover().await;
    let alert = assert_reported(&site.world, &server, "hooks_lost").await;
    assert!(alert.to_string().contains("more than three days"), "{alert}");
    assert_eq!(world.count("SELECT count(*) FROM forge_hooks WHERE state = 'lost'").await, 1);
    site.execute("UPDATE forge_recovery SET gap_found_at = now() - interval '25 hours'").await;
    let lost =
        "SELECT count(*) FROM alerts WHERE resolved_at IS NULL AND details LIKE '%1 webhook did not arrive within%'";
    world.until("the alert about the lost webhook", lost).await;
    site.execute("UPDATE forge_hooks SET changed_at = now() - interval '25 hours'").await;
    assert_cleared(world, &server, "hooks_lost").await;
}

#[tokio::test]
async fn an_outage_is_reported_with_its_period_if_the_forge_cannot_repeat_events() {
    let site = Site::new(Dialect::Gitea).await;
    let (world, server) = (&site.world, site.serve());
    world.until("the first heartbeat", "SELECT count(*) FROM forge_recovery").await;
    drop(server);
    world.until_disconnected().await;
    let restart_after = async |change: &str| {
        site.execute(&format!("UPDATE forge_recovery SET started_at = now(), {change}")).await;
        let server = site.serve();
        world.until("a heartbeat", "SELECT count(*) FROM forge_recovery WHERE listed_until > started_at").await;
        server
    };
    drop(restart_after("listed_until = now() - interval '10 seconds'").await);
    let short = "SELECT count(*) FROM forge_recovery WHERE gap_found_at < gap_since + interval '1 minute'";
    assert_eq!(world.count(short).await, 0, "a restart is not an outage");

    world.until_disconnected().await;
    let server = restart_after("listed_until = '2020-01-02 03:04:05Z', gap_since = NULL, gap_found_at = NULL").await;
    let doctor = world.command(&world.database_url, &["doctor", "--json"]).output().unwrap();
    assert!(!String::from_utf8_lossy(&doctor.stdout).contains("hooks_lost"), "no endpoint selects a relayed event");
    site.add("ci", "acme/*", "--format gitea --event-type pull_request");
    let doctor = world.command(&world.database_url, &["doctor", "--json"]).output().unwrap();
    assert!(!String::from_utf8_lossy(&doctor.stdout).contains("hooks_lost"), "the forge has no webhook");
    site.execute("UPDATE forges SET last_hook_at = now()").await;
    let alert = assert_reported(world, &server, "hooks_lost").await;
    assert!(alert.to_string().contains("between 2020-01-02T03:04:05Z and 20"), "{alert}");

    let second = "listed_until = now() - interval '1 hour', gap_found_at = now() - interval '2 hours'";
    site.execute(&format!("UPDATE forge_recovery SET {second}")).await;
    let found = "SELECT count(*) FROM forge_recovery WHERE gap_found_at > now() - interval '1 hour'";
    world.until("a second outage", found).await;
    let since_first = "SELECT count(*) FROM forge_recovery WHERE gap_since = '2020-01-02 03:04:05Z'";
    assert_eq!(world.count(since_first).await, 1, "the period includes the first outage");
    site.execute("UPDATE forge_recovery SET gap_found_at = now() - interval '25 hours'").await;
    assert_cleared(world, &server, "hooks_lost").await;
}
