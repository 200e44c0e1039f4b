//! Removes an endpoint, and starts the purge that erases its data.

use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_core::model::outcome::permit::EndpointAction;
use surehook_outbox::model::endpoint::{Endpoint, EndpointState};
use surehook_outbox::store::endpoints::{EndpointError, endpoint_lists, endpoint_rows};
use surehook_outbox::store::jobs::purges;
use surehook_store::access::audit;
use surehook_store::endpoints::owner_changes::OwnerChange;
use utoipa::ToSchema;

use super::{EndpointRecord, find, pagers, permission, self_service};
use crate::jobs::{self, StartedJob};
use crate::{App, AppError};

const ERASES: [&str; 4] = [
    "the endpoint's URL, secrets, headers and certificates",
    "its responses and errors",
    "the bodies of its dead letters",
    "the payloads of its events",
];
const ERASES_FOR_OWNER: &str = "the payloads of unsent events in its scope, unless that is *";
const KEEPS: [&str; 4] = [
    "payloads that were also sent to an endpoint of another owner or without one, or that another endpoint waits for",
    "names, ids, idempotency keys, event types, times, status codes and counts",
    "other endpoints, including removed ones of the same owner",
    "alerts, logs and backups",
];

/// Options for removing an endpoint.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RemoveEndpoint {
    /// Also start a job that erases its URL, responses and payloads. The endpoint may be removed already.
    pub purge: bool,
}

/// The result of removing an endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RemovedEndpoint {
    #[serde(flatten)]
    pub record: EndpointRecord,
    /// Pending deliveries that were cancelled.
    pub cancelled: i64,
    /// The job that erases its data, if one was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub purge: Option<StartedPurge>,
    /// Set if no other alert endpoint has received a page that is open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A purge, with a description for people.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct StartedPurge {
    #[serde(flatten)]
    pub started: StartedJob,
    /// The data that it erases.
    pub erases: Vec<String>,
    /// The data that stays.
    pub keeps: Vec<String>,
}

/// Removes an endpoint, blanks its credentials and cancels its pending deliveries. Its history and dead letters are kept.
pub async fn remove(app: &App, name: &str) -> Result<RemovedEndpoint, AppError> {
    let stored = find(app, name).await?;
    let warning = pagers::replacement_warning(app, &stored).await?;
    let change = Box::pin(async {
        let mut session = app.database.session().await?;
        let transaction = session.transaction().await?;
        let locked = endpoint_rows::lock_state(&transaction, stored.endpoint_id).await?;
        permission::require(app, &transaction, &locked, EndpointAction::Remove { purge: false }).await?;
        if locked.state != EndpointState::Removed {
            self_service::record_changes(app, &transaction, &locked, &[OwnerChange::Removal]).await?;
        }
        let removed = endpoint_rows::set_state(&transaction, name, EndpointState::Removed, None).await?;
        transaction.commit().await?;
        Ok::<_, AppError>(endpoint_rows::finish_removal(&session, removed).await?)
    });
    let (endpoint, cancelled) = app.audited("endpoint.remove", &stored.name, json!({}), change).await?;
    Ok(RemovedEndpoint { record: EndpointRecord::read(app, endpoint).await?, cancelled, purge: None, warning })
}

/// Removes an endpoint unless it is removed already, and starts or continues its purge. May be repeated.
pub async fn purge(app: &App, name: &str) -> Result<RemovedEndpoint, AppError> {
    let stored = find_including_removed(app, name).await?;
    let warning = pagers::replacement_warning(app, &stored).await?;
    let Endpoint { endpoint_id, name, created_at, .. } = stored;
    let database = &app.database;
    let change = async {
        let (_, cancelled) = endpoint_rows::remove(database, &endpoint_id.to_string()).await?;
        audit::erase_endpoint_details(database, &name, created_at).await?;
        Ok::<_, AppError>((cancelled, purges::start(database, endpoint_id).await?))
    };
    let (cancelled, job) = app.audited("endpoint.remove", &name, json!({ "purge": true }), change).await?;

    let endpoint = endpoint_rows::find_by_id(&database.session().await?, endpoint_id).await?;
    let mut erases = Vec::from(ERASES.map(String::from));
    if endpoint.purpose().audience.is_customer() {
        erases.push(ERASES_FOR_OWNER.into());
    }
    let purge = StartedPurge { started: jobs::started(app, job).await?, erases, keeps: KEEPS.map(String::from).into() };
    Ok(RemovedEndpoint { record: EndpointRecord::read(app, endpoint).await?, cancelled, purge: Some(purge), warning })
}

/// A name selects a removed endpoint only if no other endpoint has it.
async fn find_including_removed(app: &App, name: &str) -> Result<Endpoint, AppError> {
    let found = endpoint_rows::find(&app.database.session().await?, name).await;
    if !matches!(found, Err(EndpointError::NotFound(_))) {
        return Ok(found?);
    }
    let mut removed = endpoint_lists::names(&app.database, None, true).await?;
    removed.retain(|endpoint| endpoint.name == name);
    if removed.len() > 1 {
        let ids = Vec::from_iter(removed.iter().map(|endpoint| endpoint.endpoint_id.to_string()));
        return Err(AppError::conflict(format!("Several removed endpoints were named {name}."))
            .hint(format!("Purge each by its id. Oldest first: {}", ids.join(", "))));
    }
    match removed.pop() {
        Some(endpoint) => Ok(endpoint_rows::find_by_id(&app.database.session().await?, endpoint.endpoint_id).await?),
        None => find(app, name).await,
    }
}
