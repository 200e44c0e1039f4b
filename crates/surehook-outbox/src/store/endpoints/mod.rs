//! Endpoints: the receivers of events, with their settings.
//!
//! - `endpoint_rows` reads and writes them, with the `endpoint_columns`. `endpoint_lists` reads many at once, and `options`
//!   has the delivery options.
//! - `undelivered` applies a changed setting to pending work, and `cancellation` ends the work of a removed endpoint.
//! - `endpoint_failures` tracks failing endpoints, and can disable them.
//! - `scoped_events` finds the events in an endpoint's scopes, `overlaps` the scopes that two owners share, and
//!   `purge_conditions` the events that a purge may erase.
//!
//! This file has the functions for library users, which convert to and from the public types. `resume` can start a job, so
//! it is only re-exported here.

pub(crate) mod cancellation;
pub(super) mod endpoint_columns;
#[doc(hidden)]
pub mod endpoint_failures;
#[doc(hidden)]
pub mod endpoint_lists;
#[doc(hidden)]
pub mod endpoint_rows;
pub mod event_kinds;
pub mod options;
#[doc(hidden)]
pub mod overlaps;
pub(super) mod purge_conditions;
pub(super) mod scoped_events;
pub mod undelivered;

use secrecy::SecretString;
use surehook_runtime::{Database, DatabaseError, Sql};

use self::endpoint_rows as rows;
pub use self::endpoint_rows::EndpointError;
use self::options::DeliveryOptionsChange;
pub use super::jobs::catch_up::resume_endpoint as resume;
use crate::model::endpoint::{Endpoint, EndpointChange, Scope};
use crate::model::settings::SettingsChange;
use crate::model::target::NATIVE;

/// An endpoint to add. Unset settings take their defaults.
#[derive(Clone, Debug)]
pub struct NewEndpoint {
    /// A unique name.
    pub name: String,
    /// Where webhooks are POSTed.
    pub url: String,
    /// The aggregates whose events it receives.
    pub scope: Scope,
    /// The payload format.
    pub format: String,
    /// The primary secret. `None` generates one from 256 random bits.
    pub secret: Option<SecretString>,
    /// Other settings. The fields above override its `url`, `scope` and `secret`.
    pub settings: EndpointChange,
}

impl NewEndpoint {
    /// An endpoint of the native format with every default.
    pub fn new(name: impl Into<String>, url: impl Into<String>, scope: Scope) -> Self {
        Self {
            name: name.into(),
            url: url.into(),
            scope,
            format: NATIVE.into(),
            secret: None,
            settings: EndpointChange::default(),
        }
    }
}

/// The result of [`remove`].
#[derive(Clone, Debug, serde::Serialize)]
pub struct Removed {
    /// The endpoint, now `removed`.
    pub endpoint: Endpoint,
    /// How many pending deliveries were cancelled.
    pub cancelled: i64,
}

/// Adds an endpoint, which receives events from now on. The result includes its secret, which may have been generated.
/// If a call committed but its response was lost, repeating it returns `NameTaken`.
pub async fn add(database: &Database, new: NewEndpoint) -> Result<Endpoint, EndpointError> {
    add_in(&database.session().await?, new).await
}

/// Like [`add`], within a transaction that the caller commits.
pub async fn add_in(client: &impl Sql, new: NewEndpoint) -> Result<Endpoint, EndpointError> {
    add_with_options(client, new, &DeliveryOptionsChange::default()).await
}

/// Like [`add_in`], and also sets the delivery options. The URL may be an address in their allowed ranges.
pub async fn add_with_options(
    transaction: &impl Sql,
    new: NewEndpoint,
    change: &DeliveryOptionsChange,
) -> Result<Endpoint, EndpointError> {
    let settings = EndpointChange { url: Some(new.url), scope: Some(new.scope), secret: new.secret, ..new.settings };
    let change = change.added_to(SettingsChange::from(settings));
    Ok(rows::add(transaction, &new.name, &new.format, change).await?.into())
}

/// Creates the endpoint of an in-process subscriber if it is missing. Its events are queued until a worker with that
/// handler runs. An existing endpoint keeps its settings, so this can be called at every start.
pub async fn subscribe(
    database: &Database,
    name: &str,
    scope: Scope,
    settings: EndpointChange,
) -> Result<Endpoint, EndpointError> {
    let url = format!("{}{name}", crate::model::endpoint::SUBSCRIBER_SCHEME);
    match add(database, NewEndpoint { settings, ..NewEndpoint::new(name, &*url, scope) }).await {
        Err(EndpointError::NameTaken(taken)) => {
            let found = find(database, name).await?;
            if found.url == url { Ok(found) } else { Err(EndpointError::NameTaken(taken)) }
        }
        added => added,
    }
}

/// One endpoint by its name or id. A removed one is found by its id only.
pub async fn find(database: &Database, name_or_id: &str) -> Result<Endpoint, EndpointError> {
    Ok(rows::find(&database.session().await?, name_or_id).await?.into())
}

/// Lists endpoints by name. With `with_removed`, removed endpoints follow the others.
pub async fn list(database: &Database, with_removed: bool) -> Result<Vec<Endpoint>, DatabaseError> {
    Ok(rows::list(database, with_removed).await?.into_iter().map(Into::into).collect())
}

/// Changes settings and returns the updated endpoint. Workers apply them from their next claim; deliveries in flight
/// finish with the old settings. May be repeated.
///
/// Changing `ordered` puts new events in different lanes, so they are not ordered relative to pending ones.
pub async fn set(database: &Database, name_or_id: &str, change: EndpointChange) -> Result<Endpoint, EndpointError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let endpoint = set_in(&transaction, name_or_id, change).await?;
    transaction.commit().await?;
    Ok(endpoint)
}

/// Like [`set`], within a transaction that the caller commits.
pub async fn set_in(
    transaction: &impl Sql,
    name_or_id: &str,
    change: EndpointChange,
) -> Result<Endpoint, EndpointError> {
    Ok(rows::update(transaction, name_or_id, change.into()).await?.into())
}

/// Pauses deliveries to an endpoint. Updates one row, whatever the size of the backlog. May be repeated.
pub async fn pause(database: &Database, name_or_id: &str, reason: &str) -> Result<Endpoint, EndpointError> {
    Ok(rows::set_paused(database, name_or_id, Some(reason)).await?.into())
}

/// Removes an endpoint, erases its credentials and cancels its pending deliveries. Responses to requests in flight are
/// discarded. The endpoint, its deliveries and its dead letters remain readable.
///
/// If a producer's long transaction has a lane locked, a worker may still send the deliveries that it has already read,
/// and the sweep cancels the rest. After a `Database` error the removal may have committed; repeat it by id.
pub async fn remove(database: &Database, name_or_id: &str) -> Result<Removed, EndpointError> {
    let (endpoint, cancelled) = rows::remove(database, name_or_id).await?;
    Ok(Removed { endpoint: endpoint.into(), cancelled })
}
