//! A backfill selects the same events as enqueuing does, without reading other endpoints.

use jiff::Timestamp;
use surehook_outbox::model::endpoint::EndpointChange;
use surehook_outbox::model::scope::Selector;
use surehook_outbox::store::endpoints::endpoint_rows;
use surehook_outbox::store::jobs::Backfill;
use surehook_outbox::store::jobs::backfill::create_in;
use surehook_outbox::store::jobs::outdated::OutdatedPushes;
use surehook_outbox::store::{self, operate};
use uuid::Uuid;

use super::fixture::RATE;
use crate::common::Outbox;

const URL: &str = "http://127.0.0.1:9/";

fn selector(text: &str) -> Selector {
    match text.strip_prefix('!') {
        Some(excluded) => Selector::Exclusion(Box::new(selector(excluded))),
        None if text.starts_with("id:") => Selector::Aggregate(text.into()),
        None => Selector::Pattern(text.into()),
    }
}

#[tokio::test]
async fn stored_events_are_selected_by_the_rule_of_enqueuing() {
    let outbox = Outbox::new().await;
    let history = "
        CREATE OR REPLACE FUNCTION outbox_ignores_case(aggregate_name text) RETURNS boolean LANGUAGE sql STABLE
            RETURN $1 ILIKE 'forge/%';
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, created_at)
        SELECT gen_random_uuid(), type, 'id:' || name, name, 'id:' || name, '', now()
          FROM unnest('{Paid,RepositoryPushed,surehook.alert,surehook.relay.gitea.issues}'::text[]) AS type,
               unnest('{team,team/a,team/b,team/sub/a,teams/a,Team/a,forge/a,Forge/A,Forge/B,(multiple)/a}'::text[]) AS name";
    outbox.sql.batch_execute(history).await.unwrap();
    let matching =
        "SELECT event_id FROM outbox_events, outbox_matching_endpoints(event_type, aggregate_id, aggregate_name)
                     WHERE endpoint_id = $1 ORDER BY 1";
    let scopes = [
        "*",
        "id:team/a",
        "team/*",
        "team/sub/*",
        "forge/*",
        "*/a",
        "id:team team/a* forge/a*",
        "* !team/* !forge/b*",
        "team/* forge/* !id:team/a !*/b",
    ];
    // Each change adds to the earlier ones. A program that knows one scope leaves the list in place.
    let changes = [
        "event_types = NULL",
        "event_types = '{P*,surehook.alert}'",
        "owner = 'team'",
        "owner = NULL, format = 'gitea', event_types = '{push,issues}'",
        "state = 'paused', disabled_at = now()",
        "aggregate_id = NULL, aggregate_group = 'teams'",
    ];
    let session = outbox.database.session().await.unwrap();
    for (number, scopes) in scopes.into_iter().enumerate() {
        let name = format!("ci-{number}");
        let endpoint_id = outbox.endpoint(&name, URL, "").await;
        let settings = EndpointChange { scopes: Some(scopes.split(' ').map(selector).collect()), ..Default::default() };
        endpoint_rows::update(&session, &name, settings).await.unwrap();
        for change in changes {
            outbox.sql.execute(&format!("UPDATE endpoints SET {change} WHERE name = $1"), &[&name]).await.unwrap();
            let rows = outbox.sql.query(matching, &[&endpoint_id]).await.unwrap();
            let expected: Vec<Uuid> = rows.iter().map(|row| row.get(0)).collect();
            assert!(!expected.is_empty(), "{scopes}, {change}");
            let endpoint = store::endpoints::find(&outbox.database, &name).await.unwrap();
            let mut selected = operate::list_subscribed_events(&outbox.database, &endpoint, None, 100).await.unwrap();
            selected.sort();
            assert_eq!(selected, expected, "{scopes}, {change}");
        }
    }
}

#[tokio::test]
async fn a_backfill_does_not_read_other_endpoints_for_each_event() {
    const EVENTS: i64 = 50;
    const OTHERS: i64 = 1_000;
    let outbox = Outbox::new().await;
    outbox.record_numbered(&["team/app"], 0, EVENTS as usize).await;
    let listed =
        r#"aggregate_group = '(multiple)', scopes = '[{"glob": "team/a*", "prefix": "team/a", "regex": "^.*$"}]'"#;
    outbox.endpoint("ci", URL, listed).await;
    let copies = format!(
        "INSERT INTO endpoints (name, url, secret, aggregate_group, scopes)
         SELECT 'other-' || n, url, secret, aggregate_group, scopes FROM endpoints, generate_series(1, {OTHERS}) AS n;
         ANALYZE endpoints"
    );
    outbox.sql.batch_execute(&copies).await.unwrap();
    let endpoint = store::endpoints::find(&outbox.database, "ci").await.unwrap();

    let rows_read = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'endpoints'";
    let mut session = outbox.database.session().await.unwrap();
    let transaction = session.transaction().await.unwrap();
    let before: i64 = transaction.query_one(rows_read, &[]).await.unwrap().get(0);
    let backfill = Backfill { since: Timestamp::UNIX_EPOCH, rate: RATE };
    let job = create_in(&transaction, &endpoint, &backfill, OutdatedPushes::Send).await.unwrap();
    let after: i64 = transaction.query_one(rows_read, &[]).await.unwrap().get(0);
    assert_eq!(job.items_total, EVENTS);
    assert!((1..5 * OTHERS).contains(&(after - before)), "{} endpoints were read", after - before);
}
