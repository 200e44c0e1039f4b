//! Resumes an endpoint, and sends everything that it has missed.

use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_core::model::outcome::permit::{Actor, EndpointAction};
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::model::subject::subject_of;
use surehook_outbox::store::endpoints::endpoint_rows;
use surehook_outbox::store::jobs::catch_up::{self, CaughtUp, Resumed, SkippedLetters};
use utoipa::ToSchema;

use super::{EndpointRecord, find, permission};
use crate::jobs::{self, DEFAULT_RATE, StartedJob};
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
    let Endpoint { endpoint_id, name, disabled_at, .. } = find(app, name).await?;
    let skipped = match app.actor().role() {
        Actor::Administrator => SkippedLetters::Replay,
        Actor::Owner => SkippedLetters::Leave,
    };
    let change = Box::pin(async {
        let mut session = app.database.session().await?;
        let transaction = session.transaction().await?;
        let locked = endpoint_rows::lock_state(&transaction, endpoint_id).await?;
        permission::require(app, &transaction, &locked, EndpointAction::RESUME).await?;
        let resumed = catch_up::resume_in(&transaction, endpoint_id, subject_of, DEFAULT_RATE, skipped).await?;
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

/// Finds an endpoint at which the caller may choose whether it catches up.
async fn find_resumable(app: &App, name: &str) -> Result<Endpoint, AppError> {
    let endpoint = find(app, name).await?;
    let action = EndpointAction::Resume { sets_catch_up: true };
    permission::require(app, &app.database.session().await?, &endpoint, action).await?;
    Ok(endpoint)
}
