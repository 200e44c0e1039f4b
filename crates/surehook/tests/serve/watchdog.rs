//! The watchdog pages without the outbox: for a stopped or stalled database, a stalled worker, and overdue deliveries.

use std::path::PathBuf;
use std::time::Duration;

use surehook_testkit::pager::{Pager, ROUTING_KEY, violations};
use surehook_testkit::postgres::{self, Cluster, Settings};
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_webhook::{Secret, Secrets, Verifier};

use crate::world::{NEVER, Running, SECRET, World, payloads};

const KEY: &str = "surehook:watchdog:";

/// Starts a server whose watchdog checks every second and sends to this pager.
fn serve(world: &World, pager: &Pager, more: &str, environment: &[(&str, &str)]) -> Running {
    let watchdog = format!(
        "url = \"{}\"\nformat = \"pagerduty\"\nsecret = \"{ROUTING_KEY}\"\nallow_private = true\nname = \"node-1\"\n\
         every_s = 1\ndatabase_unavailable_s = 2\n{more}",
        pager.url()
    );
    serve_with(world, &watchdog, environment)
}

fn serve_with(world: &World, watchdog: &str, environment: &[(&str, &str)]) -> Running {
    let config: PathBuf = world.data().join("watchdog.toml");
    let text = format!("[shutdown]\ngrace_s = 2\n[scan]\nevery_s = 1\n[worker]\npoll_ms = 100\n[watchdog]\n{watchdog}");
    std::fs::write(&config, text).unwrap();
    let arguments = ["serve", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()];
    world.start_in(&world.database_url, &arguments, environment)
}

async fn with_cluster() -> (World, Cluster) {
    let mut world = World::new().await;
    let cluster = Cluster::start(Settings::default()).await;
    postgres::connect(&cluster.url("postgres")).await.batch_execute("CREATE DATABASE surehook").await.unwrap();
    world.database_url = cluster.url("surehook");
    world.run(&["migrate"]);
    (world, cluster)
}

#[tokio::test]
async fn database_outage_pages_and_resolves_on_recovery() {
    let (mut world, cluster) = with_cluster().await;
    world.enable_loop_control();
    let pager = Pager::start().await;
    let server = serve(&world, &pager, "", &[]);
    let key = "surehook:watchdog:database_away:node-1";
    // At startup it resolves incidents that an earlier process of this name may have left open.
    for kind in ["database_away", "workers_away", "worker_stuck", "oldest_pending"] {
        world.until_paged(&pager, &format!("{KEY}{kind}:node-1"), 0, 1).await;
    }

    // Two checks that are the threshold apart are enough for a page.
    world.set_loop_interval("watchdog", NEVER);
    cluster.stop().await;
    world.run_loop("watchdog").await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    world.run_loop("watchdog").await;
    let page = world.until_paged(&pager, key, 1, 1).await;
    world.set_loop_interval("watchdog", Duration::from_secs(1));
    assert!(page["payload"]["summary"].as_str().unwrap().contains("for more than 2 s"), "{page}");
    assert_eq!(page["payload"]["severity"], "critical");
    assert_eq!(page["payload"]["source"], "node-1");
    assert!(page["payload"]["custom_details"]["what to do"].as_str().unwrap().contains("PostgreSQL"), "{page}");
    let (status, text) = server.get("/metrics").await;
    assert_eq!((status, text.as_str()), (503, "the database is unavailable\n"), "no zeros, and no stale numbers");
    cluster.resume().await;
    world.until_paged(&pager, key, 1, 2).await;

    // A stalled database neither responds nor refuses connections. PagerDuty is busy at first.
    let mut refusals = 2;
    pager.receiver.set_script(move |request| {
        if refusals > 0 && violations(request).is_empty() {
            refusals -= 1;
            return MockResponse::status(503);
        }
        MockResponse::status(202)
    });
    cluster.pause();
    world.until_paged(&pager, key, 4, 2).await;
    cluster.unpause().await;
    world.until_paged(&pager, key, 4, 3).await;
    world.until_paged(&pager, KEY, 4, 6).await;
    // The refused ones and the accepted one are one message.
    let requests = pager.receiver.requests();
    let ids: std::collections::HashSet<_> = requests.iter().filter_map(|r| r.header("x-webhook-id")).collect();
    assert_eq!(ids.len(), requests.len() - 2);
}

#[tokio::test]
async fn stalled_worker_pages_without_the_outbox() {
    let world = World::new().await;
    let pager = Pager::start().await;
    let points = world.data().join("points");
    std::fs::create_dir(&points).unwrap();
    let server = serve(&world, &pager, "worker_stuck_s = 10\n", &[("CRASH_POINTS", points.to_str().unwrap())]);
    let ci = Receiver::accepting().await;
    world.endpoint("ci", "*", &ci.url("/"), &[]);
    let url = world.repository(&server, "app");
    std::fs::write(points.join("claim.chosen"), "").unwrap();
    let work = world.checkout(&url).await;
    work.commit("file", "1").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    let page = world.until_paged(&pager, "surehook:watchdog:worker_stuck:node-1", 1, 1).await;
    let summary = page["payload"]["custom_details"]["details"].as_str().unwrap();
    assert!(summary.contains("claims for "), "{summary}");
    assert!(ci.requests().is_empty());
    std::fs::remove_file(points.join("claim.chosen.reached")).unwrap();
    world.until_paged(&pager, "surehook:watchdog:worker_stuck:node-1", 1, 2).await;
    ci.wait_for(1).await;
}

#[tokio::test]
async fn overdue_delivery_is_reported_by_a_signed_webhook() {
    let world = World::new().await;
    let chat = Receiver::accepting().await;
    let secret_file = world.data().join("secret");
    std::fs::write(&secret_file, SECRET).unwrap();
    let watchdog = format!(
        "url = \"{}\"\nsecret_file = \"{}\"\nallow_private = true\nevery_s = 1\noldest_pending_s = 1\n",
        chat.url("/watchdog"),
        secret_file.display()
    );
    let server = serve_with(&world, &watchdog, &[]);
    let ci = Receiver::start(|_| MockResponse::status(503)).await;
    world.endpoint("ci", "*", &ci.url("/"), &["--retry-max-delay", "100ms"]);
    let url = world.repository(&server, "app");
    let work = world.checkout(&url).await;
    work.commit("file", "1").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    chat.wait_for(1).await;
    ci.respond_to_all(MockResponse::status(200));
    let sent = chat.wait_for(2).await;
    let bodies = payloads(&sent);
    for (body, state) in bodies.iter().zip(["open", "resolved"]) {
        assert_eq!((&body["state"], &body["kind"]), (&state.into(), &"oldest_pending".into()), "{body}");
    }
    assert_eq!(bodies[0]["dedup_key"], bodies[1]["dedup_key"]);
    for request in &sent {
        let headers = request.headers.iter().map(|(name, value)| (std::str::from_utf8(name).unwrap(), &value[..]));
        let sent_at: i64 = request.header("webhook-timestamp").unwrap().parse().unwrap();
        let verifier = Verifier::new(Secrets::from(Secret::parse(SECRET).unwrap()));
        verifier.verify(headers, &request.body, sent_at).expect("it is signed like a delivery");
    }
    // Shutdown stops the watchdog and closes its connection.
    let mut server = server;
    server.signal("TERM");
    assert_eq!(server.ended().await, Some(0));
    world.until_disconnected().await;
}

#[tokio::test]
async fn invalid_watchdog_settings_fail_at_startup() {
    let world = World::new().await;
    for (watchdog, expected) in [
        ("format = \"pagerduty\"\nsecret = \"short\"\n", "routing key"),
        ("url = \"https://example.com/\"\n", "secret"),
        ("url = \"https://example.com/\"\nsecret = \"s\"\nformat = \"github\"\n", "format"),
        ("secret_file = \"/nowhere\"\nurl = \"https://example.com/\"\n", "/nowhere"),
    ] {
        let config = world.data().join("watchdog.toml");
        std::fs::write(&config, format!("[watchdog]\n{watchdog}")).unwrap();
        let arguments = ["serve", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()];
        let output = world.command(&world.database_url, &arguments).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && message.contains("watchdog") && message.contains(expected),
            "{expected}: {message}"
        );
    }
}
