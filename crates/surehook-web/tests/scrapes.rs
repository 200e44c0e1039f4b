//! A scrape waits for a database that is slow but responds.

use std::time::Duration;

use serde_json::json;

use crate::problems::observed_app;

/// Each is first read by another query of a scrape, in this order.
const TABLES: [&str; 6] = ["outbox_retention_pins", "outbox_dlq", "expected_builds", "watches", "remotes", "alerts"];
/// Far below the limit for one query, which the sum for all tables exceeds.
const DELAY: Duration = Duration::from_millis(900);

#[tokio::test]
async fn the_time_limit_applies_to_each_query() {
    let test = observed_app().await;
    let token = test.token(json!({ "is_admin": true })).await;
    test.execute("BEGIN").await;
    for table in TABLES.into_iter().rev() {
        test.execute(&format!("SAVEPOINT before_{table}; LOCK TABLE {table}")).await;
    }
    let release_in_turn = async {
        for table in TABLES {
            let waiting = format!(
                "SELECT FROM pg_locks WHERE relation = '{table}'::regclass AND pg_backend_pid() = ANY (pg_blocking_pids(pid))"
            );
            test.until(&format!("EXISTS ({waiting})")).await;
            tokio::time::sleep(DELAY).await;
            test.execute(&format!("ROLLBACK TO before_{table}")).await;
        }
    };
    let (slow, ()) = tokio::join!(test.call(&token, "GET", "/metrics", None), release_in_turn);
    assert_eq!(slow.status, 200, "{}", String::from_utf8_lossy(&slow.body));
}
