//! Applies the current scopes and filters of endpoints to the pushes and pull requests that they have received.

use std::collections::{BTreeSet, HashMap};

use surehook_core::model::builds::BuildTarget;
use surehook_core::model::builds::demand::{BuildRules, DeliveredChange, Demand};
use surehook_outbox::store::monitoring::endpoint_checks::{BuildFilterBatch, build_filter_batches, build_filters};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, admission, statement};
use surehook_store::forges::reports::bodies::listed_commits;
use uuid::Uuid;

use super::events::inspect_pushes;
use super::pull_request_changes;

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
    batch: &BuildFilterBatch,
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
) -> Result<Vec<BuildFilterBatch>, DatabaseError> {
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
    build_filter_batches(&database.session().await?, &repository_id.to_string(), &name, &expecting).await
}

async fn rules(database: &Database, batch: &BuildFilterBatch) -> Result<Vec<(Uuid, BuildRules)>, DatabaseError> {
    let mut rules = Vec::new();
    for stored in build_filters(&database.session().await?, batch).await? {
        // An unreadable filter excuses no build.
        let filter = stored.filter.and_then(|json| serde_json::from_str(&json).ok()).unwrap_or_default();
        let pull_requests = stored.pull_requests.parse().unwrap_or_default();
        rules.push((stored.endpoint_id, BuildRules { is_in_scope: stored.is_in_scope, filter, pull_requests }));
    }
    Ok(rules)
}
