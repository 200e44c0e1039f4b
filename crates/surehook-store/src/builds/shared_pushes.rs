//! Gathers the facts about refs that were pushed to one commit together, and so compete for its builds.

use surehook_core::model::builds::{BuildTarget, PUSHED_TOGETHER_WITHIN, SharedPush, Sighting, SightingKind, Update};
use surehook_outbox::internal::read_row;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError, Plan};

use super::facts::{self, IS_PUSH_TO_REF};
use crate::forges::remotes::poll_periods;

/// The most other pushes of a commit that are considered. Further refs can then share a build.
const RIVALS_MAX: usize = 10;
/// The builds of a ref that show how it is usually built.
const HISTORY_MAX: u32 = 20;

/// This push and the others of its commit that can have got its build. Empty if there is no other.
pub(super) async fn read(
    database: &Database,
    update: &Update,
    sightings: &[Sighting],
) -> Result<Vec<SharedPush>, DatabaseError> {
    let push = &update.target;
    let is_rival = |other: &&Sighting| {
        let SightingKind::Pushed { ref_name } = &other.kind else { return false };
        let is_expected_together =
            !other.expected_by.is_empty() && other.at.duration_since(push.pushed_at).abs() <= PUSHED_TOGETHER_WITHIN;
        let follows_special_branch = update.class.is_special_branch() && other.at >= push.pushed_at;
        *ref_name != push.ref_name && (is_expected_together || follows_special_branch)
    };
    let mut event_ids = Vec::from_iter(sightings.iter().filter(is_rival).take(RIVALS_MAX).map(|other| other.event_id));
    if event_ids.is_empty() || push.is_pull_request() {
        return Ok(Vec::new());
    }
    event_ids.push(push.event_id);
    let mut updates = facts::updates(database, &event_ids).await?;
    poll_periods::set_earliest_times(database, push.repository_id, &mut updates).await?;
    let mut pushes = Vec::new();
    for update in updates {
        pushes.extend(with_history(database, update).await?);
    }
    Ok(pushes)
}

async fn with_history(database: &Database, update: Update) -> Result<Option<SharedPush>, DatabaseError> {
    let other_ref_was_built = "o.state = 'finished' AND o.commit_sha = h.commit_sha AND o.ref <> $3::bytea";
    let sql = format!(
        "WITH history AS MATERIALIZED (
             SELECT endpoint_id, commit_sha FROM expected_builds
              WHERE repository_id = $1::uuid AND started_at IS NOT NULL AND state = 'finished' AND ref = $3::bytea
                AND decided_by = commit_sha AND pushed_at < $2::timestamptz
              ORDER BY pushed_at DESC LIMIT {HISTORY_MAX}
         ), passed AS MATERIALIZED (
             -- The contexts of each of those commits without a failure. The previous head replaces an empty history.
             SELECT s.contexts
               FROM (SELECT commit_sha FROM history UNION SELECT $5::text WHERE NOT EXISTS (SELECT FROM history)) AS h,
                    LATERAL (SELECT array_agg(DISTINCT context) AS contexts FROM commit_statuses
                              WHERE repository_id = $1 AND sha = h.commit_sha
                             HAVING bool_and(state IN ('pending', 'success'))) AS s
         )
         SELECT ARRAY(SELECT endpoint_id FROM expected_builds
                       WHERE event_id = $4 AND state <> 'dismissed' AND coalesce(decided_by = commit_sha, true)) AS expected_by,
                (SELECT min(created_at) FROM surehook_push_events WHERE {IS_PUSH_TO_REF} AND created_at > $2) AS replaced_at,
                ARRAY(SELECT DISTINCT s.context FROM history AS h
                        JOIN commit_statuses AS s ON s.repository_id = $1 AND s.sha = h.commit_sha
                       WHERE NOT EXISTS (SELECT FROM expected_builds AS o
                                          WHERE {other_ref_was_built} AND o.ref BETWEEN 'refs/tags/' AND 'refs/tags0')) AS contexts,
                ARRAY(SELECT context FROM passed, unnest(passed.contexts) AS context
                       GROUP BY context HAVING count(*) = (SELECT count(*) FROM passed)) AS constant_contexts,
                ARRAY(SELECT DISTINCT h.endpoint_id FROM history AS h
                       WHERE NOT EXISTS (SELECT FROM expected_builds AS o
                                          WHERE {other_ref_was_built} AND o.endpoint_id = h.endpoint_id AND o.sequence > 0)) AS built_alone_by"
    );
    let BuildTarget { repository_id, pushed_at, ref_name, event_id, .. } = &update.target;
    let name = ref_name.as_bytes();
    let params: Params<'_> = &[repository_id, pushed_at, &name, event_id, &update.previous_head];
    let Some(row) = Plan::Indexed.query(database, &sql, params).await?.pop() else { return Ok(None) };
    let contexts: Vec<String> = row.try_get("contexts")?;
    let usual_contexts = contexts.iter().map(|context| context.to_lowercase()).collect();
    Ok(Some(
        read_row!(row => SharedPush { expected_by, replaced_at, built_alone_by, constant_contexts; update, usual_contexts }),
    ))
}
