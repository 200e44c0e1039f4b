//! The view of an alert, and the open alerts about one subject.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::alerts::problem::Kind;
use surehook_core::model::alerts::runbook;
use surehook_store::alerts::{self, StoredAlert};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::{App, AppError, time};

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
    /// What is wrong and where, in at most 160 characters.
    pub title: String,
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

/// The open alerts about one subject, including those that add `:` and a part of it.
pub(crate) async fn open_for(app: &App, subject: &str) -> Result<Vec<AlertView>, AppError> {
    let open = alerts::list_open_except(&app.database, &[]).await?;
    let now = time::now(app).await?;
    let is_about = |stored: &StoredAlert| stored.alert.subject.split(':').next() == Some(subject);
    Ok(open.into_iter().filter(is_about).map(|alert| view(alert, now)).collect())
}

pub(crate) fn view(StoredAlert { alert, title, facts }: StoredAlert, as_of: Timestamp) -> AlertView {
    let entry = runbook::Entry::of(&alert.kind, &alert.name);
    AlertView {
        severity: entry.as_ref().map(|entry| entry.severity.as_str().to_owned()),
        runbook: entry.is_some().then(|| runbook::link_to("", &alert.kind)),
        what_to_do: Kind::parse(&alert.kind).map(|kind| kind.advice_for(&alert.name, facts)).unwrap_or_default(),
        alert_id: alert.alert_id,
        kind: alert.kind,
        subject: alert.subject,
        name: alert.name,
        title,
        details: alert.details,
        opened_at: alert.opened_at,
        resolved_at: alert.resolved_at,
        as_of,
    }
}
