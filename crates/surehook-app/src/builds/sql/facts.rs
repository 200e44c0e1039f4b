//! Gathers the facts that decide a build: updates, statuses, other sightings of their commits, and the end of the ref.

use std::collections::{BTreeSet, HashMap};

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::demand::Demand;
use surehook_core::model::builds::pull_request::number_in;
use surehook_core::model::builds::status::StatusOrigin;
use surehook_core::model::builds::{
    BuildFacts, BuildTarget, DeployedCommit, Ending, History, Report, Sighting, SightingKind, Update,
};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::{Database, DatabaseError, Plan, read_row, statement};
use surehook_store::forges::remotes::poll_periods;
use tokio_postgres::Row;
use uuid::Uuid;

use super::events::{IS_PUSH_TO_REF, inspect_pushes, updates};
use super::{demands, pull_request_changes, shared_pushes, statuses};

/// Whether surehook has stopped following the repository of the remote `m` for good.
pub(crate) const IS_UNFOLLOWED: &str =
    "(m.stopped IN ('gone', 'excluded') OR m.connection_id IS NULL AND m.upstream_id IS NOT NULL AND m.paused)";
/// The columns that [`report`] needs, of the status `s` and its origin `o`.
const REPORT_COLUMNS: &str =
    "s.status_id, s.sha, s.state, s.context, s.description, s.target_url, s.creator, s.created_at,
    s.is_skipped, coalesce(o.source, '') AS source, o.suite_id, o.run_id, o.branch, o.started_at,
    CASE WHEN o.is_release THEN 'release' ELSE o.trigger END AS trigger,
    coalesce(o.is_from_base, false) AS is_incidental, o.start_failure, o.event, o.path";
const LATEST_STATUSES_MAX: u32 = 200;
const LATEST_PUSHES_MAX: u32 = 100;
const SIGHTINGS_MAX: i64 = 10_000;
/// A forge's times are rounded, and each read corrects them by its own estimate of the forge's clock.
const FORGE_TIME_ERROR: SignedDuration = SignedDuration::from_secs(30);

/// Reads the facts about these pushes, which are to one ref. `later_max` limits the later pushes.
pub(crate) async fn read(
    database: &Database,
    pushes: &[&BuildTarget],
    later_max: Option<i64>,
) -> Result<BuildFacts, DatabaseError> {
    let mut facts = BuildFacts::default();
    let Some(&first) = pushes.iter().min_by_key(|push| push.order()) else { return Ok(facts) };
    let mut later_ids = BTreeSet::from_iter(pushes_with_statuses(database, first, later_max).await?);
    add_endings(database, first, &mut facts).await?;
    if number_in(&first.ref_name).is_some() {
        later_ids.extend(pull_request_changes::add_history(database, first, &mut facts).await?);
    }
    with_statuses(database, pushes, &later_ids, facts).await
}

/// Like [`read`], without later pushes and endings. That is enough for a build that has its own result. The targets
/// are of one repository, and either all pushes or all pull requests.
pub(crate) async fn read_own(database: &Database, pushes: &[&BuildTarget]) -> Result<BuildFacts, DatabaseError> {
    with_statuses(database, pushes, &BTreeSet::new(), BuildFacts::default()).await
}

/// Those of these repositories that have any status.
pub(crate) async fn reporting_repositories(database: &Database, ids: &[Uuid]) -> Result<Vec<Uuid>, DatabaseError> {
    // `LIMIT 1` makes this one lookup for each repository, however many statuses it has.
    statement!(
        LIST_REPORTING_REPOSITORIES = "
        SELECT id FROM (SELECT DISTINCT unnest($1::uuid[]) AS id) AS r,
               LATERAL (SELECT FROM commit_statuses WHERE repository_id = id LIMIT 1) AS s"
    );
    let rows = fetch_planned(Plan::Indexed, database, &LIST_REPORTING_REPOSITORIES, &[&ids]).await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Adds the updates, their statuses, and the facts that attribute those.
async fn with_statuses(
    database: &Database,
    pushes: &[&BuildTarget],
    later_ids: &BTreeSet<Uuid>,
    mut facts: BuildFacts,
) -> Result<BuildFacts, DatabaseError> {
    let Some(first) = pushes.first() else { return Ok(facts) };
    let own_ids = BTreeSet::from_iter(pushes.iter().map(|push| push.event_id));
    let mut all = updates(database, &Vec::from_iter(own_ids.union(later_ids).copied())).await?;
    undo_clock_error(pushes, &mut all, &mut facts);
    facts.demands = demands::of_targets(database, pushes).await?;

    let heads = pushes.iter().flat_map(|push| [&push.commit_sha, &push.after_sha]);
    let commits = BTreeSet::from_iter(all.iter().flat_map(Update::commits).chain(heads).map(String::as_str));
    add_statuses(database, first.repository_id, &Vec::from_iter(commits), &mut facts).await?;
    // The rest only decides whose the statuses are.
    if !facts.statuses.is_empty() {
        poll_periods::set_earliest_times(database, first.repository_id, &mut all).await?;
        let earlier = facts.demands.values().filter_map(Demand::earlier_commit);
        let heads = BTreeSet::from_iter(all.iter().map(|update| update.target.commit_sha.as_str()).chain(earlier));
        let heads = Vec::from_iter(heads);
        facts.sightings = sightings(database, first.repository_id, &heads).await?;
        facts.deployed = deployed_commits(database, first.repository_id, &heads).await?;
        shared_pushes::add(database, &mut all, &own_ids, &mut facts).await?;
    }
    for update in all {
        if later_ids.contains(&update.target.event_id) {
            facts.later.insert(update.target.order(), update.clone());
        }
        if own_ids.contains(&update.target.event_id) {
            facts.own.insert(update.target.event_id, update);
        }
    }
    Ok(facts)
}

/// Events keep their times after the database's clock was set back, so earlier pushes can appear to follow `pushes`.
/// Their sequence numbers show the true order, and `pushes` have corrected times.
fn undo_clock_error(pushes: &[&BuildTarget], updates: &mut Vec<Update>, facts: &mut BuildFacts) {
    let first_sequence = pushes.iter().map(|push| push.sequence).min().unwrap_or(0);
    updates.retain(|update| update.target.sequence >= first_sequence);
    facts.endings.retain(|(_, sequence), _| *sequence == 0 || *sequence >= first_sequence);
    let corrected: HashMap<Uuid, Timestamp> = pushes.iter().map(|push| (push.event_id, push.pushed_at)).collect();
    for update in updates {
        if let Some(&pushed_at) = corrected.get(&update.target.event_id) {
            update.target.pushed_at = update.target.pushed_at.min(pushed_at);
            update.earliest_at = update.earliest_at.min(pushed_at);
        }
    }
}

/// The history that the pushes to the same ref show, from this one up to the time `until`.
pub(crate) async fn history(
    database: &Database,
    push: &BuildTarget,
    until: Timestamp,
) -> Result<History, DatabaseError> {
    statement!(
        LIST_PUSHES_TO_REF = "SELECT event_id FROM surehook_push_events WHERE {IS_PUSH_TO_REF} AND created_at <= $4",
        IS_PUSH_TO_REF
    );
    let name = push.ref_name.as_bytes();
    let rows = fetch_planned(
        Plan::Indexed,
        database,
        &LIST_PUSHES_TO_REF,
        &[&push.repository_id, &push.pushed_at, &name, &until],
    )
    .await?;
    let event_ids = rows.iter().map(|row| row.try_get(0)).collect::<Result<Vec<Uuid>, _>>()?;
    let mut history = History::default();
    inspect_pushes(database, &event_ids, |_, _, push| history.add(&push)).await?;
    Ok(history)
}

/// The newest pushes to a ref from the time `since` on, whichever endpoints they were for.
pub(crate) async fn latest_pushes(
    database: &Database,
    repository_id: Uuid,
    ref_name: &str,
    since: Timestamp,
) -> Result<Vec<Update>, DatabaseError> {
    statement!(
        LIST_LATEST_PUSHES = "
        SELECT event_id FROM surehook_push_events WHERE {IS_PUSH_TO_REF} ORDER BY created_at DESC LIMIT {LATEST_PUSHES_MAX}",
        IS_PUSH_TO_REF,
        LATEST_PUSHES_MAX
    );
    let name = ref_name.as_bytes();
    let rows = fetch_planned(Plan::Indexed, database, &LIST_LATEST_PUSHES, &[&repository_id, &since, &name]).await?;
    let event_ids = rows.iter().map(|row| row.try_get(0)).collect::<Result<Vec<Uuid>, _>>()?;
    updates(database, &event_ids).await
}

/// The pushes to the ref, from this one on, that brought a commit with a status.
async fn pushes_with_statuses(
    database: &Database,
    first: &BuildTarget,
    limit: Option<i64>,
) -> Result<Vec<Uuid>, DatabaseError> {
    statement!(LIST_PUSHES_WITH_STATUSES = include_str!("facts_pushes_with_statuses.sql"), IS_PUSH_TO_REF);
    let name = first.ref_name.as_bytes();
    let rows = fetch_planned(
        Plan::Indexed,
        database,
        &LIST_PUSHES_WITH_STATUSES,
        &[&first.repository_id, &first.pushed_at, &name, &limit],
    )
    .await?;
    rows.iter().map(|row| Ok(row.try_get(0)?)).collect()
}

/// Adds the deletions of the ref, and the end of its repository. The ref's cursor also shows a deletion whose event was
/// skipped or has expired.
async fn add_endings(database: &Database, first: &BuildTarget, facts: &mut BuildFacts) -> Result<(), DatabaseError> {
    // In a JSON string the quotes would be escaped, so the text can only be the field.
    statement!(
        LIST_ENDINGS = r#"
        SELECT created_at, padded_sequence, false AS is_unfollowed FROM surehook_push_events
         WHERE {IS_PUSH_TO_REF} AND position('"deleted":true'::bytea IN payload) > 0
        UNION ALL
        SELECT NULL, NULL, false FROM repository_refs
         WHERE repository_id = $1 AND ref = $3 AND encode(value, 'hex') !~ '[^0]' AND seq > 0
        UNION ALL
        SELECT NULL, NULL, true FROM remotes AS m WHERE m.repository_id = $1 AND {IS_UNFOLLOWED}"#,
        IS_PUSH_TO_REF,
        IS_UNFOLLOWED
    );
    let name = first.ref_name.as_bytes();
    for row in
        fetch_planned(Plan::Indexed, database, &LIST_ENDINGS, &[&first.repository_id, &first.pushed_at, &name]).await?
    {
        let at = row.try_get::<_, Option<Timestamp>>("created_at")?.unwrap_or(Timestamp::MAX);
        let sequence = row.try_get::<_, Option<&str>>("padded_sequence")?.and_then(|text| text.parse().ok());
        let ending = if row.try_get("is_unfollowed")? { Ending::Unfollowed } else { Ending::RefDeleted };
        facts.endings.insert((at, sequence.unwrap_or_default()), ending);
    }
    Ok(())
}

/// The statuses of these commits, by commit and in the order of their ids.
pub async fn statuses_of(
    database: &Database,
    repository_id: Uuid,
    commits: &[&str],
) -> Result<HashMap<String, Vec<Report>>, DatabaseError> {
    let mut facts = BuildFacts::default();
    add_statuses(database, repository_id, commits, &mut facts).await?;
    Ok(facts.statuses)
}

/// The latest statuses of a repository.
pub(crate) async fn latest_statuses(database: &Database, repository_id: Uuid) -> Result<Vec<Report>, DatabaseError> {
    // `BETWEEN` selects the index `commit_statuses_by_repository`. With `=`, the index on the time alone would also
    // give this order. The planner chooses that one if a few repositories have most statuses, and then reads all of
    // them for a quiet repository.
    statement!(
        LIST_LATEST_STATUSES = "
        SELECT {REPORT_COLUMNS} FROM commit_statuses AS s LEFT JOIN status_origins AS o ON o.status_id = s.status_id
         WHERE s.repository_id BETWEEN $1 AND $1
         ORDER BY s.repository_id DESC, s.created_at DESC LIMIT {LATEST_STATUSES_MAX}",
        REPORT_COLUMNS,
        LATEST_STATUSES_MAX
    );
    fetch_planned(Plan::Indexed, database, &LIST_LATEST_STATUSES, &[&repository_id]).await?.iter().map(report).collect()
}

async fn add_statuses(
    database: &Database,
    repository_id: Uuid,
    commits: &[&str],
    facts: &mut BuildFacts,
) -> Result<(), DatabaseError> {
    // `OFFSET 0` keeps the subquery one lookup in `commit_statuses_by_commit` for each commit.
    statement!(
        LIST_STATUSES_OF_COMMITS = "
        SELECT {REPORT_COLUMNS}, s.forge_key IS NOT NULL AS is_from_forge
          FROM unnest($2::text[]) AS c (sha)
         CROSS JOIN LATERAL (SELECT status_id, sha, state, context, description, target_url, creator, created_at,
                                    forge_key, is_skipped
                               FROM commit_statuses WHERE repository_id = $1 AND sha = c.sha OFFSET 0) AS s
          LEFT JOIN status_origins AS o ON o.status_id = s.status_id
         ORDER BY s.status_id",
        REPORT_COLUMNS
    );
    for row in fetch_planned(Plan::Indexed, database, &LIST_STATUSES_OF_COMMITS, &[&repository_id, &commits]).await? {
        if row.try_get("is_from_forge")? {
            facts.time_error = FORGE_TIME_ERROR;
        }
        let report = report(&row)?;
        facts.statuses.entry(report.status.sha.clone()).or_default().push(report);
    }
    Ok(())
}

async fn deployed_commits(
    database: &Database,
    repository_id: Uuid,
    commits: &[&str],
) -> Result<Vec<DeployedCommit>, DatabaseError> {
    statement!(
        LIST_DEPLOYED_COMMITS = "
        SELECT sha, endpoint_id, context, last_status_id, requested_at FROM deployed_commits
         WHERE repository_id = $1 AND sha = ANY ($2)"
    );
    let rows = fetch_planned(Plan::Indexed, database, &LIST_DEPLOYED_COMMITS, &[&repository_id, &commits]).await?;
    rows.iter()
        .map(|row| Ok(read_row!(row => DeployedCommit { sha, endpoint_id, context, last_status_id, requested_at })))
        .collect()
}

fn report(row: &Row) -> Result<Report, DatabaseError> {
    let trigger = row.try_get::<_, Option<&str>>("trigger")?.and_then(|trigger| trigger.parse().ok());
    let start_failure = row.try_get::<_, Option<&str>>("start_failure")?.and_then(|failure| failure.parse().ok());
    let origin = read_row!(row => StatusOrigin {
        source, suite_id, run_id, branch, started_at, is_skipped, is_incidental, event, path;
        trigger, start_failure,
    });
    Ok(Report { status: statuses::from_row(row)?, origin })
}

/// The pushes and pull requests that name these commits, and the branches that had them before their first capture.
pub(crate) async fn sightings(
    database: &Database,
    repository_id: Uuid,
    commits: &[&str],
) -> Result<HashMap<String, Vec<Sighting>>, DatabaseError> {
    statement!(LIST_SIGHTINGS = include_str!("facts_sightings.sql"));
    let prefixes = Vec::from_iter(commits.iter().map(|sha| sha.get(..7).unwrap_or(sha)));
    let mut found: HashMap<String, Vec<Sighting>> = HashMap::new();
    for row in
        fetch_planned(Plan::Custom, database, &LIST_SIGHTINGS, &[&repository_id, &commits, &prefixes, &SIGHTINGS_MAX])
            .await?
    {
        let kind = match row.try_get("ref_name")? {
            Some(ref_name) => SightingKind::Pushed { ref_name },
            None if row.try_get("is_pull_request")? => SightingKind::PullRequest { branch: row.try_get("branch")? },
            None => SightingKind::Present,
        };
        let event_id = row.try_get::<_, Option<Uuid>>("event_id")?.unwrap_or_default();
        let sighting = read_row!(row => Sighting { expected_by; event_id, kind, at: row.try_get("created_at")? });
        found.entry(row.try_get("sha")?).or_default().push(sighting);
    }
    Ok(found)
}
