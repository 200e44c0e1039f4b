//! Alerts, with the steps that resolve them.

pub mod doctor;
pub mod overview;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::alerts::{Alert, kind_names, runbook};
use surehook_store::alerts;
use utoipa::ToSchema;
use uuid::Uuid;

use super::time::{self, TimeSpec};
use super::{App, AppError, Page, PageRequest};
use crate::lookup::ids;

/// Selects alerts.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AlertQuery {
    /// Include resolved alerts, and list the newest first.
    pub all: bool,
    /// Opened at or after this time.
    pub since: Option<TimeSpec>,
    /// Opened before this time.
    pub until: Option<TimeSpec>,
}

/// One occurrence of a problem.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct AlertView {
    pub alert_id: Uuid,
    /// The kind of problem, such as `dead_letters`.
    pub kind: String,
    /// The id of the affected endpoint, repository, storage or worker. A suffix after `:` distinguishes alerts of one kind.
    pub subject: String,
    /// The subject's name, or empty.
    pub name: String,
    /// A description of the problem.
    pub details: String,
    pub opened_at: Timestamp,
    /// Null while the alert is open.
    pub resolved_at: Option<Timestamp>,
    /// `critical`, `error` or `warning`. Null for a kind that a newer version added.
    pub severity: Option<String>,
    /// The first steps to take.
    pub what_to_do: Vec<String>,
    /// The section of the manual with the full procedure.
    pub runbook: Option<String>,
    /// The database's time when this was read.
    pub as_of: Timestamp,
}

/// Lists open alerts, oldest first, or all alerts, newest first.
pub async fn list(app: &App, query: AlertQuery, page: PageRequest) -> Result<Page<AlertView>, AppError> {
    let after = page.after()?;
    let now = time::now(app).await?;
    let range = time::range(app, query.since, query.until).await?;
    let found = alerts::page(&app.database.session().await?, query.all, range, after, page.rows_to_read()).await?;
    let page = page.page(found, |alert| (alert.opened_at, alert.kind.clone(), alert.subject.clone()));
    Ok(page.map(|alert| view(alert, now)))
}

/// Shows the alert with this id or id prefix, or the oldest open alert of this kind.
pub async fn show(app: &App, id_or_kind: &str) -> Result<AlertView, AppError> {
    let kind = kind_names().find(|kind| *kind == id_or_kind);
    let id = match kind {
        Some(_) => None,
        None if id_or_kind.chars().all(|c| c.is_ascii_lowercase() || c == '_')
            && id_or_kind.contains(|c: char| !c.is_ascii_hexdigit()) =>
        {
            let kinds = Vec::from_iter(kind_names().map(str::to_owned));
            return Err(AppError::unknown_name("alert kind", id_or_kind, &kinds, "surehook alert list"));
        }
        None => Some(ids::resolve(app, ids::Kind::Alert, id_or_kind).await?),
    };
    let found = alerts::find(&app.database.session().await?, id, kind).await?.ok_or_else(|| {
        let description = if id.is_some() { "alert with the id" } else { "open alert of the kind" };
        AppError::not_found(format!("There is no {description} {id_or_kind}."))
            .hint("List them with: surehook alert list --all")
    })?;
    Ok(view(found, time::now(app).await?))
}

/// The open alerts about one subject, including those that add `:` and a part of it.
pub(super) async fn open_for(app: &App, subject: &str) -> Result<Vec<AlertView>, AppError> {
    let open = alerts::list_open(&app.database).await?;
    let now = time::now(app).await?;
    let is_about = |alert: &Alert| alert.subject.split(':').next() == Some(subject);
    Ok(open.into_iter().filter(is_about).map(|alert| view(alert, now)).collect())
}

fn view(alert: Alert, as_of: Timestamp) -> AlertView {
    let entry = runbook::Entry::of(&alert.kind, &alert.name);
    AlertView {
        severity: entry.as_ref().map(|entry| entry.severity.as_str().to_owned()),
        runbook: entry.is_some().then(|| runbook::link_to("", &alert.kind)),
        what_to_do: entry.map(|entry| entry.advice).unwrap_or_default(),
        alert_id: alert.alert_id,
        kind: alert.kind,
        subject: alert.subject,
        name: alert.name,
        details: alert.details,
        opened_at: alert.opened_at,
        resolved_at: alert.resolved_at,
        as_of,
    }
}
