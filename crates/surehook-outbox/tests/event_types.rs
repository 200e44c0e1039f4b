//! Which events a list of event types selects, and what it costs to find its endpoint.

use crate::common::Outbox;
use crate::common::explain::{buffer_accesses, warm_plan};

/// More endpoints with the scope `*` than `outbox_subscribed_endpoints` compares one by one.
const CROWD: &str = "INSERT INTO endpoints (name, url, secret, event_types)
                     SELECT 'other' || n, 'http://receiver.invalid/', 's', '{unused.*}' FROM generate_series(1, 60) AS n";
const RELAYED: &str = "surehook.relay.github.pull_request";
const OWN: [&str; 3] = ["surehook.alert", "surehook.self_check", RELAYED];

/// Gives the endpoint `ci` these event types, and returns those of the events that it receives, once per match.
async fn selected(outbox: &Outbox, types: &[&str], events: &[&str]) -> Vec<String> {
    outbox.sql.execute("UPDATE endpoints SET event_types = $1 WHERE name = 'ci'", &[&types]).await.unwrap();
    let sql = "SELECT type FROM unnest($1::text[]) WITH ORDINALITY AS u (type, nth), outbox_matching_endpoints(type, 'id', 'a/b')
                ORDER BY nth";
    outbox.sql.query(sql, &[&events]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

#[tokio::test]
async fn globs_select_the_same_events_with_and_without_the_index() {
    let outbox = Outbox::new().await;
    let add =
        "INSERT INTO endpoints (name, url, secret, format) VALUES ('ci', 'http://receiver.invalid/', 's', 'github')";
    outbox.sql.batch_execute(add).await.unwrap();
    let long = "x".repeat(100);
    let long_globs = [format!("{long}a*"), format!("*b{long}")];
    let long_types = [format!("{long}a."), format!(".b{long}")];
    let cases: [(&[&str], &[&str], &[&str]); 17] = [
        (&["order.paid"], &["order.paid"], &["order.paid2", "order", "RepositoryPushed"]),
        (&["order.*"], &["order.", "order.paid", "order.item.added", "order.*"], &["order", "orders.x", "Order.x"]),
        (&["*.paid"], &["order.paid", "a.b.paid"], &["orderxpaid", "order.paid.late"]),
        (&["*.item.*"], &["order.item.added"], &["item.added"]),
        (&["order.*", "*.paid", "order.paid", "o*"], &["order.paid"], &["x"]),
        (&["*"], &["order.paid", "RepositoryPushed"], &OWN),
        (&["surehook.*", "*.alert", "**", "pull_*"], &["disk.alert"], &OWN),
        (&["Repository*", "*Pushed", "pu*", "**"], &["RepositoryMoved"], &["RepositoryPushed"]),
        (&["surehook.alert", "pull_request", "x*"], &["surehook.alert", RELAYED], &["surehook.self_check"]),
        (&["tag_push", "x*"], &["RepositoryPushed"], &["y"]),
        (&["order.{paid,sent*}", "{a,b}.x"], &["order.paid", "order.sent.x", "b.x"], &["order.lost", "c.x", "bxx"]),
        (&["v?", "a[0-3]", "b[!0-3]", "c[*]"], &["v1", "a2", "b4", "c*", "a[0-3]"], &["v", "v10", "a4", "b2", "cx"]),
        (&["a_%*", "{b}+(c)|^$.*"], &["a_%1", "b+(c)|^$.1"], &["ax%1", "a_1", "bbc"]),
        (&[r"App\Events\*", r"{A,B}\d"], &[r"App\Events\Paid", r"A\d"], &["AppEvents*", "A1"]),
        (&["a[", "b{", "c[z-a]", "d*"], &["a[", "b{", "c[z-a]", "d1"], &["a", "b", "cz"]),
        (&["é*é"], &["été"], &["ete"]),
        (&[&long_globs[0], &long_globs[1]], &[&long_types[0], &long_types[1]], &[&long]),
    ];
    for setup in ["", CROWD, "UPDATE endpoints SET aggregate_group = 'a' WHERE name = 'ci'"] {
        outbox.sql.batch_execute(setup).await.unwrap();
        for (types, inside, outside) in cases {
            assert_eq!(selected(&outbox, types, &[inside, outside].concat()).await, inside, "{types:?} after {setup}");
        }
    }
}

#[tokio::test]
async fn the_index_finds_an_endpoint_without_event_types_and_no_removed_one() {
    let outbox = Outbox::new().await;
    outbox.sql.batch_execute(CROWD).await.unwrap();
    let change = "UPDATE endpoints SET event_types = NULL WHERE name IN ('other1', 'other2');
                  UPDATE endpoints SET state = 'removed' WHERE name = 'other2'";
    outbox.sql.batch_execute(change).await.unwrap();
    let sql = "SELECT array_agg(name) FROM outbox_matching_endpoints('T', 'a', 'a') JOIN endpoints USING (endpoint_id)";
    assert_eq!(outbox.sql.query_one(sql, &[]).await.unwrap().get::<_, Vec<String>>(0), ["other1"]);
}

/// Buffer accesses do not depend on the machine's load. A deeper index can add one per lookup.
#[tokio::test]
async fn the_cost_of_a_match_does_not_grow_with_the_event_types() {
    let outbox = Outbox::isolated().await;
    let insert = "
        INSERT INTO endpoints (name, url, secret, aggregate_group, event_types)
        SELECT kind || n, 'http://receiver.invalid/', 's', grp, types FROM generate_series($1::integer, $2) AS n,
               LATERAL (VALUES ('exact', NULL, ARRAY['a' || n || '.b' || n, 'other']), ('prefix', NULL, ARRAY['a' || n || '.*']),
                               ('suffix', NULL, ARRAY['*.b' || n]), ('scoped', 'c' || n, ARRAY['a*'])) AS v (kind, grp, types)";
    let explain = "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON)
        SELECT s.endpoint_id FROM generate_series(1, 100) AS n, outbox_subscribed_endpoints('a' || n || '.b' || n, 'id', 'c' || n || '/x') AS s";
    outbox.sql.batch_execute("SET jit = off").await.unwrap();
    let mut costs = Vec::new();
    for (first, last) in [(1, 250), (251, 2_500)] {
        outbox.sql.execute(insert, &[&first, &last]).await.unwrap();
        outbox.sql.batch_execute("ANALYZE endpoints").await.unwrap();
        let plan = warm_plan(&outbox.sql, explain).await;
        assert_eq!(plan["Actual Rows"].as_f64(), Some(400.0), "{plan:#}");
        costs.push(buffer_accesses(&plan));
    }
    assert!(costs[1] <= 2 * costs[0] && costs[1] < 100 * 100, "buffer accesses for 100 events: {costs:?}");
}
