//! Metrics, checked against `promtool`, the documentation, and the alert rules and dashboard in deploy/.

use std::collections::BTreeSet;
use std::io::Write;
use std::process::{Command, Stdio};

use surehook_testkit::eventually;
use surehook_testkit::receiver::Receiver;

use crate::world::{DEADLINE, Running, World};

const RULES: &str = include_str!("../../../../deploy/prometheus-rules.yml");
const DASHBOARD: &str = include_str!("../../../../deploy/grafana-dashboard.json");

/// The metrics of ours that a text names.
fn named(text: &str) -> BTreeSet<&str> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    text.split(|c| !is_part(c)).filter(|word| word.starts_with("outbox_") || word.starts_with("surehook_")).collect()
}

/// The status and the body of a scrape with this bearer token.
fn scrape_with(server: &Running, token: &str) -> (u16, String) {
    let header = format!("Authorization: Bearer {token}");
    let response = crate::http::request("GET", &format!("http://{}/metrics", server.address), &[header], b"");
    (response.status, response.body)
}

fn token(world: &World, grant: &str) -> String {
    world.json(&["token", "create", grant])["token"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn the_main_listener_names_nobody_without_an_admin_token() {
    let world = World::new().await;
    for name in ["acme-orders", "acme-refunds"] {
        world.run(&["endpoint", "add", name, "--aggregate", name, "--url", "http://127.0.0.1:9/", "--allow-private"]);
    }
    let unmatched = "SELECT outbox_enqueue(t, 'other', '1') FROM unnest(ARRAY['acme.paid', 'acme.sent']) AS t";
    world.sql.batch_execute(unmatched).await.unwrap();
    let pins = "
        INSERT INTO outbox_retention_pins (starts_at, ends_at, why, endpoint_id, found)
        SELECT '2020-01-06', '2020-01-13', 'dead_letter', endpoint_id, 1 FROM endpoints";
    world.sql.batch_execute(pins).await.unwrap();
    // Retention would replace the pins.
    let holder = world.database.client().await;
    holder.batch_execute("BEGIN; LOCK TABLE outbox_retention_pins IN SHARE MODE").await.unwrap();
    let [admin, reader] = ["--admin", "--read=*"].map(|grant| token(&world, grant));

    for process in [world.serve(), world.worker()] {
        for (status, text) in [process.get("/metrics").await, scrape_with(&process, "for-a-proxy")] {
            assert!(status == 200 && !text.contains("acme"), "{status}: {text}");
            for total in [
                "outbox_pending_count 0",
                "surehook_endpoints_omitted 2",
                r#"surehook_unmatched_events_total{type=""} 2"#,
                r#"surehook_retention_held_weeks{endpoint="",why="dead_letter"} 2"#,
            ] {
                assert!(text.lines().any(|line| line == total), "{total}: {text}");
            }
        }
        let (_, text) = scrape_with(&process, &admin);
        for series in [r#"pending{endpoint="acme-orders"}"#, r#"{type="acme.paid"}"#, r#"weeks{endpoint="acme-orders""#]
        {
            assert!(text.contains(series), "{series}: {text}");
        }
        assert_eq!([reader.as_str(), "sh_revoked"].map(|token| scrape_with(&process, token).0), [403, 401]);
    }
}

#[tokio::test]
async fn the_metrics_listener_serves_every_series_without_a_token() {
    let world = World::new().await;
    world.endpoint("acme-orders", "*", "http://127.0.0.1:9/", &[]);
    let arguments = ["worker", "--listen", "127.0.0.1:0", "--metrics-listen", "127.0.0.1:0", "--log", "json"];
    let worker = world.start_with(&world.database_url, &arguments);
    let logged = async || world.log().lines().find(|line| line.contains("serving metrics")).map(str::to_owned);
    let line = eventually(DEADLINE, logged).await;
    let address = line.split('"').find(|part| part.starts_with("127.0.0.1:")).unwrap();

    let text = crate::http::request("GET", &format!("http://{address}/metrics"), &[], b"").body;
    assert!(text.contains(r#"surehook_endpoint_pending{endpoint="acme-orders"} 0"#), "{text}");
    assert_eq!(worker.get("/metrics").await.0, 404);
}

#[tokio::test]
async fn metrics_used_by_the_rules_and_the_dashboard_exist() {
    let world = World::new().await;
    let server = world.serve();
    let (status, text) = server.get("/metrics").await;
    assert_eq!(status, 200);
    let shown = named(&text);
    for (what, watched) in [("rules", named(RULES)), ("dashboard", named(DASHBOARD))] {
        assert!(watched.len() >= 5, "{what}: {watched:?}");
        let missing: Vec<&&str> = watched.difference(&shown).collect();
        assert!(missing.is_empty(), "the {what} watch what no scrape has: {missing:?}");
    }
    serde_json::from_str::<serde_json::Value>(DASHBOARD).unwrap();
    // No sample twice.
    let samples: Vec<&str> = text
        .lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| line.rsplit_once(' '))
        .map(|x| x.0)
        .collect();
    assert_eq!(samples.iter().collect::<BTreeSet<_>>().len(), samples.len());
}

#[tokio::test]
async fn promtool_objects_only_to_outbox_pending_count() {
    if !surehook_testkit::prerequisite::programs(&["promtool"]) {
        return;
    }
    let world = World::new().await;
    let server = world.serve();
    let (_, text) = server.get("/metrics").await;
    let mut promtool = Command::new("promtool");
    let mut child = promtool
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let violations = String::from_utf8(output.stderr).unwrap();
    // The one name that is fixed from outside ends like a histogram's count.
    for line in violations.lines() {
        assert!(line.starts_with("outbox_pending_count "), "{violations}");
    }
}

#[test]
fn the_alert_rules_pass_their_tests() {
    if !surehook_testkit::prerequisite::programs(&["promtool"]) {
        return;
    }
    let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");
    for arguments in [["check", "rules", "prometheus-rules.yml"], ["test", "rules", "prometheus-rules-test.yml"]] {
        let output = Command::new("promtool").args(arguments).current_dir(deploy).output().unwrap();
        let message = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{message}");
    }
}

const DOCUMENT: &str = include_str!("../../../../docs/reference/metrics.md");

/// The values that docs/reference/metrics.md lists for the labels of a metric.
fn documented_values(metric: &str) -> Vec<&'static str> {
    let (_, section) = DOCUMENT.split_once("\n## Label values\n").unwrap();
    let start = format!("| `{metric}` |");
    let row = section.lines().find_map(|line| line.strip_prefix(start.as_str())).unwrap_or_default();
    row.split('`').skip(1).step_by(2).collect()
}

/// A sample of a scrape: name of the series, labels, value.
type Sample = (String, Vec<(String, String)>, f64);

fn samples(text: &str) -> Vec<Sample> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    lines
        .map(|line| {
            let (series, value) = line.rsplit_once(' ').unwrap();
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            let pairs = labels.trim_end_matches('}').split(',').filter(|pair| !pair.is_empty());
            let pair = |pair: &str| {
                let (name, value) = pair.split_once('=').unwrap();
                (name.to_owned(), value.trim_matches('"').to_owned())
            };
            (name.to_owned(), pairs.map(pair).collect(), value.parse().unwrap())
        })
        .collect()
}

/// The value of a metric without labels.
fn value(text: &str, name: &str) -> f64 {
    samples(text)
        .into_iter()
        .find(|sample| sample.0 == name && sample.1.is_empty())
        .unwrap_or_else(|| panic!("{name}"))
        .2
}

#[tokio::test]
async fn documented_metrics_and_label_values_cover_a_scrape() {
    let world = World::new().await;
    let server = world.serve();
    let url = world.repository(&server, "app");
    let ci = Receiver::accepting().await;
    world.endpoint("ci", "app", &ci.url("/"), &[]);
    let work = world.checkout(&url).await;
    work.commit("file", "1").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    world.drained().await;
    let (_, text) = scrape_with(&server, &token(&world, "--admin"));
    // The generator would miss a metric that is defined outside the module `telemetry`.
    for (name, _) in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')) {
        assert!(named(DOCUMENT).contains(name), "docs/reference/metrics.md lacks {name}");
    }
    for (series, labels, _) in samples(&text) {
        for (name, value) in &labels {
            let is_known = match (series.as_str(), name.as_str()) {
                (_, "le" | "version" | "endpoint" | "type") => true,
                // The kinds and severities in the runbook are generated.
                ("surehook_alerts_open" | "surehook_problems", _) => true,
                _ => documented_values(&series).contains(&value.as_str()),
            };
            assert!(is_known, "docs/reference/metrics.md lacks {series}: {name}={value}");
        }
    }
}

#[tokio::test]
async fn due_age_grows_without_workers_and_resets_after_a_drain() {
    let world = World::new().await;
    let server = world.serve();
    world.until("a worker", "SELECT count(*) FROM outbox_workers WHERE heartbeat >= 2").await;
    // Another one is killed; that of the server is kept from its heartbeat, and so from working, by a lock.
    let killed = world.start_with(&world.database_url, &["worker", "--listen", "127.0.0.1:0"]);
    world.until("two workers", "SELECT (count(*) = 2)::integer::bigint FROM outbox_workers WHERE heartbeat >= 2").await;
    killed.signal("KILL");
    let mut lock = world.database.client().await;
    let holder = lock.transaction().await.unwrap();
    holder.execute("SELECT FROM outbox_workers FOR UPDATE", &[]).await.unwrap();
    let scrape = async || {
        let (status, text) = server.get("/metrics").await;
        assert_eq!(status, 200, "{text}");
        text
    };
    let nobody = eventually(DEADLINE, async || {
        let text = scrape().await;
        (value(&text, "surehook_workers_alive") == 0.0).then_some(text)
    })
    .await;
    assert_eq!(value(&nobody, "surehook_outbox_oldest_due_age_seconds"), 0.0, "nothing is due");
    let ci = Receiver::accepting().await;
    world.endpoint("ci", "*", &ci.url("/"), &[]);
    world
        .sql
        .batch_execute(
            "SELECT outbox_enqueue('Happened', 'key-' || n, convert_to('{}', 'UTF8')) FROM generate_series(1, 3) AS n",
        )
        .await
        .unwrap();
    let first = value(&scrape().await, "surehook_outbox_oldest_due_age_seconds");
    let text = eventually(DEADLINE, async || {
        let text = scrape().await;
        (value(&text, "surehook_outbox_oldest_due_age_seconds") >= first + 2.0).then_some(text)
    })
    .await;
    assert_eq!(value(&text, "surehook_outbox_lanes_due"), 3.0);
    assert_eq!(value(&text, "outbox_pending_count"), 3.0);
    assert!(value(&text, "surehook_outbox_oldest_pending_age_seconds") >= 2.0);
    holder.rollback().await.unwrap();
    world.drained().await;
    let text = scrape().await;
    for name in [
        "outbox_pending_count",
        "surehook_outbox_pending",
        "surehook_outbox_lanes_due",
        "surehook_outbox_lanes_with_work",
        "surehook_outbox_oldest_due_age_seconds",
        "surehook_outbox_oldest_pending_age_seconds",
    ] {
        assert_eq!(value(&text, name), 0.0, "{name}");
    }
}

#[tokio::test]
async fn old_transaction_and_its_dead_rows_are_reported() {
    let started = std::time::Instant::now();
    let world = World::new().await;
    let server = world.serve();
    let mut client = world.database.client().await;
    let old = client.build_transaction().isolation_level(tokio_postgres::IsolationLevel::RepeatableRead);
    let old = old.start().await.unwrap();
    old.query("SELECT count(*) FROM outbox_lanes", &[]).await.unwrap();
    let ci = Receiver::accepting().await;
    world.endpoint("ci", "*", &ci.url("/"), &[]);
    for _ in 0..50 {
        world.sql.batch_execute("SELECT outbox_enqueue('Happened', 'key', convert_to('{}', 'UTF8'))").await.unwrap();
    }
    world.drained().await;
    let dead = |text: &str| {
        let is_lanes = |labels: &[(String, String)]| labels.iter().any(|(_, table)| table == "outbox_lanes");
        let all = samples(text);
        all.into_iter().find(|(name, labels, _)| name == "surehook_database_dead_rows" && is_lanes(labels)).unwrap().2
    };
    let text = eventually(DEADLINE, async || {
        let (_, text) = server.get("/metrics").await;
        (dead(&text) >= 50.0 && value(&text, "surehook_database_oldest_transaction_seconds") >= 2.0).then_some(text)
    })
    .await;
    let age_s = value(&text, "surehook_database_oldest_transaction_seconds");
    assert!(age_s <= started.elapsed().as_secs_f64().ceil(), "no transaction is older than its database: {age_s}");
    // Autovacuum works while it is open, and in vain.
    world.sql.batch_execute("VACUUM outbox_lanes").await.unwrap();
    let still: i64 = world.count("SELECT n_dead_tup FROM pg_stat_user_tables WHERE relname = 'outbox_lanes'").await;
    assert!(still >= 50, "{still}");
    old.rollback().await.unwrap();
    eventually(DEADLINE, async || {
        // Repeated, because the worker's connections can report their dead rows after a VACUUM.
        world.sql.batch_execute("VACUUM outbox_lanes").await.unwrap();
        let (_, text) = server.get("/metrics").await;
        (dead(&text) == 0.0 && value(&text, "surehook_database_oldest_transaction_seconds") < 2.0).then_some(())
    })
    .await;
}
