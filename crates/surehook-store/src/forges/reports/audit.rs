//! What a poll reads to compare the reports of a mirror with a fetch, and the decisions that it stores.

use std::collections::{BTreeMap, BTreeSet};

use gix::ObjectId;
use jiff::Timestamp;
use surehook_core::model::forges::ForgeKind;
use surehook_core::model::forges::reports::{
    AwaitedValue, CapturedUpdate, RefEvidence, RefReport, ReplayPlan, ReplayStep, ReportKind,
};
use surehook_git::remote::RefValues;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

use super::{UpstreamKey, parse_claims, parse_kind, stored_value};
use crate::forges::remotes::HOOKS_REJECTED_MAX;
use crate::forges::silence::UNREPORTED_MIN;
use crate::repositories::Repository;

/// The pending reports `p` of the mirror `$1`.
///
/// A join with `remotes` could scan all of `forge_reports_pending`, which is usually empty when it is analyzed.
/// `OFFSET 0` keeps the caller's conditions and order from selecting another index.
const PENDING: &str = "
    (SELECT report_id, ref, kind, old_value, new_value, received_at, claims, is_identified, event_id FROM forge_reports
      WHERE connection_id = (SELECT connection_id FROM remotes WHERE repository_id = $1)
        AND upstream_id = (SELECT upstream_id FROM remotes WHERE repository_id = $1) AND is_pending OFFSET 0) AS p";
/// The latest events of a ref with which its reports are compared.
const CAPTURED_PER_REF_MAX: usize = 100;

/// The evidence of each ref that has a pending report or an awaited value.
pub type EvidenceByRef = BTreeMap<Vec<u8>, RefEvidence>;

/// The connection that reports the updates of a mirror.
#[derive(Clone, Copy)]
pub struct Reporter {
    pub key: UpstreamKey,
    pub kind: ForgeKind,
    /// A webhook has arrived, and they are neither rejected nor silent.
    pub is_working: bool,
    /// The mirror has a pending report or an awaited value.
    pub has_evidence: bool,
}

/// `None` for a repository without a connection.
pub async fn reporter(client: &impl Sql, repository_id: Uuid) -> Result<Option<Reporter>, DatabaseError> {
    statement!(FIND_REPORTER = include_str!("sql/audit_reporter.sql"), HOOKS_REJECTED_MAX, UNREPORTED_MIN, PENDING);
    let Some(row) = client.fetch_optional(&FIND_REPORTER, &[&repository_id]).await? else { return Ok(None) };
    let kind = row.try_get::<_, &str>("kind")?.parse();
    Ok(Some(read_row!(row => Reporter {
        is_working, has_evidence;
        key: read_row!(row => UpstreamKey { connection_id, upstream_id }),
        kind: kind.map_err(|_| DatabaseError::Unsuitable("invalid kind in the table forges".into()))?,
    })))
}

pub async fn evidence(client: &impl Sql, repository: &Repository) -> Result<EvidenceByRef, DatabaseError> {
    let id = repository.repository_id;
    let null = repository.hash_kind().null();
    let value = |bytes: &[u8]| ObjectId::try_from(bytes).unwrap_or(null);
    let mut found = EvidenceByRef::new();
    statement!(
        LIST_PENDING_REPORTS = "
        SELECT p.report_id, p.ref, p.kind, p.old_value, p.new_value, p.received_at, p.claims::text AS claims
          FROM {PENDING} ORDER BY p.report_id",
        PENDING
    );
    for row in client.fetch_all(&LIST_PENDING_REPORTS, &[&id]).await? {
        let claims = row.try_get::<_, Option<&str>>("claims")?.map(parse_claims).transpose()?.unwrap_or_default();
        found.entry(row.try_get("ref")?).or_default().reports.push(read_row!(row => RefReport {
            report_id, received_at;
            kind: parse_kind(row.try_get("kind")?)?,
            before: row.try_get::<_, Option<&[u8]>>("old_value")?.map(value),
            after: row.try_get::<_, Option<&[u8]>>("new_value")?.map(value),
            commits: claims.commits().filter_map(|hex| ObjectId::from_hex(hex.as_bytes()).ok()).collect(),
        }));
    }
    statement!(
        LIST_CAPTURED_UPDATES = "
        SELECT n.ref, c.event_id, c.old_value, c.new_value, c.is_gap, c.kinds
          FROM unnest($2::bytea[]) AS n (ref),
               LATERAL (SELECT seq, event_id, old_value, new_value, is_gap, kinds FROM forge_captured_updates
                         WHERE repository_id = $1 AND ref = n.ref ORDER BY seq DESC LIMIT {CAPTURED_PER_REF_MAX}) AS c
         ORDER BY c.seq",
        CAPTURED_PER_REF_MAX
    );
    let names = Vec::from_iter(found.keys().cloned());
    for row in client.fetch_all(&LIST_CAPTURED_UPDATES, &[&id, &names]).await? {
        found.entry(row.try_get("ref")?).or_default().captured.push(read_row!(row => CapturedUpdate {
            event_id, is_gap;
            before: value(row.try_get("old_value")?),
            after: value(row.try_get("new_value")?),
            kinds: row.try_get::<_, Vec<&str>>("kinds")?.into_iter().map(parse_kind).collect::<Result<_, _>>()?,
        }));
    }
    statement!(
        LIST_AWAITED_REFS = "
        SELECT ref, value, found_at, awaited_since FROM forge_awaited_refs WHERE repository_id = $1"
    );
    for row in client.fetch_all(&LIST_AWAITED_REFS, &[&id]).await? {
        let awaited = read_row!(row => AwaitedValue { found_at, awaited_since; value: value(row.try_get("value")?) });
        found.entry(row.try_get("ref")?).or_default().awaited = Some(awaited);
    }
    Ok(found)
}

/// Which of `create` and `delete` an endpoint of the repository selects in the forge's own format.
pub async fn selected_kinds(
    client: &impl Sql,
    repository: &Repository,
    forge: ForgeKind,
) -> Result<Vec<ReportKind>, DatabaseError> {
    // `OFFSET 0` hides the values from the planner, which would otherwise plan every call anew.
    statement!(
        LIST_SELECTED_KINDS = "
        SELECT DISTINCT given.kind
          FROM (SELECT unnest(ARRAY['create', 'delete']) AS kind,
                       $1::uuid::text AS id, $2::text AS name OFFSET 0) AS given,
               outbox_subscribed_endpoints(given.kind, given.id, given.name) AS s
         WHERE s.format = $3"
    );
    let rows =
        client.fetch_all(&LIST_SELECTED_KINDS, &[&repository.repository_id, &repository.name, &forge.as_str()]).await?;
    rows.iter().map(|row| parse_kind(row.try_get(0)?)).collect()
}

/// Whether a webhook has shown a pull request from a fork, whose commits the forge then stores in the repository.
pub async fn has_fork_commits(client: &impl Sql, repository_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        HAS_FORK_COMMITS = "SELECT EXISTS (SELECT FROM pull_request_changes WHERE repository_id = $1 AND is_from_fork)"
    );
    client.fetch_value(&HAS_FORK_COMMITS, &[&repository_id]).await
}

/// Whether a report that is known to be about the mirror's repository has arrived within the last minute.
pub async fn has_identified_report(client: &impl Sql, repository_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        HAS_IDENTIFIED_REPORT = "
        SELECT EXISTS (SELECT FROM {PENDING} WHERE p.is_identified AND p.received_at > now() - interval '1 minute')",
        PENDING
    );
    client.fetch_value(&HAS_IDENTIFIED_REPORT, &[&repository_id]).await
}

/// Whether webhooks of the mirror's repository have reported each of these updates, from the ref's captured value.
///
/// A creation counts only for a name that never existed, because it could otherwise be an old webhook that was replayed.
pub async fn are_identified(
    client: &impl Sql,
    repository_id: Uuid,
    updates: &RefValues,
) -> Result<bool, DatabaseError> {
    statement!(
        ARE_IDENTIFIED = "
        SELECT count(DISTINCT p.ref) = cardinality($2::bytea[])
          FROM {PENDING}
          JOIN unnest($2::bytea[], $3::bytea[]) AS found (ref, value) ON found.ref = p.ref AND found.value = p.new_value
         WHERE p.is_identified AND p.old_value = coalesce(
               (SELECT r.value FROM repository_refs AS r WHERE r.repository_id = $1 AND r.ref = p.ref), '')",
        PENDING
    );
    let names = Vec::from_iter(updates.keys());
    let values = Vec::from_iter(updates.values().map(ObjectId::as_slice));
    client.fetch_value(&ARE_IDENTIFIED, &[&repository_id, &names, &values]).await
}

/// The refs that a poll was about to delete from the mirror because of a report.
pub async fn assigned_deletions(client: &impl Sql, repository_id: Uuid) -> Result<BTreeSet<Vec<u8>>, DatabaseError> {
    statement!(
        LIST_ASSIGNED_DELETIONS = "SELECT p.ref FROM {PENDING} WHERE p.event_id IS NOT NULL AND p.new_value = ''",
        PENDING
    );
    client.fetch_column(&LIST_ASSIGNED_DELETIONS, &[&repository_id]).await
}

/// The held refs whose creation has been reported since.
pub async fn reported_held_refs(client: &impl Sql, repository_id: Uuid) -> Result<Vec<Vec<u8>>, DatabaseError> {
    statement!(
        LIST_REPORTED_HELD_REFS = "
        SELECT DISTINCT p.ref FROM {PENDING}
          JOIN repository_refs AS r ON r.repository_id = $1 AND r.ref = p.ref
         WHERE r.hold = 'held' AND p.old_value = ''",
        PENDING
    );
    client.fetch_column(&LIST_REPORTED_HELD_REFS, &[&repository_id]).await
}

/// Resets the cursors of held refs, as if no fetch had found them.
pub async fn forget_held_refs(
    client: &impl Sql,
    repository: &Repository,
    names: &[Vec<u8>],
) -> Result<(), DatabaseError> {
    statement!(
        FORGET_HELD_REFS = "
        UPDATE repository_refs SET hold = NULL, value = $3
         WHERE repository_id = $1 AND ref = ANY ($2) AND hold = 'held'"
    );
    let null = repository.hash_kind().null();
    client.run(&FORGET_HELD_REFS, &[&repository.repository_id, &names, &null.as_slice()]).await.map(drop)
}

/// Gives the reports of a step the id that its event will have. The capture finds them by it, also after a crash.
pub async fn assign(client: &impl Sql, step: &ReplayStep, event_id: Uuid) -> Result<(), DatabaseError> {
    // `IS TRUE` rules out a scan of a whole partial index.
    statement!(
        ASSIGN_EVENT = "
        UPDATE forge_reports SET event_id = $2, is_verified = $3 WHERE report_id = ANY ($1) AND is_pending IS TRUE"
    );
    client.run(&ASSIGN_EVENT, &[&step.report_ids, &event_id, &step.is_verified]).await.map(drop)
}

/// Deletes the reports that send nothing, and records the arrival of the late ones.
pub async fn remove_unused(client: &impl Sql, repository_id: Uuid, plan: &ReplayPlan) -> Result<(), DatabaseError> {
    // `IS TRUE` rules out a scan of a whole partial index.
    statement!(
        RECORD_LATE_REPORT = "
        WITH late AS (DELETE FROM forge_reports WHERE report_id = $2 AND is_pending IS TRUE RETURNING ref, kind)
        UPDATE forge_captured_updates AS c SET kinds = c.kinds || late.kind FROM late
         WHERE c.repository_id = $1 AND c.ref = late.ref AND c.event_id = $3"
    );
    for (report_id, event_id) in &plan.late {
        client.run(&RECORD_LATE_REPORT, &[&repository_id, report_id, event_id]).await?;
    }
    discard(client, &plan.discarded).await
}

pub async fn discard(client: &impl Sql, report_ids: &[i64]) -> Result<(), DatabaseError> {
    if report_ids.is_empty() {
        return Ok(());
    }
    // `IS TRUE` rules out a scan of a whole partial index.
    statement!(DISCARD_REPORTS = "DELETE FROM forge_reports WHERE report_id = ANY ($1) AND is_pending IS TRUE");
    client.run(&DISCARD_REPORTS, &[&report_ids]).await.map(drop)
}

/// Starts and ends the waits of a plan. `found_at` is the start of its fetch.
pub async fn save_awaited(
    client: &impl Sql,
    repository_id: Uuid,
    plan: &ReplayPlan,
    found_at: Timestamp,
) -> Result<(), DatabaseError> {
    let (names, values): (Vec<_>, Vec<_>) =
        plan.awaited.iter().map(|(name, value)| (name, value.map(stored_value))).unzip();
    if names.is_empty() {
        return Ok(());
    }
    statement!(
        SAVE_AWAITED = "
        WITH given AS (SELECT ref, value FROM unnest($2::bytea[], $3::bytea[]) AS n (ref, value)),
             ended AS (DELETE FROM forge_awaited_refs
                        WHERE repository_id = $1 AND ref = ANY (ARRAY(SELECT ref FROM given WHERE value IS NULL)))
        INSERT INTO forge_awaited_refs (repository_id, ref, value, found_at)
        SELECT $1::uuid, ref, value, $4::timestamptz FROM given WHERE value IS NOT NULL
            ON CONFLICT (repository_id, ref) DO UPDATE
           SET value = excluded.value, found_at = excluded.found_at, awaited_since = now()"
    );
    client.run(&SAVE_AWAITED, &[&repository_id, &names, &values, &found_at]).await.map(drop)
}
