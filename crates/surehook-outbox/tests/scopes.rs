//! Which aggregates a list of scopes includes, and what it costs to find its endpoint.

use surehook_outbox::model::endpoint::EndpointChange;
use surehook_outbox::model::scope::{Scope, Selector};
use surehook_outbox::store::endpoints::endpoint_rows;

use crate::common::Outbox;
use crate::common::explain::{buffer_accesses, warm_plan};

fn globs(globs: &[&str]) -> EndpointChange {
    let scopes = globs.iter().map(|glob| Selector::Pattern((*glob).into())).collect();
    EndpointChange { url: Some("https://ci.example.com/".into()), scopes: Some(scopes), ..EndpointChange::default() }
}

/// The endpoint's scope includes these of the names, each once. The id of an aggregate is `id:NAME`.
async fn included(outbox: &Outbox, names: &[&str]) -> Vec<String> {
    let sql = "SELECT name FROM unnest($1::text[]) WITH ORDINALITY AS u (name, nth),
                                outbox_matching_endpoints('T', 'id:' || name, name) ORDER BY nth";
    outbox.sql.query(sql, &[&names]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

#[tokio::test]
async fn globs_match_as_in_filters() {
    let outbox = Outbox::new().await;
    let session = outbox.database.session().await.unwrap();
    endpoint_rows::add(&session, "ci", "native", globs(&["*"])).await.unwrap();
    let long = "x".repeat(600);
    let (long_group, long_glob, in_long) = (format!("{long}/*"), format!("{long}/a*"), format!("{long}/app"));
    let cases: [(&[&str], &[&str], &[&str]); 13] = [
        (&["team/*"], &["team/a", "team/sub/a"], &["team", "teams/a", "x/team/a", "Team/a"]),
        (&["team/svc-*"], &["team/svc-", "team/svc-a", "team/svc-a/b"], &["team/svc", "team/x/svc-a"]),
        (&["team/*", "team/svc-*", "*-a"], &["team/svc-a", "b-a"], &["b-ab", "(multiple)/x"]),
        (&["*/ci"], &["a/ci", "a/b/ci"], &["ci", "a/ci2"]),
        (&["**/ci"], &["ci", "a/b/ci"], &["xci"]),
        (&["team/**/ci"], &["team/ci", "team/a/b/ci"], &["team/xci"]),
        (&["{web,api}/v?"], &["web/v1", "api/v2"], &["web/v", "web/v10", "ops/v1"]),
        (&["a[0-3x-]", "b[!0-3]"], &["a2", "ax", "a-", "b4"], &["a4", "b2"]),
        (&["*.a+(b)|_%"], &["x.a+(b)|_%"], &["xxa+(b)|_%", "x.aab", "x.a+(b)|xx"]),
        (&[r"a\*/*"], &["a*/b"], &["ab/b"]),
        (&["équipe/é*"], &["équipe/été"], &["equipe/été"]),
        (&[&long_group], &[&in_long], &[&long]),
        (&[&long_glob], &[&in_long], &[&long]),
    ];
    for (scopes, inside, outside) in cases {
        let saved = endpoint_rows::update(&session, "ci", globs(scopes)).await.unwrap();
        assert_eq!(Some(saved.scopes), globs(scopes).scopes);
        assert_eq!(included(&outbox, &[inside, outside].concat()).await, inside, "{scopes:?}");
    }
    for invalid in [&[][..], &["a["], &["a[]"], &["[z-a]"], &["{a"], &["a}"], &["{a,{b}}"], &["a\\"]] {
        assert!(endpoint_rows::update(&session, "ci", globs(invalid)).await.is_err(), "{invalid:?}");
    }
}

#[tokio::test]
async fn a_program_that_knows_one_scope_never_widens_a_list() {
    let outbox = Outbox::new().await;
    let session = outbox.database.session().await.unwrap();
    let scopes = vec![Selector::Aggregate("id:old".into()), Selector::Pattern("web/*".into())];
    let change = EndpointChange { scopes: Some(scopes), ..globs(&[]) };
    let added = endpoint_rows::add(&session, "ci", "native", change).await.unwrap();
    assert_eq!((added.aggregate_id, added.aggregate_group.as_deref()), (None, Some("(multiple)")));
    let written_back = EndpointChange { scope: Some(Scope::Group("(multiple)".into())), ..EndpointChange::default() };
    endpoint_rows::update(&session, "ci", written_back).await.unwrap();
    let names = ["old", "new", "web/a", "team/a"];
    assert_eq!(included(&outbox, &names).await, ["old", "web/a"]);
    assert_eq!(endpoint_rows::resubscribe(&session, &["id:old".into()], "id:new").await.unwrap(), ["ci"]);
    assert_eq!(included(&outbox, &names).await, ["new", "web/a"]);

    outbox.sql.batch_execute("UPDATE endpoints SET aggregate_group = 'team'").await.unwrap();
    assert_eq!(included(&outbox, &names).await, ["team/a"]);
    let stored = endpoint_rows::find(&session, "ci").await.unwrap().scopes;
    assert_eq!(stored, [Selector::from(Scope::Group("team".into()))]);

    endpoint_rows::update(&session, "ci", globs(&["t*"])).await.unwrap();
    endpoint_rows::remove(&outbox.database, "ci").await.unwrap();
    assert!(included(&outbox, &names).await.is_empty());
}

/// Buffer accesses do not depend on the machine's load. A deeper index can add one per lookup.
#[tokio::test]
async fn the_cost_of_a_match_does_not_grow_with_the_endpoints() {
    let outbox = Outbox::isolated().await;
    let insert = "
        INSERT INTO endpoints (name, url, secret, aggregate_id, aggregate_group, scopes)
        SELECT kind || n, 'http://receiver.invalid/', 's', id, grp, scopes FROM generate_series($1::integer, $2) AS n,
               LATERAL (VALUES ('exact', 'id' || n, NULL, NULL), ('group', NULL, 'c' || n, NULL),
                               ('list', NULL, '(multiple)', jsonb_build_array(
                                    jsonb_build_object('aggregate_id', 'id' || n),
                                    jsonb_build_object('prefix', 'c' || n || '/svc-', 'regex', '^.*$')))) AS v (kind, id, grp, scopes)";
    let explain = "EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON)
        SELECT count(*) FROM generate_series(1, 100) AS n, outbox_subscribed_endpoints('T', 'id' || n, 'c' || n || '/svc-a')";
    outbox.sql.batch_execute("SET jit = off").await.unwrap();
    let mut costs = Vec::new();
    for (first, last) in [(1, 400), (401, 4_000)] {
        outbox.sql.execute(insert, &[&first, &last]).await.unwrap();
        outbox.sql.batch_execute("ANALYZE endpoints").await.unwrap();
        let plan = warm_plan(&outbox.sql, explain).await;
        assert_eq!(plan["Plans"][0]["Actual Rows"].as_f64(), Some(300.0), "{plan:#}");
        costs.push(buffer_accesses(&plan));
    }
    assert!(costs[1] <= 2 * costs[0] && costs[1] < 100 * 100, "buffer accesses for 100 events: {costs:?}");
}
