//! Resumes an endpoint, and sends everything that it has missed.

use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_capture::routing::Routing;
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::model::routing::HIDDEN_TEMPLATE;
use surehook_outbox::model::subject::subject_of;
use surehook_outbox::store::endpoints::owned_scopes;
use surehook_outbox::store::jobs::catch_up::{self, CaughtUp, Resumed};
use utoipa::ToSchema;

use super::{EndpointRecord, find, self_service};
use crate::jobs::{self, DEFAULT_RATE, StartedJob};
use crate::views::mask::HIDDEN;
use crate::wording::count;
use crate::{App, AppError};

/// Options for resuming an endpoint.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ResumeEndpoint {
    /// Whether to send its dead letters and the events since it was disabled, in order and before new events. If this is
    /// left out, only a disabled endpoint catches up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<bool>,
}

/// An endpoint that was resumed.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ResumedEndpoint {
    #[serde(flatten)]
    pub record: EndpointRecord,
    /// Present if the endpoint catches up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<StartedCatchUp>,
}

/// The missed events that an endpoint is being sent.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StartedCatchUp {
    /// Dead letters that were queued.
    pub replayed: u64,
    /// The job that sends the events since the endpoint was disabled. Null if it was not disabled.
    pub backfill: Option<StartedJob>,
    /// Why events may be missing.
    pub warning: Option<String>,
}

impl ResumedEndpoint {
    pub fn message(&self) -> String {
        let mut sentences = vec![format!("Resumed endpoint {}.", self.record.name)];
        if let Some(StartedCatchUp { replayed, backfill, warning }) = &self.catch_up {
            sentences.push(format!("Queued {}.", count(*replayed, "dead letter", "dead letters")));
            sentences.push(match backfill {
                Some(started) => format!("Job {} sends the events since it was disabled.", started.job.job_id),
                None => "It was not disabled, so no backfill was started.".to_owned(),
            });
            sentences.extend(warning.clone());
        }
        sentences.join(" ")
    }
}

/// Resumes delivery. A disabled endpoint catches up, and one that was only paused does not. May be repeated.
pub async fn resume(app: &App, name: &str) -> Result<ResumedEndpoint, AppError> {
    let Endpoint { endpoint_id, name, disabled_at, .. } = find_resumable(app, name).await?;
    let change = Box::pin(async {
        let mut session = app.database.session().await?;
        let transaction = session.transaction().await?;
        self_service::check_pause(app, &transaction, endpoint_id).await?;
        let resumed = catch_up::resume_in(&transaction, endpoint_id, subject_of, DEFAULT_RATE).await?;
        transaction.commit().await?;
        Ok::<_, AppError>(resumed)
    });
    let resumed = app.audited("endpoint.resume", name, json!({ "catch_up": disabled_at.is_some() }), change).await?;
    app.wake_workers().await;
    match resumed {
        Resumed::Unpaused(endpoint) => {
            Ok(ResumedEndpoint { record: EndpointRecord::read(app, *endpoint).await?, catch_up: None })
        }
        Resumed::CaughtUp(caught_up) => describe(app, *caught_up).await,
    }
}

/// Resumes delivery, beginning with the dead letters and the events since the endpoint was disabled. May be repeated.
pub async fn catch_up(app: &App, name: &str) -> Result<ResumedEndpoint, AppError> {
    let Endpoint { endpoint_id, name, .. } = find_resumable(app, name).await?;
    let change = Box::pin(catch_up::catch_up(&app.database, endpoint_id, subject_of, DEFAULT_RATE));
    let caught_up = app.audited("endpoint.resume", name, json!({ "catch_up": true }), change).await?;
    app.wake_workers().await;
    describe(app, caught_up).await
}

/// Resumes delivery with the pending deliveries and new events, even if the endpoint was disabled. Idempotent.
pub async fn resume_without_catch_up(app: &App, name: &str) -> Result<ResumedEndpoint, AppError> {
    let Endpoint { endpoint_id, name, .. } = find_resumable(app, name).await?;
    let change = Box::pin(catch_up::resume_without_catch_up(&app.database, endpoint_id));
    let endpoint = app.audited("endpoint.resume", name, json!({ "catch_up": false }), change).await?;
    app.wake_workers().await;
    Ok(ResumedEndpoint { record: EndpointRecord::read(app, endpoint).await?, catch_up: None })
}

async fn describe(app: &App, caught_up: CaughtUp) -> Result<ResumedEndpoint, AppError> {
    let CaughtUp { endpoint, replayed, backfill, expired_before } = caught_up;
    let backfill = match backfill {
        Some(job) => Some(jobs::started(app, job).await?),
        None => None,
    };
    let warning = expired_before.map(|oldest| format!("Retention has deleted the missed events before {oldest}."));
    Ok(ResumedEndpoint {
        record: EndpointRecord::read(app, endpoint).await?,
        catch_up: Some(StartedCatchUp { replayed, backfill, warning }),
    })
}

async fn find_resumable(app: &App, name: &str) -> Result<Endpoint, AppError> {
    let endpoint = find(app, name).await?;
    let template = Routing::load(&app.database.session().await?, endpoint.endpoint_id).await?.template;
    if endpoint.url.ends_with(HIDDEN) || template.path.as_deref() == Some(HIDDEN_TEMPLATE) {
        return Err(AppError::conflict(format!("The URL of endpoint {} was discarded by a key reset.", endpoint.name))
            .hint("Set its URL and secret again, then resume it."));
    }
    // The outbox refuses it too, but as an invalid setting. An owner first learns that only an administrator can resume it.
    if app.actor().is_admin
        && let Some(refusal) = owned_scopes::refusal(&app.database.session().await?, &endpoint).await?
    {
        let name = &endpoint.name;
        return Err(AppError::conflict(format!("Cannot resume endpoint {name}: {}.", refusal.problem))
            .hint(format!("First correct its scope with: surehook endpoint set {name} --repo 'OWNER/*'")));
    }
    Ok(endpoint)
}
