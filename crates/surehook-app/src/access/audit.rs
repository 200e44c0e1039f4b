//! Records administrative actions, and lists them.
//!
//! Many actions span several transactions and the disk. The entry is therefore committed first, so that no crash can
//! leave a change without one.

use std::fmt::Display;

use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use surehook_store::access::audit::AuditEntry;
use surehook_store::access::audit::{self, Filter, NewEntry};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::time::{self, TimeSpec};
use crate::views::mask::Mask;
use crate::{App, AppError, Page, PageRequest};

const TARGET_CHARS_MAX: usize = 500;

/// Selects audit entries.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AuditQuery {
    /// An action such as `endpoint.pause`, or a noun such as `endpoint`.
    pub action: Option<String>,
    /// The name or id of the affected record.
    pub target: Option<String>,
    /// Started at or after this time.
    pub since: Option<TimeSpec>,
    /// Started before this time.
    pub until: Option<TimeSpec>,
}

/// Lists entries, newest first.
pub async fn list(app: &App, query: AuditQuery, page: PageRequest) -> Result<Page<AuditEntry>, AppError> {
    let (since, until) = time::range(app, query.since, query.until).await?;
    let after = page.after()?.or(until.map(|until| (until, Uuid::nil())));
    let filter = Filter { action: query.action, target: query.target, since, after, limit: page.rows_to_read() };
    Ok(page.page(audit::list(&app.database, filter).await?, |last| (last.occurred_at, last.audit_id)))
}

impl App {
    /// Runs `change` and records it. Nothing runs if it cannot be recorded. `details` must not contain secrets.
    pub(crate) async fn audited<T, E: Into<AppError>>(
        &self,
        action: &str,
        target: impl Display,
        details: Value,
        change: impl Future<Output = Result<T, E>>,
    ) -> Result<T, AppError> {
        let entry = self.start_entry(action, &target.to_string(), details).await?;
        let result = change.await.map_err(Into::into);
        self.finish_entry(entry, result.is_ok(), None).await;
        result
    }

    /// Like [`Self::audited`], for a change whose target is the id of the record that it creates.
    pub(crate) async fn audited_creation<T, E: Into<AppError>>(
        &self,
        action: &str,
        details: Value,
        change: impl Future<Output = Result<T, E>>,
        id_of: fn(&T) -> Uuid,
    ) -> Result<T, AppError> {
        let entry = self.start_entry(action, "", details).await?;
        let result = change.await.map_err(Into::into);
        let target = result.as_ref().ok().map(|created| id_of(created).to_string());
        self.finish_entry(entry, result.is_ok(), target).await;
        result
    }

    async fn start_entry(&self, action: &str, target: &str, details: Value) -> Result<Uuid, AppError> {
        // The target may be unvalidated input, such as a URL that was typed in place of a name.
        let target: String = Mask::Hide.text(target).chars().take(TARGET_CHARS_MAX).collect();
        let actor = &self.actor.name;
        let token_id = self.actor.token_id;
        let channel = self.actor.channel.into();
        Ok(audit::start(&self.database, NewEntry { actor, token_id, channel, action, target: &target, details })
            .await?)
    }

    /// A failure leaves the entry as `started`. It must not hide the result, which may hold a secret that is shown once.
    async fn finish_entry(&self, audit_id: Uuid, has_succeeded: bool, target: Option<String>) {
        let outcome = if has_succeeded { "succeeded" } else { "failed" };
        if let Err(error) = audit::finish(&self.database, audit_id, outcome, target).await {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(%audit_id, outcome, error, "cannot record the outcome of an action");
        }
    }
}
