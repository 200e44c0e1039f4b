//! Receivers that keep their answers waiting, many at once, and a small pool of sessions.

use surehook_testkit::receiver::{Answer, Receiver};

use crate::world::World;

const RECEIVERS: usize = 50;
const SESSIONS_MAX: i64 = 5;
const PUSHES: usize = 5;

#[tokio::test]
async fn fifty_receivers_that_hang_hold_neither_sessions_nor_transactions() {
    let world = World::new().await;
    let config = world.data().join("small.toml");
    let settings = format!("[database]\nsessions_max = {SESSIONS_MAX}\n[worker]\npoll_ms = 100\n[stop]\ngrace_s = 2\n");
    std::fs::write(&config, settings).unwrap();
    let listen = ["serve", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()];
    let server = world.start_with(&world.database_url, &listen);
    let url = world.repository(&server, "app");
    let hanging = Receiver::start(|_| Answer::Hang).await;
    let quick = Receiver::accepting().await;
    world.endpoint("quick", "app", &quick.url("/"), &[]);
    world.endpoint("slow", "app", &hanging.url("/"), &["--timeout", "100s"]);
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
        let sessions = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'surehook'";
        // One more hears of new work.
        assert!(world.count(sessions).await <= SESSIONS_MAX + 1);
        let idle = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()
                     AND state LIKE 'idle in transaction%' AND clock_timestamp() - state_change > interval '1 second'";
        assert_eq!(world.count(idle).await, 0);
    }
    assert_eq!(hanging.requests().len(), RECEIVERS, "each has one request, and what follows waits behind it");
}
