//! Applies the current scopes and filters of endpoints to the pushes and pull requests that they have received.

use std::collections::{BTreeSet, HashMap};

use surehook_core::model::builds::BuildTarget;
use surehook_core::model::builds::demand::{BuildRules, DeliveredChange, Demand};
use surehook_outbox::model::option_value::{OptionValue, UnknownOptions};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, admission, read_row, statement};
use surehook_store::forges::reports::bodies::listed_commits;
use uuid::Uuid;

use super::events::inspect_pushes;
use super::pull_request_changes;

/// The size of the filters that are read together.
const BATCH_BYTES: i64 = 1024 * 1024;

/// Endpoints whose filters fit in memory together.
struct FilterBatch {
    ids: Vec<Uuid>,
    are_in_scope: Vec<bool>,
}

/// By event and endpoint.
type Demands = HashMap<(Uuid, Uuid), Demand>;

/// What each endpoint with a deadline demands for these targets, which are the pushes or the pull requests of one
/// repository.
pub(crate) async fn of_targets(database: &Database, targets: &[&BuildTarget]) -> Result<Demands, DatabaseError> {
    let mut demands = Demands::new();
    let Some(first) = targets.first() else { return Ok(demands) };
    let event_ids = Vec::from_iter(targets.iter().map(|target| target.event_id));
    for batch in batches(database, first.repository_id, &event_ids).await? {
        demands.extend(admission::transient(of_batch(database, targets, &batch)).await?);
    }
    Ok(demands)
}

async fn of_batch(
    database: &Database,
    targets: &[&BuildTarget],
    batch: &FilterBatch,
) -> Result<Demands, DatabaseError> {
    let mut demands = Demands::new();
    let Some(first) = targets.first() else { return Ok(demands) };
    let event_ids = Vec::from_iter(targets.iter().map(|target| target.event_id));
    let rules = rules(database, batch).await?;
    let listed = listed_commits(&database.session().await?, first.repository_id, &event_ids).await?;
    let mut decide = |event_id: Uuid, change: DeliveredChange<'_>| {
        for (endpoint_id, rules) in &rules {
            let key = (event_id, *endpoint_id);
            let change = match (change, listed.get(&key)) {
                (DeliveredChange::Push(push), Some(commits)) => DeliveredChange::ListedPush(push, commits),
                _ => change,
            };
            demands.insert(key, rules.demand(change));
        }
    };
    // A missing build outlasts its event.
    for target in targets {
        let change =
            if target.is_pull_request() { DeliveredChange::Unknown } else { DeliveredChange::PushTo(&target.ref_name) };
        decide(target.event_id, change);
    }
    if targets.iter().any(|target| target.is_pull_request()) {
        for (event_id, facts) in pull_request_changes::facts(database, &event_ids).await? {
            decide(event_id, DeliveredChange::PullRequest(&facts));
        }
    } else if rules.iter().any(|(_, rules)| !rules.filter.options().is_empty()) {
        inspect_pushes(database, &event_ids, |event_id, _, push| decide(event_id, DeliveredChange::Push(&push)))
            .await?;
    }
    Ok(demands)
}

/// The commits other than its head on which a status can count for a push, at any endpoint.
pub(crate) async fn earlier_commits(
    database: &Database,
    push: &BuildTarget,
) -> Result<BTreeSet<String>, DatabaseError> {
    let demands = of_targets(database, &[push]).await?;
    Ok(demands.values().filter_map(Demand::earlier_commit).map(str::to_owned).collect())
}

/// Whether the endpoint gets the forge's own body of a push, and that lists no commits.
pub(crate) async fn lists_no_commits(
    database: &Database,
    push: &BuildTarget,
    endpoint_id: Uuid,
) -> Result<bool, DatabaseError> {
    let listed = listed_commits(&database.session().await?, push.repository_id, &[push.event_id]).await?;
    Ok(listed.get(&(push.event_id, endpoint_id)).is_some_and(Vec::is_empty))
}

/// The endpoints that cover the repository, or that expect a build of one of these events.
async fn batches(
    database: &Database,
    repository_id: Uuid,
    event_ids: &[Uuid],
) -> Result<Vec<FilterBatch>, DatabaseError> {
    statement!(
        READ_EXPECTING_ENDPOINTS = "
        SELECT name, ARRAY(SELECT DISTINCT endpoint_id FROM expected_builds WHERE event_id = ANY ($2))
          FROM repositories WHERE repository_id = $1"
    );
    let Some(row) =
        fetch_planned(Plan::Indexed, database, &READ_EXPECTING_ENDPOINTS, &[&repository_id, &event_ids]).await?.pop()
    else {
        return Ok(Vec::new());
    };
    let name: String = row.try_get(0)?;
    let expecting: Vec<Uuid> = row.try_get(1)?;
    divide(database, &repository_id.to_string(), &name, &expecting).await
}

/// Divides the endpoints that expect builds, and whose scopes include an aggregate or that are among `others`.
async fn divide(
    database: &Database,
    aggregate_id: &str,
    aggregate_name: &str,
    others: &[Uuid],
) -> Result<Vec<FilterBatch>, DatabaseError> {
    statement!(
        DIVIDE_FILTERS = "
        WITH scoped AS MATERIALIZED (SELECT endpoint_id FROM outbox_scoped_endpoints($1, $2))
        SELECT array_agg(endpoint_id) AS ids,
               array_agg(endpoint_id IN (SELECT endpoint_id FROM scoped)) AS are_in_scope
          FROM (SELECT endpoint_id,
                       sum(coalesce(octet_length(routing ->> 'filter'), 0)) OVER (ORDER BY endpoint_id) AS bytes
                  FROM endpoints
                 WHERE endpoint_id = ANY (ARRAY(SELECT endpoint_id FROM scoped) || $3::uuid[])
                   AND expect_status IS NOT NULL) AS e
         GROUP BY bytes / $4::bigint"
    );
    let session = database.session().await?;
    let rows = session.fetch_all(&DIVIDE_FILTERS, &[&aggregate_id, &aggregate_name, &others, &BATCH_BYTES]).await?;
    rows.iter().map(|row| Ok(read_row!(row => FilterBatch { ids, are_in_scope }))).collect()
}

async fn rules(database: &Database, batch: &FilterBatch) -> Result<Vec<(Uuid, BuildRules)>, DatabaseError> {
    statement!(
        READ_RULES = "
        SELECT endpoint_id, is_in_scope, expect_pull_requests,
               -- The paths of a deploy hook say nothing about the builds that it waits for.
               CASE WHEN outbox_deploys(send) THEN (routing -> 'filter') - 'paths'
                    ELSE routing -> 'filter' END::text AS filter
          FROM unnest($1::uuid[], $2::boolean[]) AS b (endpoint_id, is_in_scope) JOIN endpoints USING (endpoint_id)"
    );
    let mut rules = Vec::new();
    for row in database.session().await?.fetch_all(&READ_RULES, &[&batch.ids, &batch.are_in_scope]).await? {
        // An unreadable filter or choice excuses no build.
        let stored: Option<&str> = row.try_get("filter")?;
        let filter = stored.and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
        let pull_requests = OptionValue::read(&row, "expect_pull_requests", &mut UnknownOptions::default())?;
        let is_in_scope = row.try_get("is_in_scope")?;
        rules.push((row.try_get("endpoint_id")?, BuildRules { is_in_scope, filter, pull_requests }));
    }
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the test adds its rows with SQL")]
    async fn large_filters_are_read_in_batches() {
        let test_database = surehook_testkit::postgres::empty_database().await;
        let database = Database::connect(test_database.url(), "test", 2).unwrap();
        surehook_store::prepare(&database).await.unwrap();
        let add = "INSERT INTO endpoints (name, url, secret, expect_status, routing)
                   SELECT 'ci-' || n, 'http://receiver.invalid/', 's', '*', jsonb_build_object('filter', repeat('x', 600000))
                     FROM generate_series(1, 5) AS n";
        test_database.client().await.batch_execute(add).await.unwrap();

        let mut sizes = Vec::new();
        for batch in divide(&database, "a", "a", &[]).await.unwrap() {
            sizes.push(rules(&database, &batch).await.unwrap().len());
        }
        sizes.sort_unstable();
        assert_eq!(sizes, [1, 2, 2]);
    }
}
