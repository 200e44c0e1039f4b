//! Pages through expected builds. Each condition has an index, so a page does not read the builds between its rows.

use jiff::Timestamp;
use surehook_core::model::builds::ExpectationState;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError, Plan};
use uuid::Uuid;

use super::expected::{ExpectedBuild, from_row};
use super::rescues::IS_RESCUED;

const WAS_MISSED: &str = "(was_missed OR state = 'missing')";

/// Selects builds. All conditions that are set must match.
pub struct BuildSelection {
    /// The endpoints that have a deadline.
    pub endpoint_ids: Vec<Uuid>,
    /// One of them.
    pub only_endpoint_id: Option<Uuid>,
    pub repository_id: Option<Uuid>,
    /// A branch, a tag or a full ref name.
    pub ref_name: Option<String>,
    pub event_ids: Option<Vec<Uuid>>,
    pub subset: BuildSubset,
    pub since: Option<Timestamp>,
    /// The delivery time, event and endpoint of the previous page's last build.
    pub after: Option<(Timestamp, Uuid, Uuid)>,
}

/// A condition on the stored facts of a build.
#[derive(Clone, Copy, Debug)]
pub enum BuildSubset {
    All,
    InState(ExpectationState),
    /// Its commit, or the one that decided it, has had a failure or an error.
    MayHaveFailed,
    /// It was dismissed, or another commit decided it.
    Unbuilt,
    Missed,
    Rescued,
}

/// Lists builds, most recently delivered first.
pub async fn page(
    database: &Database,
    selection: &BuildSelection,
    limit: i64,
) -> Result<Vec<ExpectedBuild>, DatabaseError> {
    let BuildSelection { endpoint_ids, only_endpoint_id, repository_id, ref_name, event_ids, subset, since, after } =
        selection;
    // With the condition on `after_sha`, each of these matches a partial index.
    let is_in_subset = match subset {
        BuildSubset::All => "true".to_owned(),
        BuildSubset::InState(state) => format!("state = '{state}'"),
        BuildSubset::MayHaveFailed => "may_have_failed".to_owned(),
        BuildSubset::Unbuilt => "(state = 'dismissed' OR decided_by <> commit_sha)".to_owned(),
        BuildSubset::Missed => WAS_MISSED.to_owned(),
        BuildSubset::Rescued => format!("{IS_RESCUED} AND started_at IS NOT NULL"),
    };
    let sql = format!(
        "SELECT b.endpoint_id, b.event_id, b.delivery_id, b.repository_id, b.ref, b.after_sha, b.commit_sha,
                b.sequence, b.pushed_at, b.delivered_at, b.state, b.started_at, b.counted_from, b.interruptions,
                b.forge_read_at, b.forge_error, b.is_sent, b.rescued_at, b.rescue_obstacle,
                (SELECT name FROM repositories AS r WHERE r.repository_id = b.repository_id) AS repository,
                EXISTS (SELECT FROM remotes AS m
                         WHERE m.repository_id = b.repository_id AND m.connection_id IS NOT NULL) AS is_on_forge
           FROM expected_builds AS b
          WHERE (endpoint_id = ANY ($1)) IS TRUE AND after_sha <> '' AND {is_in_subset}
            AND ($2::timestamptz IS NULL OR delivered_at >= $2)
            AND ($3::timestamptz IS NULL OR delivered_at <= $3 AND (delivered_at, event_id, endpoint_id) < ($3, $4, $5))
            AND ($7::uuid IS NULL OR endpoint_id = $7)
            AND ($8::uuid IS NULL OR repository_id = $8)
            AND ($9::bytea IS NULL OR substr(ref, 1, 500) = substr($9, 1, 500))
            AND ($10::uuid[] IS NULL OR event_id = ANY ($10))
          ORDER BY delivered_at DESC, event_id DESC, endpoint_id DESC
          LIMIT $6"
    );
    let at = after.map(|key| key.0);
    let event_id = after.map(|key| key.1);
    let endpoint_id = after.map(|key| key.2);
    // A short name can stand for several refs, and the index has the builds of each in order.
    let full_names = match ref_name {
        Some(name) => ["", "refs/", "refs/heads/", "refs/tags/"].map(|prefix| Some(format!("{prefix}{name}"))).to_vec(),
        None => vec![None],
    };
    let mut builds = Vec::new();
    for name in &full_names {
        let name = name.as_deref().map(str::as_bytes);
        let params: Params<'_> = &[
            endpoint_ids,
            since,
            &at,
            &event_id,
            &endpoint_id,
            &limit,
            only_endpoint_id,
            repository_id,
            &name,
            event_ids,
        ];
        for row in Plan::Custom.query(database, &sql, params).await? {
            builds.push(from_row(&row)?);
        }
    }
    builds.sort_by_key(|build| std::cmp::Reverse((build.delivered_at, build.push.event_id, build.endpoint_id)));
    builds.truncate(usize::try_from(limit).unwrap_or_default());
    Ok(builds)
}

/// The event and endpoint of each build of these events that is or was missing.
pub async fn missed(database: &Database, event_ids: &[Uuid]) -> Result<Vec<(Uuid, Uuid)>, DatabaseError> {
    let sql = format!("SELECT event_id, endpoint_id FROM expected_builds WHERE event_id = ANY ($1) AND {WAS_MISSED}");
    let rows = Plan::Indexed.query(database, &sql, &[&event_ids]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}
