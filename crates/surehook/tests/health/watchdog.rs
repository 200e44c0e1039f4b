//! Alerts reach the alert endpoints while the outbox cannot deliver them, as one incident for each cause.

use std::collections::BTreeSet;

use surehook_testkit::postgres::{self, Cluster, Settings};
use surehook_testkit::receiver::{Receiver, Request};
use surehook_testkit::{DEADLINE, eventually};

use crate::world::{Running, SECRET, World, payloads};

/// Writes a configuration with short intervals, and returns the arguments of `serve`. `more` continues `[alerts]`.
fn arguments(world: &World, more: &str, watchdog: &str) -> [String; 3] {
    let path = world.data().join("health.toml");
    let text =
        format!("[watchdog]\nevery_s = 1\ndatabase_unavailable_s = 2\n{watchdog}\n[alerts]\nevery_s = 1\n{more}");
    std::fs::write(&path, text).unwrap();
    ["serve".into(), "--listen=127.0.0.1:0".into(), format!("--config={}", path.display())]
}

fn start(world: &World, arguments: &[String; 3]) -> Running {
    world.start_with(&world.database_url, &arguments.each_ref().map(String::as_str))
}

pub(super) fn serve(world: &World, more: &str) -> Running {
    start(world, &arguments(world, more, ""))
}

/// The keys of `[watchdog]` that send to this receiver.
fn destination(receiver: &Receiver) -> String {
    format!("url = '{}'\nsecret = '{SECRET}'\nallow_private = true", receiver.url("/"))
}

pub(super) fn add_alert_endpoint(world: &World, name: &str, url: &str, more: &[&str]) {
    world.run(&[&["endpoint", "add", name, "--alerts", "--allow-private", "--url", url][..], more].concat());
}

/// The kind and state of each native alert.
pub(super) fn changes(requests: &[Request]) -> Vec<String> {
    let change = |body: &serde_json::Value| format!("{} {}", body["kind"], body["state"]).replace('"', "");
    payloads(requests).iter().map(change).collect()
}

#[tokio::test]
async fn a_read_only_database_is_reported_once_in_every_format() {
    let world = World::new().await;
    let ops = Receiver::accepting().await;
    let formats: [(&str, &[&str], [&str; 2]); 4] = [
        ("native", &[], ["\"state\":\"open\"", "\"state\":\"resolved\""]),
        ("slack", &[], ["`database_unwritable`, critical", "Resolved: "]),
        ("pagerduty", &["--secret", "0123456789abcdef0123456789abcdef"], ["\"trigger\"", "\"resolve\""]),
        ("template", &["--template", r#"{"is": "{{ state }} {{ kind }}"}"#], ["open d", "resolved d"]),
    ];
    for (format, more, _) in formats {
        add_alert_endpoint(
            &world,
            format,
            &ops.url(&format!("/{format}")),
            &[&["--format", format][..], more].concat(),
        );
    }
    let server = serve(&world, "");
    let work = world.checkout(&world.repository(&server, "app")).await;
    work.commit("file", "1").await;
    let set_read_only = async |value: &str| {
        let sql = format!(
            "DO $$ BEGIN EXECUTE format('ALTER DATABASE %I SET default_transaction_read_only = {value}', current_database()); END $$"
        );
        world.sql.batch_execute(&sql).await.unwrap();
        let sql = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'surehook'";
        world.sql.batch_execute(sql).await.unwrap();
    };
    set_read_only("on").await;
    assert!(!work.run(["push", "origin", "HEAD:main"]).await.status.success());
    ops.wait_for(4).await;
    assert_eq!(server.get("/readyz").await.0, 503);
    assert!(world.log().contains("a push failed because of the server"), "{}", world.log_tail());
    let doctor = world.command(&world.database_url, &["doctor"]).output().unwrap();
    assert!(!doctor.status.success() && String::from_utf8_lossy(&doctor.stdout).contains("read-only"), "{doctor:?}");

    set_read_only("off").await;
    let requests = ops.wait_for(8).await;
    for (format, _, expected) in formats {
        let bodies = Vec::from_iter(requests.iter().filter(|request| request.path[1..] == *format).map(Request::text));
        assert_eq!(bodies.len(), 2, "{format}: {bodies:?}");
        for (body, state) in bodies.iter().zip(expected) {
            // A chat's resolve has only the title.
            let problem = if format == "slack" { "read-only" } else { "database_unwritable" };
            assert!(body.contains(problem) && body.contains(state), "{format}: {body}");
        }
    }
    assert_eq!(world.count("SELECT count(*) FROM alerts").await, 0, "its effects open no second incident");
    eventually(DEADLINE, async || (server.get("/readyz").await.0 == 200).then_some(())).await;
}

#[tokio::test]
async fn a_slow_database_pages_and_makes_only_a_worker_unready() {
    const REASON: &str = "deliveries wait, because the database takes";
    let world = World::new().await;
    let ops = Receiver::accepting().await;
    add_alert_endpoint(&world, "ops", &ops.url("/"), &[]);
    let (server, worker) = (serve(&world, ""), world.worker());
    world.until("both run", "SELECT count(*) - 1 FROM outbox_workers").await;

    // Such a heartbeat never opens the fence, so only the watchdog can send the page.
    let delay = "
        CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(3); RETURN NEW; END';
        CREATE TRIGGER delay BEFORE UPDATE OF heartbeat ON outbox_workers FOR EACH ROW EXECUTE FUNCTION delay()";
    world.sql.batch_execute(delay).await.unwrap();
    for (process, expected) in [(&server, 200), (&worker, 503)] {
        let explained = async || Some(process.get("/readyz").await).filter(|(_, text)| text.contains(REASON));
        assert_eq!(eventually(DEADLINE, explained).await.0, expected);
    }
    let requests = ops.wait_for(1).await;
    assert_eq!(changes(&requests[..1]), ["loop_failing open"]);
    assert!(requests[0].text().contains(REASON), "{}", requests[0].text());

    world.sql.batch_execute("DROP TRIGGER delay ON outbox_workers").await.unwrap();
    eventually(DEADLINE, async || (worker.get("/readyz").await.0 == 200).then_some(())).await;
}

#[tokio::test]
async fn a_push_that_a_short_outage_refuses_opens_no_alert() {
    let mut world = World::new().await;
    let cluster = Cluster::start(Settings::default()).await;
    postgres::connect(&cluster.url("postgres")).await.batch_execute("CREATE DATABASE surehook").await.unwrap();
    world.database_url = cluster.url("surehook");
    world.enable_loop_control();
    // The outage ends before the watchdog notices it.
    world.set_loop_interval("watchdog", crate::world::NEVER);
    let server = serve(&world, "");
    let work = world.checkout(&world.repository(&server, "app")).await;
    work.commit("file", "1").await;
    cluster.stop().await;
    assert!(!work.run(["push", "origin", "HEAD:main"]).await.status.success());
    cluster.resume().await;
    eventually(DEADLINE, async || (server.get("/readyz").await.0 == 200).then_some(())).await;
    world.run_loop("health").await;
    assert!(world.log().contains("a push failed because of the server"), "{}", world.log_tail());
    let sql = postgres::connect(&world.database_url).await;
    let alerts = sql.query("SELECT details FROM alerts WHERE kind = 'pushes_failing'", &[]).await.unwrap();
    assert!(alerts.is_empty(), "{alerts:?}");
}

#[tokio::test]
async fn an_outage_is_one_incident_across_failed_starts() {
    let mut world = World::new().await;
    let cluster = Cluster::start(Settings::default()).await;
    postgres::connect(&cluster.url("postgres")).await.batch_execute("CREATE DATABASE surehook").await.unwrap();
    world.database_url = cluster.url("surehook");
    let (both, endpoint) = (Receiver::accepting().await, Receiver::accepting().await);
    add_alert_endpoint(&world, "both", &both.url("/"), &[]);
    add_alert_endpoint(&world, "endpoint", &endpoint.url("/"), &[]);
    world.enable_loop_control();
    let arguments = arguments(&world, "", &destination(&both));
    let fail_to_start = || {
        let output = world.command(&world.database_url, &arguments.each_ref().map(String::as_str)).output().unwrap();
        assert!(!output.status.success(), "{output:?}");
    };
    let server = start(&world, &arguments);
    world.run_loop("watchdog").await;
    cluster.stop().await;
    endpoint.wait_for(1).await;
    both.wait_for(1).await;
    world.run_loop("watchdog").await;
    drop(server);
    fail_to_start();
    cluster.resume().await;
    let server = start(&world, &arguments);
    let incident = ["database_away open", "database_away resolved"];
    for receiver in [&both, &endpoint] {
        assert_eq!(changes(&receiver.wait_for(2).await), incident);
    }

    world.run_loop("watchdog").await;
    drop(server);
    cluster.stop().await;
    fail_to_start();
    fail_to_start();
    assert!(both.requests()[2].text().contains("cannot start"));
    cluster.resume().await;
    let _server = start(&world, &arguments);
    assert_eq!(changes(&both.wait_for(4).await), [incident, incident].concat());
}

#[tokio::test]
async fn missing_workers_are_one_incident_for_a_receiver_of_both_sources() {
    let world = World::new().await;
    let (ops, ci) = (Receiver::accepting().await, Receiver::accepting().await);
    add_alert_endpoint(&world, "ops", &ops.url("/"), &[]);
    world.endpoint("ci", "*", &ci.url("/"), &[]);
    world.sql.batch_execute("SELECT outbox_enqueue('Happened', 'key', convert_to('{}', 'UTF8'))").await.unwrap();
    world.sql.batch_execute("UPDATE outbox_lanes SET ready_at = now() - interval '1 minute'").await.unwrap();
    let _server = start(&world, &arguments(&world, "[worker]\ncount = 0", &destination(&ops)));
    assert_eq!(changes(&ops.wait_for(1).await), ["workers_away open"]);
    let _worker = world.worker();
    world.until("the resolution", "SELECT count(resolved_at) FROM alert_pages").await;
    world.drained().await;
    let requests = ops.requests();
    let keys = BTreeSet::from_iter(payloads(&requests).iter().map(|body| body["dedup_key"].to_string()));
    assert_eq!(keys.len(), 1, "{keys:?}");
    assert_eq!(changes(&requests).last().unwrap(), "workers_away resolved");
}

#[tokio::test]
async fn processes_share_the_key_of_one_outage_and_the_next_outage_has_another() {
    let mut world = World::new().await;
    let cluster = Cluster::start(Settings::default()).await;
    postgres::connect(&cluster.url("postgres")).await.batch_execute("CREATE DATABASE surehook").await.unwrap();
    world.database_url = cluster.url("surehook");
    let ops = Receiver::accepting().await;
    add_alert_endpoint(&world, "ops", &ops.url("/"), &[]);
    world.enable_loop_control();
    let mut arguments = arguments(&world, "", "");
    let mut processes = Vec::new();
    // Each watchdog must have read the alert endpoint.
    for command in ["serve", "worker"] {
        arguments[0] = command.into();
        processes.push(start(&world, &arguments));
        world.run_loop("watchdog").await;
    }
    for (earlier, key) in [(0, "surehook:database_away:database"), (4, "surehook:database_away:database:2")] {
        cluster.stop().await;
        ops.wait_for(earlier + 2).await;
        cluster.resume().await;
        let messages = payloads(&ops.wait_for(earlier + 4).await[earlier..]);
        assert!(messages.iter().all(|message| message["dedup_key"] == key), "{messages:#?}");
        assert!(messages[0]["cause"].is_string(), "{}", messages[0]);
    }
}
