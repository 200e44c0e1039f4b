//! A forge connection's webhooks while no server is running.

use std::collections::BTreeSet;

use serde_json::Value;
use surehook_testkit::forge::{Dialect, Fault, MockForge, TOKEN};
use surehook_testkit::receiver::{MockResponse, Receiver, Request};
use surehook_testkit::{DEADLINE, eventually};

use crate::health::support::{assert_cleared, assert_reported};
use crate::world::{Running, World};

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
        let server = self.world.serve_alerting();
        self.forge.set_hook(&format!("http://{}{}", server.address, self.path), &self.secret);
        server
    }

    fn add(&self, name: &str, scope: &str, options: &str) {
        let options = Vec::from_iter(options.split_whitespace());
        self.world.endpoint(name, scope, &self.receiver.url(&format!("/{name}")), &options);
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

    site.execute("UPDATE forge_hooks SET changed_at = now() - interval '10 years'").await;
    forge.fail(Fault::Unavailable);
    site.recover().await;
    assert_eq!(world.count("SELECT count(*) FROM forge_hooks").await, 0, "the loop also deletes expired ids");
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
