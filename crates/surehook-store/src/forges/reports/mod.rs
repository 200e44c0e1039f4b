//! The table `forge_reports`: a forge's webhooks about ref updates. This file stores and expires them.
//!
//! [`audit`] serves the poll, [`captured`] the capture, and [`bodies`] the routing.

pub mod audit;
pub mod bodies;
pub mod captured;

use gix::ObjectId;
use surehook_core::model::forges::reports::ReportKind;
use surehook_forge::hooks::{BodyClaims, PushHook};
use surehook_git::remote::is_mirrored;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

use crate::repositories::cursors::REF_NAME_BYTES_MAX;

/// For each repository. The updates of further reports are reconstructed.
const PENDING_MAX: i64 = 2000;
/// For each repository. Further reports are stored without their bodies.
const PENDING_BYTES_MAX: i64 = 64 * 1024 * 1024;
const EXPIRED_PER_STATEMENT: u64 = 1000;

/// A repository in a forge, which may have no mirror yet.
#[derive(Clone, Copy, Debug)]
pub struct UpstreamKey {
    pub connection_id: Uuid,
    pub upstream_id: i64,
}

/// A verified webhook about a ref update.
pub struct NewReport<'a> {
    pub kind: ReportKind,
    pub push: &'a PushHook,
    /// The webhook is known to be about the repository of the mirror.
    pub is_identified: bool,
    /// The body to pass on.
    pub body: Option<(&'a [u8], BodyClaims)>,
}

/// Stores a report, unless it names no update of a branch or tag.
pub async fn insert(client: &impl Sql, key: UpstreamKey, report: &NewReport<'_>) -> Result<(), DatabaseError> {
    let NewReport { kind, push, is_identified, body } = report;
    let name = push.ref_name.as_deref().unwrap_or_default().as_bytes();
    let parse = |hex: &Option<String>| Some(stored_value(ObjectId::from_hex(hex.as_ref()?.as_bytes()).ok()?));
    let before = parse(&push.before);
    let after = parse(&push.after);
    let is_update = before != after && (after.is_some() || *kind == ReportKind::Create);
    if !is_update || !is_mirrored(name) || name.len() > REF_NAME_BYTES_MAX {
        return Ok(());
    }
    statement!(
        INSERT_REPORT = "
        INSERT INTO forge_reports (connection_id, upstream_id, ref, kind, old_value, new_value,
                                   pusher_name, pusher_id, pusher_email, is_identified, body, claims)
        SELECT $1::uuid, $2::bigint, $3::bytea, $4::text, $5::bytea, $6::bytea,
               $7::text, $8::bigint, $9::text, $10::boolean,
               CASE WHEN has_room THEN $11::bytea END, CASE WHEN has_room THEN $12::text::jsonb END
          FROM (SELECT count(*) AS reports, coalesce(sum(octet_length(body)), 0) < {PENDING_BYTES_MAX} AS has_room
                  FROM forge_reports WHERE connection_id = $1 AND upstream_id = $2 AND is_pending) AS pending
         WHERE reports < {PENDING_MAX}",
        PENDING_BYTES_MAX,
        PENDING_MAX
    );
    let pusher = push.pusher.as_ref();
    client
        .run(
            &INSERT_REPORT,
            &[
                &key.connection_id,
                &key.upstream_id,
                &name,
                &kind.as_str(),
                &before,
                &after,
                &pusher.map(|pusher| &pusher.name),
                &pusher.and_then(|pusher| pusher.account_id),
                &pusher.and_then(|pusher| pusher.email.as_ref()),
                is_identified,
                &body.as_ref().map(|(bytes, _)| *bytes),
                &body.as_ref().map(|(_, claims)| serde_json::json!(claims).to_string()),
            ],
        )
        .await?;
    renew_waits(client, key, name, after.as_deref()).await
}

/// Deletes the reports that are older than the retention period, and the updates of over an hour ago.
pub async fn remove_expired(client: &impl Sql, retention_days: u16) -> Result<(), DatabaseError> {
    // DELETE has no LIMIT, so a subquery picks the rows. Its order selects the index `{TABLE}_by_age`.
    const DELETE_EXPIRED: &str = "
        DELETE FROM {TABLE} WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM {TABLE} WHERE {COLUMN} < now() - make_interval(hours => $1) AND NOT ({IS_KEPT})
             ORDER BY {COLUMN} LIMIT {EXPIRED_PER_STATEMENT} FOR UPDATE SKIP LOCKED))";
    // Only its report tells a push of older commits from history, however long the first fetch waits.
    const AWAITS_FIRST_FETCH: &str = "is_pending AND EXISTS (
        SELECT FROM remotes AS m
         WHERE m.connection_id = forge_reports.connection_id AND m.upstream_id = forge_reports.upstream_id
           AND m.first_fetch IS NOT NULL AND m.stopped IS NULL)";
    statement!(
        DELETE_EXPIRED_REPORTS = DELETE_EXPIRED,
        TABLE = "forge_reports",
        COLUMN = "received_at",
        IS_KEPT = AWAITS_FIRST_FETCH,
        EXPIRED_PER_STATEMENT
    );
    statement!(
        DELETE_EXPIRED_UPDATES = DELETE_EXPIRED,
        TABLE = "forge_captured_updates",
        COLUMN = "captured_at",
        IS_KEPT = "false",
        EXPIRED_PER_STATEMENT
    );
    let retention_hours = i32::from(retention_days.max(1)) * 24;
    for (statement, hours) in [(&DELETE_EXPIRED_REPORTS, retention_hours), (&DELETE_EXPIRED_UPDATES, 1)] {
        while client.run(statement, &[&hours]).await? == EXPIRED_PER_STATEMENT {}
    }
    Ok(())
}

/// The report of an awaited value shows that the forge is still working through its queue. The values that were found
/// with it, or later, then wait again.
async fn renew_waits(
    client: &impl Sql,
    key: UpstreamKey,
    name: &[u8],
    value: Option<&[u8]>,
) -> Result<(), DatabaseError> {
    statement!(RENEW_WAITS = include_str!("sql/renew_waits.sql"));
    client.run(&RENEW_WAITS, &[&key.connection_id, &key.upstream_id, &name, &value]).await.map(drop)
}

/// Empty for a ref that does not exist, because a webhook may not show the object format.
fn stored_value(value: ObjectId) -> Vec<u8> {
    if value.is_null() { Vec::new() } else { value.as_slice().to_vec() }
}

fn parse_kind(text: &str) -> Result<ReportKind, DatabaseError> {
    text.parse().map_err(|_| DatabaseError::Unsuitable("invalid kind in the table forge_reports".into()))
}

fn parse_claims(json: &str) -> Result<BodyClaims, DatabaseError> {
    serde_json::from_str(json)
        .map_err(|_| DatabaseError::Unsuitable("invalid claims in the table forge_reports".into()))
}
