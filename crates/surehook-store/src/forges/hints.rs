//! The table `remote_hints`: each repository's time of last activity in the listing. A change makes a poll due.
//!
//! That time is only a hint, so it never postpones a poll.

use jiff::Timestamp;
use surehook_core::model::forges::ForgeRepository;
use surehook_core::model::forges::budget::blind_period;
use surehook_outbox::store::{DatabaseError, Sql};
use uuid::Uuid;

use super::Forge;

/// Whether a webhook has made the remote `m` due, as opposed to a rename or an adoption.
pub(crate) const IS_HOOKED: &str = "(m.signals > 0 AND m.last_hook_at > m.last_poll_at - interval '1 minute')";

/// The last time at which the remote `m` was known to lack the change that its running poll has found.
///
/// After a slow sweep, the previous poll can be hours ago. A listing narrows that down, less a minute for its lag, but
/// only if a listing or a webhook has shown the change. Otherwise the hint is evidently wrong.
pub(crate) fn unchanged_at() -> String {
    format!(
        "greatest(m.last_success_at, (
             SELECT CASE WHEN h.changed_at IS NOT NULL THEN h.unchanged_at
                         WHEN {IS_HOOKED} AND h.blind_until <= f.listed_at THEN f.last_success_at END - interval '1 minute'
               FROM remote_hints AS h, forges AS f
              WHERE h.repository_id = m.repository_id AND f.connection_id = m.connection_id))"
    )
}

/// Stores the hints of a listing, and makes the changed repositories due. `forge` is the state before that listing.
///
/// It also makes up to `rechecks` repositories due whose pushes the listing cannot show at present, unless a webhook
/// can be expected to.
pub async fn save(
    client: &impl Sql,
    forge: &Forge,
    listed: &[&ForgeRepository],
    rechecks: u64,
) -> Result<(), DatabaseError> {
    let id = forge.connection_id;
    let dated = listed.iter().filter_map(|found| Some((found.id, found.activity_at?)));
    let (upstream_ids, times): (Vec<i64>, Vec<Timestamp>) = dated.unzip();
    let blind_s = blind_period(forge.settings.kind).as_secs_f64();
    // A first hint is a change if it is newer than the last poll, as after an upgrade.
    let sql = "
        INSERT INTO remote_hints AS h (repository_id, activity_at, blind_until, changed_at)
        SELECT m.repository_id, n.activity_at, n.activity_at + make_interval(secs => $4),
               CASE WHEN m.is_cloned AND n.activity_at > m.last_success_at - interval '1 minute' THEN now() END
          FROM unnest($2::bigint[], $3::timestamptz[]) AS n (upstream_id, activity_at)
          JOIN remotes AS m ON m.connection_id = $1 AND m.upstream_id = n.upstream_id
         WHERE NOT EXISTS (SELECT FROM remote_hints AS known
                            WHERE known.repository_id = m.repository_id AND known.activity_at = n.activity_at)
         ORDER BY m.repository_id
            ON CONFLICT (repository_id) DO UPDATE
           SET activity_at = excluded.activity_at, blind_until = excluded.blind_until, has_changed = true, changed_at = now(),
               unchanged_at = CASE WHEN h.changed_at IS NOT NULL THEN h.unchanged_at
                                   WHEN h.blind_until <= $5 THEN $6::timestamptz END";
    client.execute(sql, &[&id, &upstream_ids, &times, &blind_s, &forge.listed_at, &forge.last_success_at]).await?;
    // A failing poll keeps its backoff. A skipped one stays changed, so the next listing makes it due.
    let sql = "
        WITH waiting AS (
            SELECT repository_id, m.last_poll_at, m.last_hook_at, h.changed_at, h.blind_until, h.has_changed
              FROM remotes AS m JOIN remote_hints AS h USING (repository_id)
             WHERE m.connection_id = $1 AND NOT m.paused AND m.next_poll_at > now()
               AND (m.failures = 0 OR m.problem = 'refs_missing')
        ), chosen AS (
            SELECT repository_id FROM waiting WHERE changed_at IS NOT NULL
             UNION
            (SELECT repository_id FROM waiting
              WHERE blind_until > $2 AND (has_changed OR NOT $3)
                AND coalesce(last_hook_at < now() - make_interval(secs => $4), true)
              ORDER BY has_changed DESC, last_poll_at LIMIT $5))
        UPDATE remotes SET next_poll_at = now()
         WHERE repository_id = ANY (ARRAY(
               SELECT repository_id FROM remotes WHERE repository_id = ANY (ARRAY(SELECT repository_id FROM chosen))
                  FOR NO KEY UPDATE SKIP LOCKED))";
    let has_hook = forge.last_hook_at.is_some();
    let rechecks = i64::try_from(if blind_s > 0.0 { rechecks } else { 0 }).unwrap_or(i64::MAX);
    client.execute(sql, &[&id, &forge.listed_at, &has_hook, &blind_s, &rechecks]).await.map(drop)
}

/// Records a successful poll that started at `started_at`. Returns whether a listing has found a change since then.
pub(crate) async fn clear(client: &impl Sql, id: Uuid, started_at: Timestamp) -> Result<bool, DatabaseError> {
    let sql = "UPDATE remote_hints SET changed_at = CASE WHEN changed_at > $2 THEN changed_at END
                WHERE repository_id = $1 AND changed_at IS NOT NULL
               RETURNING changed_at IS NOT NULL";
    let row = client.query_opt(sql, &[&id, &started_at]).await?;
    Ok(row.map(|row| row.try_get::<_, bool>(0)).transpose()? == Some(true))
}
