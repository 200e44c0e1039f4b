//! Reads and writes the table `endpoints`. Every write is validated by [`crate::model::endpoint`] first, and leaves
//! the columns of the routing and of the policy about builds alone.

use std::time::Duration;

use secrecy::{ExposeSecret, SecretString};
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Session, Sql, Statement, read_row, statement};
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use super::cancellation::{self, Cancelled};
use super::endpoint_columns::SETTINGS_COLUMNS;
use super::{owned_scopes, purge_conditions};
use crate::model::client_identity::ClientIdentity;
use crate::model::delivery::parse_headers;
use crate::model::delivery_options::delivery_options;
use crate::model::endpoint::{Endpoint, EndpointChange, EndpointState};
use crate::model::invalid_setting::{InvalidSetting, invalid};
use crate::model::option_value::{ColumnValue, OptionValue, UnknownOptions};
use crate::model::ranges::AddressRanges;
use crate::model::{credentials, mask, owner, scope};
use crate::store::column;
use crate::store::installation::clock;
use crate::store::installation::encryption::{Cipher, EndpointSecrets, new_secret};

/// The columns of an [`Endpoint`] that workers do not read. They need `endpoints AS e`.
pub(super) const OTHER_COLUMNS: &str = "e.state_reason, e.rotation_ends_at, e.scopes::text AS scopes,
    e.excluded_scopes::text AS excluded_scopes,
    e.has_default_scope AND (e.aggregate_group = e.owner) IS TRUE AS has_default_scope,
    (SELECT s.last_success_at FROM endpoint_successes AS s WHERE s.endpoint_id = e.endpoint_id) AS last_success_at";

/// The number of attempts to cancel lanes that other transactions have locked, and the delay between attempts.
const CANCEL_RETRIES: (u32, Duration) = (20, Duration::from_millis(50));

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

/// Adds an endpoint with the default settings and this change. Generates a secret if the change has none. The default
/// scope of an owned endpoint is `OWNER/*`, without pushes.
pub async fn add(
    client: &impl Sql,
    name: &str,
    format: &str,
    mut change: EndpointChange,
) -> Result<Endpoint, EndpointError> {
    change.use_default_scope = change.scope.is_none() && change.scopes.is_none();
    let endpoint = Endpoint {
        endpoint_id: Uuid::new_v4(),
        name: name.into(),
        format: format.into(),
        secret: new_secret()?,
        ..Endpoint::default()
    };
    save(client, endpoint, change).await
}

/// Changes settings, and locks the endpoint until the transaction ends. Workers apply them within two seconds.
pub async fn update(
    transaction: &impl Sql,
    name_or_id: &str,
    change: EndpointChange,
) -> Result<Endpoint, EndpointError> {
    save(transaction, lock(transaction, name_or_id).await?, change).await
}

/// Like [`find`], and locks the endpoint until the transaction ends.
pub async fn lock(transaction: &impl Sql, name_or_id: &str) -> Result<Endpoint, EndpointError> {
    statement!(LOCK_ENDPOINT = BY_NAME_OR_ID, SETTINGS_COLUMNS, OTHER_COLUMNS, LOCK = "FOR UPDATE");
    select(transaction, name_or_id, &LOCK_ENDPOINT).await
}

/// Like [`find_by_id`], and keeps the endpoint from changing until the transaction ends. Unlike [`lock`], it neither
/// waits for the transactions that queue its deliveries, nor blocks them.
pub async fn lock_state(transaction: &impl Sql, endpoint_id: Uuid) -> Result<Endpoint, EndpointError> {
    statement!(LOCK_ENDPOINT_STATE = "SELECT FROM endpoints WHERE endpoint_id = $1 FOR NO KEY UPDATE");
    transaction.run(&LOCK_ENDPOINT_STATE, &[&endpoint_id]).await?;
    find_by_id(transaction, endpoint_id).await
}

/// Subscribes the endpoints of the aggregates `from` to the aggregate `to` instead, and returns their names. An endpoint
/// that excludes one of those aggregates then excludes `to`.
pub async fn resubscribe(client: &impl Sql, from: &[String], to: &str) -> Result<Vec<String>, DatabaseError> {
    statement!(
        REPLACE_EXCLUSIONS = "
        UPDATE endpoints
           SET excluded_scopes = (SELECT jsonb_agg(CASE WHEN scope ->> 'aggregate_id' = ANY ($1::text[])
                                                        THEN jsonb_build_object('aggregate_id', $2::text)
                                                        ELSE scope END ORDER BY nth)
                                    FROM jsonb_array_elements(excluded_scopes) WITH ORDINALITY AS s (scope, nth))
         WHERE state <> 'removed' AND jsonb_path_query_array(excluded_scopes, '$[*].aggregate_id') ?| $1"
    );
    client.run(&REPLACE_EXCLUSIONS, &[&from, &to]).await?;
    statement!(REPLACE_SCOPES = include_str!("sql/endpoint_rows_replace_scopes.sql"));
    client.fetch_column(&REPLACE_SCOPES, &[&from, &to, &scope::MULTIPLE]).await
}

/// The id and name of each endpoint whose scopes include a repository, whatever its event types. Ordered by name.
pub async fn in_scope(
    client: &impl Sql,
    aggregate_id: &str,
    aggregate_name: &str,
) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    statement!(
        LIST_IN_SCOPE = "
        SELECT s.endpoint_id, (SELECT name FROM endpoints WHERE endpoint_id = s.endpoint_id)
          FROM outbox_scoped_endpoints($1, $2) AS s WHERE NOT outbox_scope_omits_pushes(s.endpoint_id) ORDER BY 2"
    );
    client.fetch_pairs(&LIST_IN_SCOPE, &[&aggregate_id, &aggregate_name]).await
}

/// One endpoint by its name or id. A removed one is found by its id only.
pub async fn find(client: &impl Sql, name_or_id: &str) -> Result<Endpoint, EndpointError> {
    statement!(FIND_ENDPOINT = BY_NAME_OR_ID, SETTINGS_COLUMNS, OTHER_COLUMNS, LOCK = "");
    select(client, name_or_id, &FIND_ENDPOINT).await
}

/// Lists endpoints by name. With `with_removed`, removed endpoints follow the others. It holds every setting of all of
/// them, so surehook itself uses [`super::endpoint_lists`].
pub(crate) async fn list(database: &Database, with_removed: bool) -> Result<Vec<Endpoint>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        LIST_ENDPOINTS = "
        SELECT {SETTINGS_COLUMNS}, {OTHER_COLUMNS} FROM endpoints AS e WHERE $1 OR state <> 'removed'
         ORDER BY state = 'removed', name, created_at, endpoint_id",
        SETTINGS_COLUMNS,
        OTHER_COLUMNS
    );
    session.fetch_all(&LIST_ENDPOINTS, &[&with_removed]).await?.iter().map(|row| from_row(&session, row)).collect()
}

/// Finds an endpoint, including a removed one. Unlike [`find`], it ignores another endpoint that is named like the id.
pub async fn find_by_id(client: &impl Sql, endpoint_id: Uuid) -> Result<Endpoint, EndpointError> {
    statement!(
        FIND_BY_ID = "SELECT {SETTINGS_COLUMNS}, {OTHER_COLUMNS} FROM endpoints AS e WHERE endpoint_id = $1",
        SETTINGS_COLUMNS,
        OTHER_COLUMNS
    );
    let row = client.fetch_optional(&FIND_BY_ID, &[&endpoint_id]).await?;
    Ok(from_row(client, &row.ok_or_else(|| EndpointError::NotFound(endpoint_id.to_string()))?)?)
}

/// Pauses an endpoint for a reason, or resumes it with `None`. Updates one row, whatever the size of the backlog.
pub async fn set_paused(
    database: &Database,
    name_or_id: &str,
    reason: Option<&str>,
) -> Result<Endpoint, EndpointError> {
    let state = if reason.is_some() { EndpointState::Paused } else { EndpointState::Active };
    set_state(&database.session().await?, name_or_id, state, reason).await
}

/// Removes an endpoint, and returns it with the number of pending deliveries that were cancelled. A trigger blanks its
/// credentials.
pub async fn remove(database: &Database, name_or_id: &str) -> Result<(Endpoint, i64), EndpointError> {
    let session = database.session().await?;
    let endpoint = set_state(&session, name_or_id, EndpointState::Removed, None).await?;
    finish_removal(&session, endpoint).await
}

/// The rest of [`remove`], for a caller that has committed the state itself.
pub async fn finish_removal(session: &Session, mut endpoint: Endpoint) -> Result<(Endpoint, i64), EndpointError> {
    // If this fails, the sweep cancels them later.
    let mut cancelled = 0;
    for _ in 0..CANCEL_RETRIES.0 {
        match cancellation::cancel_removed(session, Some(endpoint.endpoint_id)).await {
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
    // A chat service or a customer chooses the path, so even a short one can be the secret.
    let is_path_secret = endpoint.format == "slack" || endpoint.purpose().audience.is_customer();
    let hide = if is_path_secret { mask::origin_only } else { mask::stored_url };
    hide_url_tokens(session, endpoint.endpoint_id, hide).await?;
    endpoint.url = hide(&endpoint.url);
    Ok((endpoint, cancelled))
}

/// Hides the tokens in the URL of a removed endpoint, and in the copies that its dead letters have.
async fn hide_url_tokens(client: &impl Sql, endpoint_id: Uuid, hide: fn(&str) -> String) -> Result<(), DatabaseError> {
    statement!(
        LIST_STORED_URLS =
            "SELECT url FROM endpoints WHERE endpoint_id = $1 UNION SELECT url FROM outbox_dlq WHERE endpoint_id = $1"
    );
    let urls = column(&client.fetch_all(&LIST_STORED_URLS, &[&endpoint_id]).await?, |row| row.get::<_, String>(0));
    let hidden = column(&urls, |url| hide(url));
    statement!(
        REPLACE_URLS = "
        WITH changed AS (
            SELECT url, hidden FROM unnest($2::text[], $3::text[]) AS u (url, hidden) WHERE url <> hidden
        ), letters AS (
            UPDATE outbox_dlq AS q SET url = c.hidden FROM changed AS c WHERE q.endpoint_id = $1 AND q.url = c.url
        )
        UPDATE endpoints AS e SET url = c.hidden FROM changed AS c WHERE e.endpoint_id = $1 AND e.url = c.url"
    );
    client.run(&REPLACE_URLS, &[&endpoint_id, &urls, &hidden]).await.map(drop)
}

/// A removed endpoint can only be removed again, and one that selects another owner's events cannot become active.
pub async fn set_state(
    client: &impl Sql,
    name_or_id: &str,
    state: EndpointState,
    reason: Option<&str>,
) -> Result<Endpoint, EndpointError> {
    let endpoint = find(client, name_or_id).await?;
    if state == EndpointState::Active
        && let Some(refusal) = owned_scopes::refusal(client, &endpoint).await?
    {
        return Err(refusal.into());
    }

    let endpoint_id = endpoint.endpoint_id;
    statement!(
        SET_STATE = "
        UPDATE endpoints AS e SET state = $2, state_reason = $3, updated_at = clock_timestamp()
         WHERE endpoint_id = $1 AND state IN ('active', 'paused', $2) RETURNING {SETTINGS_COLUMNS}, {OTHER_COLUMNS}",
        SETTINGS_COLUMNS,
        OTHER_COLUMNS
    );
    let row = client.fetch_optional(&SET_STATE, &[&endpoint_id, &state.as_str(), &reason]).await?;
    Ok(from_row(client, &row.ok_or_else(|| EndpointError::NotFound(name_or_id.into()))?)?)
}

/// Selects the endpoint with the name `$1` or the id `$2`. A name may look like an id, so the name goes first.
const BY_NAME_OR_ID: &str = "
    SELECT {SETTINGS_COLUMNS}, {OTHER_COLUMNS} FROM endpoints AS e
     WHERE (name = $1 AND state <> 'removed') OR endpoint_id = $2
     ORDER BY (name = $1 AND state <> 'removed') DESC LIMIT 1 {LOCK}";

async fn select(client: &impl Sql, name_or_id: &str, statement: &Statement) -> Result<Endpoint, EndpointError> {
    let row = client.fetch_optional(statement, &[&name_or_id, &Uuid::parse_str(name_or_id).ok()]).await?;
    Ok(from_row(client, &row.ok_or_else(|| EndpointError::NotFound(name_or_id.into()))?)?)
}

/// Applies, validates and stores a change.
async fn save(client: &impl Sql, mut endpoint: Endpoint, change: EndpointChange) -> Result<Endpoint, EndpointError> {
    let old_url = endpoint.url.clone();
    let starts_rotation = matches!(&change.secret_next, Some(Some(secret)) if !endpoint.signs_with(secret));
    // Other changes, such as the end of a rotation, must also work while a stored scope is refused.
    let gets_owner = endpoint.owner.is_none() && matches!(change.owner, Some(Some(_)));
    let needs_scope_check = gets_owner || change.scope.is_some() || change.scopes.is_some();
    change.apply(&mut endpoint)?;
    endpoint.check()?;
    if needs_scope_check && let Some(refusal) = owned_scopes::refusal_before_saving(client, &endpoint).await? {
        return Err(refusal.into());
    }
    if endpoint.secret_next.is_none() {
        endpoint.rotation_ends_at = None;
    } else if starts_rotation && endpoint.purpose().audience.is_customer() {
        endpoint.rotation_ends_at = Some(clock::now(client).await? + owner::ROTATION_PERIOD);
    }

    let is_new_url = credentials::split(&endpoint.url).0 != old_url;
    let Endpoint { endpoint_id, name, format, .. } = &endpoint;
    if let Some(owner) = &endpoint.owner {
        check_owned(client, owner, name, *endpoint_id).await?;
    }

    let cipher = Cipher::current(client).await?;
    let (secrets, ciphertext) = secrets_of(&endpoint).into_stored(&cipher, *endpoint_id)?;
    let key_id = cipher.key_id().to_owned();
    let (scopes, excluded_scopes) =
        scope::to_columns(&endpoint.scopes).map_err(|problem| invalid("scopes", problem))?;
    let certificate = endpoint.client_identity.as_ref().map(|identity| identity.certificate.clone());
    let client_key_id = certificate.is_some().then(|| key_id.clone());
    let ranges = endpoint.allowed_ranges.to_strings();
    let derived =
        DerivedColumns { secrets, key_id, ciphertext, scopes, excluded_scopes, certificate, client_key_id, ranges };
    let values = Vec::from_iter(written_columns().map(|(_, _, value)| value(&endpoint, &derived)));

    let mut parameters: Vec<&(dyn ToSql + Sync)> = vec![endpoint_id, name, format, &is_new_url];
    for value in &values {
        parameters.push(value.as_ref());
    }
    statement! {
        fn save_endpoint() = "
        INSERT INTO endpoints AS e (endpoint_id, name, format, {names}) VALUES ($1, $2, $3, {values})
        ON CONFLICT (endpoint_id) DO UPDATE
           SET ({names}) = ({values}), updated_at = clock_timestamp(),
               url_changed_at = CASE WHEN $4 THEN clock_timestamp() ELSE e.url_changed_at END
        RETURNING {SETTINGS_COLUMNS}, {OTHER_COLUMNS}",
            names = column_names(), values = column_parameters(), SETTINGS_COLUMNS, OTHER_COLUMNS;
        shapes = [save_endpoint()];
    }
    match client.fetch_one(&save_endpoint(), &parameters).await {
        Ok(row) => Ok(from_row(client, &row)?),
        Err(error) if error.code() == Some(&SqlState::UNIQUE_VIOLATION) => Err(EndpointError::NameTaken(name.clone())),
        Err(error) => Err(error.into()),
    }
}

async fn check_owned(client: &impl Sql, owner: &str, name: &str, endpoint_id: Uuid) -> Result<(), EndpointError> {
    if is_id_of_another_endpoint(client, name, endpoint_id).await? {
        return Err(EndpointError::NameTaken(name.into()));
    }
    // The fan-out would give them to this endpoint, because it does not read purges.
    if purge_conditions::has_staged_events_of_erased(client, owner).await? {
        let problem = "events of an erased owner with this name still wait for a worker; try again when one has run";
        return Err(invalid("owner", problem).into());
    }
    Ok(())
}

/// A name takes precedence over an id, so an endpoint with such a name would get the changes that are meant for the other.
async fn is_id_of_another_endpoint(client: &impl Sql, name: &str, own_id: Uuid) -> Result<bool, DatabaseError> {
    let Ok(id) = Uuid::parse_str(name) else { return Ok(false) };
    statement!(IS_ID_OF_ANOTHER = "SELECT FROM endpoints WHERE endpoint_id = $1 AND endpoint_id <> $2");
    Ok(client.fetch_optional(&IS_ID_OF_ANOTHER, &[&id, &own_id]).await?.is_some())
}

/// Credentials are stored apart from the URL, which is displayed in many places.
fn secrets_of(endpoint: &Endpoint) -> EndpointSecrets {
    let expose = |secret: &SecretString| secret.expose_secret().to_owned();
    let (url, credentials) = credentials::split(&endpoint.url);
    EndpointSecrets {
        url,
        url_credentials: credentials.as_ref().or(endpoint.url_credentials.as_ref()).map(expose),
        headers: serde_json::json!(endpoint.headers).to_string(),
        secret: Some(expose(&endpoint.secret)),
        secret_next: endpoint.secret_next.as_ref().map(expose),
        client_key: endpoint.client_identity.as_ref().map(|identity| expose(&identity.key)),
    }
}

pub(crate) fn from_row(client: &impl Sql, row: &Row) -> Result<Endpoint, DatabaseError> {
    let scopes = scope::from_columns(
        row.try_get("aggregate_id")?,
        row.try_get("aggregate_group")?,
        row.try_get("scopes")?,
        row.try_get("excluded_scopes")?,
    );
    let settings = read_settings(EndpointSecrets::from_row(client, row)?, row)?;
    Ok(read_row!(row => Endpoint {
        has_default_scope, state_reason, rotation_ends_at, last_success_at; scopes, ..settings
    }))
}

/// The values that are stored in another form than an [`Endpoint`] has them.
struct DerivedColumns {
    secrets: EndpointSecrets,
    key_id: String,
    ciphertext: Option<String>,
    scopes: Option<String>,
    excluded_scopes: Option<String>,
    certificate: Option<String>,
    client_key_id: Option<String>,
    ranges: Vec<String>,
}

/// A column's name, the cast of its parameter, and its value.
type Column = (&'static str, &'static str, fn(&Endpoint, &DerivedColumns) -> ColumnValue);

/// The written columns that are not in `delivery_options`.
const BASE_COLUMNS: &[Column] = &[
    ("url", "", |_, derived| Box::new(derived.secrets.url.clone())),
    ("url_credentials", "", |_, derived| Box::new(derived.secrets.url_credentials.clone())),
    ("headers", "::text::jsonb", |_, derived| Box::new(derived.secrets.headers.clone())),
    ("secret", "", |_, derived| Box::new(derived.secrets.secret.clone())),
    ("secret_next", "", |_, derived| Box::new(derived.secrets.secret_next.clone())),
    ("rotation_ends_at", "", |endpoint, _| Box::new(endpoint.rotation_ends_at)),
    ("key_id", "", |_, derived| Box::new(derived.key_id.clone())),
    ("ciphertext", "", |_, derived| Box::new(derived.ciphertext.clone())),
    ("aggregate_id", "", |endpoint, _| Box::new(endpoint.aggregate_id.clone())),
    ("aggregate_group", "", |endpoint, _| Box::new(endpoint.aggregate_group.clone())),
    ("scopes", "::text::jsonb", |_, derived| Box::new(derived.scopes.clone())),
    ("has_default_scope", "", |endpoint, _| Box::new(endpoint.has_default_scope)),
    ("excluded_scopes", "::text::jsonb", |_, derived| Box::new(derived.excluded_scopes.clone())),
    ("client_certificate", "", |_, derived| Box::new(derived.certificate.clone())),
    ("client_key", "", |_, derived| Box::new(derived.secrets.client_key.clone())),
    ("client_key_id", "", |_, derived| Box::new(derived.client_key_id.clone())),
    ("event_types", "", |endpoint, _| Box::new(endpoint.event_types.clone())),
    ("ca_certificates", "", |endpoint, _| Box::new(endpoint.ca_certificates.clone())),
    ("allowed_ranges", "::text[]::cidr[]", |_, derived| Box::new(derived.ranges.clone())),
    ("send", "", |endpoint, _| endpoint.send.to_column()),
    ("timeout_fixed", "", |endpoint, _| Box::new(endpoint.timeout_fixed)),
];

fn written_columns() -> impl Iterator<Item = &'static Column> {
    BASE_COLUMNS.iter().chain(OPTION_COLUMNS)
}

fn column_names() -> String {
    Vec::from_iter(written_columns().map(|(name, ..)| *name)).join(", ")
}

/// The parameters of the written columns, which follow the four others of [`save`].
fn column_parameters() -> String {
    Vec::from_iter(written_columns().zip(5..).map(|((_, cast, _), number)| format!("${number}{cast}"))).join(", ")
}

macro_rules! define_columns {
    ([$($(#[$doc:meta])* $name:ident($input:ty) -> $type:ty $(as $shown:ty)? { $($rules:tt)* })*]) => {
        const OPTION_COLUMNS: &[Column] = &[$((stringify!($name), "", |endpoint, _| endpoint.$name.to_column())),*];

        /// Reads a row that includes [`SETTINGS_COLUMNS`]. Ranges that were made invalid through SQL allow nothing.
        pub(in crate::store) fn read_settings(secrets: EndpointSecrets, row: &Row) -> Result<Endpoint, DatabaseError> {
            let ranges: Vec<&str> = row.try_get("allowed_ranges").unwrap_or_default();
            let identity = row.try_get::<_, Option<String>>("client_certificate")?.zip(secrets.client_key);
            let mut unknown_options = UnknownOptions::default();
            let stored = read_row!(row => Endpoint {
                endpoint_id, name, aggregate_id, aggregate_group, event_types, format, ca_certificates, state,
                paused_by, disabled_at, timeout_fixed, created_at, updated_at;
                url: secrets.url,
                url_credentials: secrets.url_credentials.map(Into::into),
                headers: parse_headers(&secrets.headers).into_iter().collect(),
                secret: secrets.secret.unwrap_or_default().into(),
                secret_next: secrets.secret_next.map(Into::into),
                client_identity: identity.map(|(certificate, key)| ClientIdentity { certificate, key: key.into() }),
                allowed_ranges: AddressRanges::parse(&ranges).unwrap_or_default(),
                send: OptionValue::read(row, "send", &mut unknown_options)?,
                $($name: OptionValue::read(row, stringify!($name), &mut unknown_options)?,)*
                unknown_options,
                // These are in `OTHER_COLUMNS`.
                scopes: Vec::new(),
                has_default_scope: false,
                state_reason: None,
                rotation_ends_at: None,
                last_success_at: None,
            });
            Ok(Endpoint { timeout_ms: row.try_get("timeout_in_force_ms")?, ..stored })
        }
    };
}
delivery_options!(define_columns);
