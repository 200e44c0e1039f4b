//! The table `remote_hints`: each repository's time of last activity in the listing. A change makes a poll due.
//!
//! That time is only a hint, so it never postpones a poll.

use jiff::Timestamp;
use surehook_core::model::forges::ForgeRepository;
use surehook_core::model::forges::budget::blind_period;
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, fragment, statement};
use uuid::Uuid;

use super::Forge;

/// Whether a webhook has made the remote `m` due, as opposed to a rename or an adoption.
pub(crate) const IS_HOOKED: &str = "(m.signals > 0 AND m.last_hook_at > m.last_poll_at - interval '1 minute')";

/// The last time at which the remote `m` was known to lack the change that its running poll has found.
///
/// After a slow sweep, the previous poll can be hours ago. A listing narrows that down, less a minute for its lag, but
/// only if a listing or a webhook has shown the change. Otherwise the hint is evidently wrong.
pub(crate) const UNCHANGED_AT: Fragment = fragment!(
    "
    greatest(m.last_success_at, (
        SELECT CASE WHEN h.changed_at IS NOT NULL THEN h.unchanged_at
                    WHEN {IS_HOOKED} AND h.blind_until <= f.listed_at THEN f.last_success_at END - interval '1 minute'
          FROM remote_hints AS h, forges AS f
         WHERE h.repository_id = m.repository_id AND f.connection_id = m.connection_id))",
    IS_HOOKED
);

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
    statement!(SAVE_HINTS = include_str!("sql/hints_save.sql"));
    client.run(&SAVE_HINTS, &[&id, &upstream_ids, &times, &blind_s, &forge.listed_at, &forge.last_success_at]).await?;
    statement!(REQUEST_POLLS = include_str!("sql/hints_request_polls.sql"));
    let has_hook = forge.last_hook_at.is_some();
    let rechecks = i64::try_from(if blind_s > 0.0 { rechecks } else { 0 }).unwrap_or(i64::MAX);
    client.run(&REQUEST_POLLS, &[&id, &forge.listed_at, &has_hook, &blind_s, &rechecks]).await.map(drop)
}

/// Records a successful poll that started at `started_at`. Returns whether a listing has found a change since then.
pub(crate) async fn clear(client: &impl Sql, id: Uuid, started_at: Timestamp) -> Result<bool, DatabaseError> {
    statement!(
        CLEAR_CHANGE = "
        UPDATE remote_hints SET changed_at = CASE WHEN changed_at > $2 THEN changed_at END
         WHERE repository_id = $1 AND changed_at IS NOT NULL
        RETURNING changed_at IS NOT NULL"
    );
    Ok(client.fetch_optional_value(&CLEAR_CHANGE, &[&id, &started_at]).await?.unwrap_or(false))
}
