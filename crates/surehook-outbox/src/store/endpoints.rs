//! The table `endpoints`: add, find, list, set, pause, resume, remove. Every write is checked by [`crate::model::endpoint`] first.

use std::collections::BTreeMap;
use std::time::Duration;

use secrecy::{ExposeSecret, SecretString};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use uuid::Uuid;

use super::encryption::{Cipher, EndpointSecrets};
use super::maintenance::{self, Cancelled};
use super::options::{self, DeliveryOptionsChange};
use super::{Database, DatabaseError, Sql};
use crate::model::credentials;
use crate::model::endpoint::{
    Conflict, Endpoint, EndpointChange, EndpointState, InvalidSetting, OnDead, Scope, check_with_ranges,
    new_secret_text,
};
use crate::model::ranges::AddressRanges;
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

/// Why an endpoint could not be found, added or changed.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    /// A setting is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidSetting),
    /// Another endpoint that is not removed has the name.
    #[error("endpoint {0} already exists")]
    NameTaken(String),
    /// No endpoint that is not removed has this name or id.
    #[error("endpoint {0} not found")]
    NotFound(String),
    /// The database failed or was unavailable.
    #[error(transparent)]
    Database(#[from] DatabaseError),
}

impl From<tokio_postgres::Error> for EndpointError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Database(error.into())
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

const COLUMNS: &str = "endpoint_id, name, url, aggregate_id, aggregate_group, event_types, format, headers::text AS headers, \
     secret, secret_next, state, state_reason, ordered, on_dead, conflict, allow_private, timeout_ms, retry_max_delay_ms, \
     max_attempts, max_unanswered, count_every_silence, max_age_s, in_flight_max, rate_max_per_s, created_at, updated_at, \
     key_id, ciphertext, url_credentials, \
     (SELECT s.last_success_at FROM endpoint_successes AS s WHERE s.endpoint_id = endpoints.endpoint_id) AS last_success_at";

/// Adds an endpoint, which receives events from now on. The result includes its secret, which may have been generated.
/// If a call committed but its response was lost, repeating it returns `NameTaken`.
pub async fn add(database: &Database, new: NewEndpoint) -> Result<Endpoint, EndpointError> {
    add_in(&database.session().await?, new).await
}

/// Like [`add`], within a transaction that the caller commits.
pub async fn add_in(client: &impl Sql, new: NewEndpoint) -> Result<Endpoint, EndpointError> {
    insert(client, new, &AddressRanges::default()).await
}

/// Like [`add_in`], and also sets the delivery options. The URL may be an address in their allowed ranges.
pub async fn add_with_options(
    transaction: &impl Sql,
    new: NewEndpoint,
    change: &DeliveryOptionsChange,
) -> Result<Endpoint, EndpointError> {
    let ranges = change.ranges()?.unwrap_or_default();
    let endpoint = insert(transaction, new, &ranges).await?;
    options::set(transaction, endpoint.endpoint_id, change).await?;
    Ok(endpoint)
}

async fn insert(client: &impl Sql, new: NewEndpoint, ranges: &AddressRanges) -> Result<Endpoint, EndpointError> {
    let secret = new.secret.map_or_else(new_secret_text, Ok).map_err(DatabaseError::Unsuitable)?;
    let now = client.query_one("SELECT clock_timestamp()", &[]).await?.get(0);
    let endpoint = Endpoint {
        endpoint_id: Uuid::new_v4(),
        name: new.name,
        url: String::new(),
        aggregate_id: None,
        aggregate_group: None,
        event_types: None,
        format: new.format,
        headers: BTreeMap::new(),
        secret: secret.clone(),
        secret_next: None,
        state: EndpointState::Active,
        state_reason: None,
        ordered: true,
        on_dead: OnDead::Skip,
        conflict: Conflict::Auto,
        allow_private: false,
        timeout_ms: 10_000,
        retry_max_delay_ms: 300_000,
        max_attempts: 5,
        max_unanswered: 20,
        count_every_silence: false,
        max_age_s: 259_200,
        in_flight_max: 256,
        rate_max_per_s: None,
        last_success_at: None,
        created_at: now,
        updated_at: now,
    };
    let change = EndpointChange { url: Some(new.url), scope: Some(new.scope), secret: Some(secret), ..new.settings };
    save(client, endpoint, change, ranges).await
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
    find_in(&database.session().await?, name_or_id, false).await
}

/// Lists endpoints by name. With `with_removed`, removed endpoints follow the others.
pub async fn list(database: &Database, with_removed: bool) -> Result<Vec<Endpoint>, DatabaseError> {
    let session = database.session().await?;
    let rows = session
        .query(
            &format!(
                "SELECT {COLUMNS} FROM endpoints WHERE $1 OR state <> 'removed' ORDER BY state = 'removed', name, created_at, endpoint_id"
            ),
            &[&with_removed],
        )
        .await?;
    rows.iter().map(|row| from_row(&session, row)).collect()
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
    let endpoint = find_in(transaction, name_or_id, true).await?;
    let ranges = options::stored_ranges(transaction, endpoint.endpoint_id).await?;
    save(transaction, endpoint, change, &ranges).await
}

/// Pauses deliveries to an endpoint. Updates one row, whatever the size of the backlog. May be repeated.
pub async fn pause(database: &Database, name_or_id: &str, reason: &str) -> Result<Endpoint, EndpointError> {
    set_state(database, name_or_id, EndpointState::Paused, Some(reason)).await
}

/// Resumes deliveries to an endpoint. Updates one row. May be repeated.
pub async fn resume(database: &Database, name_or_id: &str) -> Result<Endpoint, EndpointError> {
    set_state(database, name_or_id, EndpointState::Active, None).await
}

async fn set_state(
    database: &Database,
    name_or_id: &str,
    state: EndpointState,
    reason: Option<&str>,
) -> Result<Endpoint, EndpointError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let endpoint = find_in(&transaction, name_or_id, true).await?;
    if endpoint.state == EndpointState::Removed {
        return Err(EndpointError::NotFound(name_or_id.into()));
    }
    let sql = format!(
        "UPDATE endpoints SET state = $2, state_reason = $3, updated_at = clock_timestamp() WHERE endpoint_id = $1 RETURNING {COLUMNS}"
    );
    let row = transaction.query_one(&sql, &[&endpoint.endpoint_id, &state.as_str(), &reason]).await?;
    transaction.commit().await?;
    Ok(from_row(&session, &row)?)
}

/// Removes an endpoint and cancels its pending deliveries. Responses to requests in flight are discarded. The endpoint,
/// its deliveries and its dead letters remain readable.
///
/// If a producer's long transaction has a lane locked, a worker may still send the deliveries that it has already read,
/// and the sweep cancels the rest. After a `Database` error the removal may have committed; repeat it by id.
pub async fn remove(database: &Database, name_or_id: &str) -> Result<Removed, EndpointError> {
    let session = database.session().await?;
    let found = find_in(&session, name_or_id, false).await?;
    let sql = format!(
        "UPDATE endpoints SET state = 'removed', state_reason = NULL, updated_at = clock_timestamp() WHERE endpoint_id = $1 RETURNING {COLUMNS}"
    );
    let row = session.query_one(&sql, &[&found.endpoint_id]).await?;
    // If this fails, the sweep cancels them later.
    let mut cancelled = 0;
    for _ in 0..CANCEL_RETRIES.0 {
        match maintenance::cancel_removed(&session, Some(found.endpoint_id)).await {
            Ok(Cancelled { deliveries, all }) => {
                cancelled += deliveries;
                if all {
                    break;
                }
            }
            Err(error) => tracing::debug!(%error, "cannot cancel the deliveries of a removed endpoint; will retry"),
        }
        tokio::time::sleep(CANCEL_RETRIES.1).await;
    }
    Ok(Removed { endpoint: from_row(&session, &row)?, cancelled })
}

/// The number of attempts to cancel lanes that other transactions have locked, and the delay between attempts.
const CANCEL_RETRIES: (u32, Duration) = (20, Duration::from_millis(50));

pub(super) async fn find_in(client: &impl Sql, name_or_id: &str, for_update: bool) -> Result<Endpoint, EndpointError> {
    let id = Uuid::parse_str(name_or_id).ok();
    let lock = if for_update { "FOR UPDATE" } else { "" };
    // A name may look like an id, so the name goes first; a removed endpoint is found by its id only.
    let sql = format!(
        "SELECT {COLUMNS} FROM endpoints WHERE (name = $1 AND state <> 'removed') OR endpoint_id = $2
         ORDER BY (name = $1 AND state <> 'removed') DESC LIMIT 1 {lock}"
    );
    let row = client.query_opt(&sql, &[&name_or_id, &id]).await?;
    Ok(from_row(client, &row.ok_or_else(|| EndpointError::NotFound(name_or_id.into()))?)?)
}

/// Applies, checks and stores a change. Credentials are stored apart from the URL, which is displayed in many places.
async fn save(
    client: &impl Sql,
    mut endpoint: Endpoint,
    change: EndpointChange,
    ranges: &AddressRanges,
) -> Result<Endpoint, EndpointError> {
    let (sets_url, sets_timeout) = (change.url.is_some(), change.timeout_ms.is_some());
    change.apply(&mut endpoint);
    check_with_ranges(&mut endpoint, ranges)?;
    let mut secrets = secrets_of(&endpoint);
    if !sets_url && secrets.url_credentials.is_none() {
        secrets.url_credentials = EndpointSecrets::read(client, endpoint.endpoint_id).await?.url_credentials;
    }
    let cipher = Cipher::current(client).await?;
    let (stored, ciphertext) = secrets.into_stored(&cipher, endpoint.endpoint_id)?;
    let sql = format!(
        "INSERT INTO endpoints (endpoint_id, name, url, aggregate_id, aggregate_group, event_types, format, headers, secret, secret_next,
                ordered, on_dead, conflict, allow_private, timeout_ms, retry_max_delay_ms, max_attempts, max_unanswered,
                count_every_silence, max_age_s, in_flight_max, rate_max_per_s, url_credentials, timeout_fixed, key_id, ciphertext)
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8::text::jsonb, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $23, $24, $25, $26)
         ON CONFLICT (endpoint_id) DO UPDATE
            SET (url, aggregate_id, aggregate_group, event_types, headers, secret, secret_next, ordered, on_dead, conflict, allow_private,
                 timeout_ms, retry_max_delay_ms, max_attempts, max_unanswered, count_every_silence, max_age_s, in_flight_max, rate_max_per_s, updated_at)
              = ($3, $4, $5, $6, $8::text::jsonb, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, clock_timestamp()),
                url_credentials = $23, key_id = $25, ciphertext = $26,
                timeout_fixed = endpoints.timeout_fixed OR $24
         RETURNING {COLUMNS}"
    );
    let row = client
        .query_one(
            &sql,
            &[
                &endpoint.endpoint_id,
                &endpoint.name,
                &stored.url,
                &endpoint.aggregate_id,
                &endpoint.aggregate_group,
                &endpoint.event_types,
                &endpoint.format,
                &stored.headers,
                &stored.secret,
                &stored.secret_next,
                &endpoint.ordered,
                &endpoint.on_dead.as_str(),
                &endpoint.conflict.as_str(),
                &endpoint.allow_private,
                &endpoint.timeout_ms,
                &endpoint.retry_max_delay_ms,
                &endpoint.max_attempts,
                &endpoint.max_unanswered,
                &endpoint.count_every_silence,
                &endpoint.max_age_s,
                &endpoint.in_flight_max,
                &endpoint.rate_max_per_s,
                &stored.url_credentials,
                &sets_timeout,
                &cipher.key_id(),
                &ciphertext,
            ],
        )
        .await;
    match row {
        Ok(row) => Ok(from_row(client, &row)?),
        Err(error) if error.code() == Some(&SqlState::UNIQUE_VIOLATION) => {
            Err(EndpointError::NameTaken(endpoint.name.clone()))
        }
        Err(error) => Err(error.into()),
    }
}

fn secrets_of(endpoint: &Endpoint) -> EndpointSecrets {
    let expose = |secret: &SecretString| secret.expose_secret().to_owned();
    let (url, credentials) = credentials::split(&endpoint.url);
    EndpointSecrets {
        url,
        url_credentials: credentials.as_ref().map(expose),
        headers: serde_json::json!(endpoint.headers).to_string(),
        secret: Some(expose(&endpoint.secret)),
        secret_next: endpoint.secret_next.as_ref().map(expose),
    }
}

fn from_row(client: &impl Sql, row: &Row) -> Result<Endpoint, DatabaseError> {
    let EndpointSecrets { url, headers, secret, secret_next, .. } = EndpointSecrets::from_row(client, row)?;
    Ok(Endpoint {
        endpoint_id: row.try_get("endpoint_id")?,
        name: row.try_get("name")?,
        url,
        aggregate_id: row.try_get("aggregate_id")?,
        aggregate_group: row.try_get("aggregate_group")?,
        event_types: row.try_get("event_types")?,
        format: row.try_get("format")?,
        headers: serde_json::from_str(&headers).map_err(|error| {
            DatabaseError::Unsuitable(format!("cannot parse the endpoint's stored headers: {error}"))
        })?,
        secret: secret.unwrap_or_default().into(),
        secret_next: secret_next.map(SecretString::from),
        state: row.try_get("state")?,
        state_reason: row.try_get("state_reason")?,
        ordered: row.try_get("ordered")?,
        on_dead: row.try_get("on_dead")?,
        conflict: row.try_get("conflict")?,
        allow_private: row.try_get("allow_private")?,
        timeout_ms: row.try_get("timeout_ms")?,
        retry_max_delay_ms: row.try_get("retry_max_delay_ms")?,
        max_attempts: row.try_get("max_attempts")?,
        max_unanswered: row.try_get("max_unanswered")?,
        count_every_silence: row.try_get("count_every_silence")?,
        max_age_s: row.try_get("max_age_s")?,
        in_flight_max: row.try_get("in_flight_max")?,
        rate_max_per_s: row.try_get("rate_max_per_s")?,
        last_success_at: row.try_get("last_success_at")?,
        created_at: row.try_get("created_at")?,
        updated_at: row.try_get("updated_at")?,
    })
}
