//! The tables `alert_pages` and `alert_page_numbers`: what was sent about the alerts.

use std::collections::HashSet;

use jiff::Timestamp;
use surehook_core::model::alert::{Alert, kind_names};
use surehook_core::model::problem::page::{NamedMember, Page, PageMessage, PageNumbers};
use surehook_core::model::problem::planner::{self, Facts, HISTORY, OpenProblem};
use surehook_core::model::problem::scopes::Scopes;
use surehook_core::model::problem::{Cause, Kind};
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{DatabaseError, Sql};
use tokio_postgres::Row;
use uuid::Uuid;

use super::alerts::read_alert;
use super::{alert_changes, alert_scopes};

const PRUNED_MAX: i64 = 1_000;

/// Stores the pages that the planner opens and resolves, and returns their messages. Needs the monitor's lock.
pub async fn take_due(transaction: &impl Sql, mute: &[String]) -> Result<Vec<PageMessage>, DatabaseError> {
    let mut problems = alert_changes::list_open(transaction).await?;
    let mut pages = list_recent(transaction).await?;
    let earlier = take_over(transaction).await?;
    if problems.is_empty() && earlier.is_empty() && !pages.iter().any(Page::is_open) {
        return Ok(Vec::new());
    }
    let now: Timestamp = transaction.query_one("SELECT clock_timestamp()", &[]).await?.try_get(0)?;
    let known: HashSet<_> = problems.iter().map(|open| (open.problem.kind, open.problem.subject.clone())).collect();
    for problem in alert_scopes::early_failures(transaction).await? {
        if !known.contains(&(problem.kind, problem.subject.clone())) {
            problems.push(OpenProblem::unstored(problem, now));
        }
    }
    let subjects = problems.iter().map(|open| open.problem.subject.as_str());
    let subjects = Vec::from_iter(subjects.chain(earlier.iter().map(|(alert, _)| alert.subject.as_str())));
    let scopes = alert_scopes::read(transaction, &subjects).await?;
    let mut numbers = numbers(transaction).await?;
    for page in inherit(&earlier, &scopes, &mut numbers) {
        insert(transaction, &page).await?;
        pages.push(page);
    }
    pages.sort_by_key(Page::opened_at);
    let plan = planner::plan(Facts { problems: &problems, scopes: &scopes, numbers: &numbers, mute, now }, &pages);
    for page in &plan.opened {
        insert(transaction, page).await?;
    }
    for page in plan.changed.iter().chain(&plan.resolved) {
        let sql = "UPDATE alert_pages SET named = $2::text::jsonb, resolved_at = $3 WHERE page_id = $1";
        transaction.execute(sql, &[&page.id(), &named_json(page), &page.message.alert.resolved_at]).await?;
    }
    Ok(plan.opened.into_iter().chain(plan.resolved).map(|page| page.message).collect())
}

/// The open pages and those that the planner still needs, oldest first. Omits the kinds of a later release.
pub async fn list_recent(client: &impl Sql) -> Result<Vec<Page>, DatabaseError> {
    let sql = "
        SELECT page_id AS alert_id, alert_id AS source_id, kind, subject, name, details, opened_at, resolved_at, number,
               dedup_key, cause, scope, members, subjects, named::text AS named, failed_at
          FROM alert_pages
         WHERE coalesce(resolved_at, 'infinity') > now() - $1 * interval '1 second'
         ORDER BY opened_at, number";
    let mut pages = Vec::new();
    for row in client.query(sql, &[&HISTORY.as_secs_f64()]).await? {
        pages.extend(read_page(&row)?);
    }
    Ok(pages)
}

pub async fn numbers(client: &impl Sql) -> Result<PageNumbers, DatabaseError> {
    let mut numbers = PageNumbers::default();
    for row in client.query("SELECT kind, subject, number FROM alert_page_numbers", &[]).await? {
        numbers.record(row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
    }
    Ok(numbers)
}

/// Records the number of a page that a watchdog has resolved at `alert.resolved_at`, so that the next incident gets
/// another key. Idempotent.
///
/// Returns false while an alert from that time is open, because its page must get the same key.
pub async fn retire_number(client: &impl Sql, alert: &Alert, number: i32) -> Result<bool, DatabaseError> {
    let sql = "SELECT FROM alerts WHERE kind = $1 AND subject = $2 AND resolved_at IS NULL AND opened_at <= $3";
    if client.query_opt(sql, &[&alert.kind, &alert.subject, &alert.resolved_at]).await?.is_some() {
        return Ok(false);
    }
    raise_number(client, alert, number).await.map(|()| true)
}

/// Deletes a batch of the pages and alerts that resolved before the retention period. Returns whether more remain.
pub async fn prune(client: &impl Sql, retention_days: i32) -> Result<bool, DatabaseError> {
    let mut has_more = false;
    for sql in [
        "DELETE FROM alert_pages WHERE page_id = ANY (ARRAY(
             SELECT page_id FROM alert_pages
              WHERE coalesce(resolved_at, 'infinity') < now() - $1::integer * interval '1 day' LIMIT $2))",
        "DELETE FROM alerts WHERE alert_id = ANY (ARRAY(
             SELECT alert_id FROM alerts AS a
              WHERE resolved_at < now() - $1::integer * interval '1 day' AND NOT is_permanent
                AND NOT EXISTS (SELECT FROM alert_pages AS p WHERE p.alert_id = a.alert_id) LIMIT $2))",
        "DELETE FROM alert_page_numbers WHERE (kind, subject) IN (
             SELECT kind, subject FROM alert_page_numbers AS n
              WHERE used_at < now() - $1::integer * interval '1 day'
                AND NOT EXISTS (SELECT FROM alert_pages AS p WHERE p.kind = n.kind AND p.subject = n.subject) LIMIT $2)",
    ] {
        has_more |= client.execute(sql, &[&retention_days, &PRUNED_MAX]).await? == PRUNED_MAX.unsigned_abs();
    }
    Ok(has_more)
}

/// Takes over the alerts that a release before 0.5.0 left unfinished. Returns those whose trigger it has sent, with
/// `true`, and the open ones that it may have withheld.
async fn take_over(transaction: &impl Sql) -> Result<Vec<(Alert, bool)>, DatabaseError> {
    let sql = "
        WITH unfinished AS (
            SELECT alert_id, told IS NOT NULL AS is_sent FROM alerts
             -- Each alternative has an index.
             WHERE ((told IS NULL OR (told = 'open' AND resolved_at IS NOT NULL)) OR (told = 'open' AND resolved_at IS NULL))
               AND kind = ANY ($1)
               FOR NO KEY UPDATE
        ), taken AS (
            UPDATE alerts AS a SET told = 'muted' FROM unfinished AS u WHERE u.alert_id = a.alert_id
            RETURNING a.alert_id, kind, subject, name, details, opened_at, resolved_at, is_sent
        )
        SELECT alert_id, kind, subject, name, details, opened_at, resolved_at, is_sent
          FROM taken WHERE is_sent OR resolved_at IS NULL ORDER BY opened_at";
    let rows = transaction.query(sql, &[&Vec::from_iter(kind_names())]).await?;
    rows.iter().map(|row| Ok((read_alert(row)?, row.try_get("is_sent")?))).collect()
}

/// The pages for the incidents that an earlier release has open. Each also stood for the withheld alerts of its kind and
/// scope.
fn inherit(earlier: &[(Alert, bool)], scopes: &Scopes, numbers: &mut PageNumbers) -> Vec<Page> {
    let mut pages = Vec::new();
    for (alert, _) in earlier.iter().filter(|(_, is_sent)| *is_sent) {
        let Some(kind) = Kind::parse(&alert.kind) else { continue };
        let message = PageMessage::new(Alert { resolved_at: None, ..alert.clone() }, 1);
        let number = numbers.take_next(&alert.kind, &alert.subject);
        let mut page = Page::inherited(message, kind, number, scopes.scope(kind, &alert.subject));
        for (other, _) in earlier.iter().filter(|(other, is_sent)| !is_sent && other.kind == alert.kind) {
            if scopes.scope(kind, &other.subject) == page.scope {
                page.named.push(NamedMember::all_of(kind, &other.subject, other.opened_at));
            }
        }
        pages.push(page);
    }
    pages
}

async fn insert(transaction: &impl Sql, page: &Page) -> Result<(), DatabaseError> {
    let sql = "
        INSERT INTO alert_pages (page_id, alert_id, kind, subject, number, dedup_key, name, details, cause, scope, members,
                                 subjects, named, failed_at, opened_at)
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13::text::jsonb, $14, $15)";
    let PageMessage { alert, dedup_key, cause, members, subjects } = &page.message;
    let cause = cause.to_string();
    let named = named_json(page);
    let params: Params<'_> = &[
        &alert.alert_id,
        &page.alert_id,
        &alert.kind,
        &alert.subject,
        &page.number,
        dedup_key,
        &alert.name,
        &alert.details,
        &cause,
        &page.scope,
        members,
        subjects,
        &named,
        &page.failed_at,
        &alert.opened_at,
    ];
    transaction.execute(sql, params).await?;
    raise_number(transaction, alert, page.number).await
}

async fn raise_number(client: &impl Sql, alert: &Alert, number: i32) -> Result<(), DatabaseError> {
    let sql = "
        INSERT INTO alert_page_numbers AS n (kind, subject, number) VALUES ($1, $2, $3)
            ON CONFLICT (kind, subject) DO UPDATE SET number = excluded.number, used_at = now() WHERE n.number < excluded.number";
    client.execute(sql, &[&alert.kind, &alert.subject, &number]).await.map(drop)
}

fn named_json(page: &Page) -> String {
    serde_json::json!(page.named).to_string()
}

fn read_page(row: &Row) -> Result<Option<Page>, DatabaseError> {
    let alert = read_alert(row)?;
    let named = serde_json::from_str(row.try_get("named")?).ok();
    let (Some(kind), Some(named)) = (Kind::parse(&alert.kind), named) else { return Ok(None) };
    let message = PageMessage {
        alert,
        dedup_key: row.try_get("dedup_key")?,
        cause: Cause::parse(row.try_get("cause")?),
        members: row.try_get("members")?,
        subjects: row.try_get("subjects")?,
    };
    let alert_id: Uuid = row.try_get("source_id")?;
    let number = row.try_get("number")?;
    let scope = row.try_get("scope")?;
    let failed_at = row.try_get("failed_at")?;
    Ok(Some(Page { message, kind, alert_id, number, scope, failed_at, named }))
}
