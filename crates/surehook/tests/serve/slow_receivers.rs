//! Many hanging receivers with a small connection pool.

use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::world::World;

const RECEIVERS: usize = 50;
const CONNECTIONS_MAX: i64 = 5;
const PUSHES: usize = 2;

#[tokio::test]
async fn fifty_hanging_receivers_hold_no_connections_or_transactions() {
    let world = World::new().await;
    let config = world.data().join("small.toml");
    let settings =
        format!("[database]\nconnections_max = {CONNECTIONS_MAX}\n[worker]\npoll_ms = 100\n[shutdown]\ngrace_s = 2\n");
    std::fs::write(&config, settings).unwrap();
    let listen = ["serve", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()];
    let server = world.start_with(&world.database_url, &listen);
    let url = world.repository(&server, "app");
    let hanging = Receiver::start(|_| MockResponse::Hang).await;
    let quick = Receiver::accepting().await;
    world.endpoint("quick", "app", &quick.url("/"), &[]);
    world.endpoint("slow", "app", &hanging.url("/"), &["--timeout", "120s"]);
    let more = "INSERT INTO endpoints (name, url, aggregate_id, secret, allow_private, timeout_ms)
                SELECT name || '-' || n, url || n, aggregate_id, secret, allow_private, timeout_ms
                  FROM endpoints CROSS JOIN generate_series(2, $1::integer) AS n WHERE name = 'slow'";
    world.sql.execute(more, &[&i32::try_from(RECEIVERS).unwrap()]).await.unwrap();
    let work = world.checkout(&url).await;
    for n in 1..=PUSHES {
        work.commit("file", &n.to_string()).await;
        work.ok(["push", "-q", "origin", "HEAD:main"]).await;
        hanging.wait_for(RECEIVERS).await;
        quick.wait_for(n).await;
        for page in ["/readyz", "/metrics"] {
            assert_eq!(server.get(page).await.0, 200, "{page} beside {RECEIVERS} that hang");
        }
        let connections = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'surehook'";
        // The LISTEN connection is outside the pool.
        assert!(world.count(connections).await <= CONNECTIONS_MAX + 1);
        // A transaction that spanned one of the hanging requests would stay open for longer than this wait.
        let now: String = world.sql.query_one("SELECT clock_timestamp()::text", &[]).await.unwrap().get(0);
        let finished = format!(
            "SELECT (count(*) = 0)::integer::bigint FROM pg_stat_activity
             WHERE datname = current_database() AND backend_type = 'client backend' AND xact_start < '{now}'"
        );
        world.until("the end of all earlier transactions", &finished).await;
    }
    assert_eq!(hanging.requests().len(), RECEIVERS, "each has one request, and what follows waits behind it");
}
