//! Forge connections and followed repositories.
//!
//! - This file has the table `forges`, with `credentials`, `access`, `app_setup` and `site_headers`.
//! - `listings` schedules the listings, which update `members`, `identities` and `hints`. `remotes/` schedules the
//!   polls. `schedule` has the rules of all such work as SQL, and `budgets` counts its requests.
//! - `relay` records each inbound webhook. `reports/` keeps those about ref updates until a fetch confirms them, and
//!   `waiting_events` keeps other events behind them. `unselected_hooks` limits those that no endpoint takes, and
//!   `silence` notices that none arrive.
//! - `comparisons`, `pull_reads` and `pull_requests` find the missed events of pull requests.

pub mod access;
pub mod app_setup;
pub mod budgets;
pub mod comparisons;
pub mod credentials;
pub mod hints;
pub mod identities;
pub mod listings;
pub mod members;
pub mod pull_reads;
pub mod pull_requests;
pub mod relay;
pub mod remotes;
pub mod reports;
pub mod schedule;
pub mod silence;
pub mod site_headers;
pub mod unselected_hooks;
pub mod waiting_events;

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use secrecy::SecretString;
use serde::{Deserialize, Serialize};
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::first_fetch::FirstFetch;
use surehook_core::model::forges::remote::PollError;
use surehook_core::model::forges::schedule::{Schedule, Work};
use surehook_core::model::forges::{ForgeError, ForgeSettings, ForgeUrl};
use surehook_forge::Client;
use surehook_runtime::{
    Database, DatabaseError, Fragment, RunStatement as _, Sql, Transaction, fragment, read_row, statement,
};
use tokio_postgres::Row;
use uuid::Uuid;

use self::budgets::ApiMeter;
use self::remotes::HOOKS_REJECTED_MAX;
pub use self::remotes::secrets::SecretKind;
use self::remotes::secrets::Table;
use crate::repositories::identity::DEFAULT_PUBLIC_URL;

/// A forge connection.
#[derive(Clone, Debug)]
pub struct Forge {
    pub connection_id: Uuid,
    pub name: String,
    pub settings: ForgeSettings,
    /// The base URL of a server.
    pub public_url: String,
    /// Pending requests for an immediate listing.
    pub(crate) signals: i64,
    /// Consecutive failed listings.
    pub failures: i32,
    /// They have lasted long enough for an alert.
    pub failure_persists: bool,
    pub last_error: Option<PollError>,
    /// The start of the first successful listing, by the forge's clock.
    pub first_listed_at: Timestamp,
    /// The same for the latest one.
    pub listed_at: Timestamp,
    /// Followed repositories that the latest listing lacked, if they were too many to give up without confirmation.
    pub missing: i32,
    /// The listed repositories that are not followed as they should be, by their id in the forge.
    pub unfollowed: BTreeMap<i64, Unfollowed>,
    /// Consecutive rejected inbound webhooks, up to the threshold of the alert.
    pub hooks_rejected: i32,
    /// Why they are rejected, if enough of them were in a row.
    pub hook_error: Option<String>,
    pub last_hook_at: Option<Timestamp>,
    pub last_listing_at: Timestamp,
    pub last_success_at: Timestamp,
    pub next_listing_at: Timestamp,
    pub created_at: Timestamp,
    pub as_of: Timestamp,
}

/// Why a listed repository is not followed. It is stored, so names must not change.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unfollowed {
    Excluded,
    /// Another connection follows it.
    Elsewhere,
    /// The forge is still importing it, it has no code, or the connection has only just been added.
    Waiting(FirstFetch),
    /// Without a `first_fetch` it is followed, but not under this name.
    Failed {
        name: String,
        reason: String,
        /// The code of a [`Cause`].
        #[serde(default)]
        cause: String,
        first_fetch: Option<FirstFetch>,
    },
}

impl Forge {
    /// The schedule of its listings.
    pub fn schedule(&self) -> Schedule {
        Schedule::new(Work::Listing, self.settings.interval_s, self.failures)
    }

    /// The API client with the stored credential, which the whole process shares. The inner error: there is none.
    ///
    /// Each request takes a session to charge the connection's budget, so the caller should hold none.
    pub async fn client(&self, database: &Database) -> Result<Result<Client, ForgeError>, DatabaseError> {
        let connection_id = self.connection_id;
        let credential = credentials::read(&database.session().await?, connection_id).await?;
        let meter = Arc::new(ApiMeter { database: database.clone(), connection_id });
        Ok(match credential {
            Some(credential) => Ok(Client::shared(connection_id, &self.settings, &credential).metered(meter)),
            None => Err(ForgeError::Rejected("the token or private key was discarded with a lost master key".into())),
        })
    }
}

pub async fn find(client: &impl Sql, id: Uuid) -> Result<Option<Forge>, DatabaseError> {
    statement!(FIND_FORGE = "SELECT {FORGE_COLUMNS} FROM forges AS f WHERE f.connection_id = $1", FORGE_COLUMNS);
    client.fetch_optional(&FIND_FORGE, &[&id]).await?.as_ref().map(from_row).transpose()
}

pub async fn find_by_name(client: &impl Sql, name: &str) -> Result<Option<Forge>, DatabaseError> {
    statement!(FIND_FORGE_BY_NAME = "SELECT {FORGE_COLUMNS} FROM forges AS f WHERE f.name = $1", FORGE_COLUMNS);
    client.fetch_optional(&FIND_FORGE_BY_NAME, &[&name]).await?.as_ref().map(from_row).transpose()
}

/// Like [`find`], and locks the connection until the transaction ends.
pub async fn lock(transaction: &Transaction<'_>, id: Uuid) -> Result<Option<Forge>, DatabaseError> {
    statement!(LOCK_FORGE = "SELECT FROM forges WHERE connection_id = $1 FOR NO KEY UPDATE");
    transaction.run(&LOCK_FORGE, &[&id]).await?;
    find(transaction, id).await
}

/// All connections, by name, without their CA certificates. Use [`find`] before contacting a forge.
pub async fn list(client: &impl Sql) -> Result<Vec<Forge>, DatabaseError> {
    statement!(LIST_FORGES = "SELECT {LISTED_FORGE_COLUMNS} FROM forges AS f ORDER BY f.name", LISTED_FORGE_COLUMNS);
    client.fetch_all(&LIST_FORGES, &[]).await?.iter().map(from_row).collect()
}

/// `None` if it was discarded with a lost master key.
pub async fn secret(client: &impl Sql, id: Uuid, kind: SecretKind) -> Result<Option<SecretString>, DatabaseError> {
    Table::FORGES.read(client, id, kind).await
}

pub async fn set_secret(
    client: &impl Sql,
    id: Uuid,
    kind: SecretKind,
    secret: &SecretString,
) -> Result<(), DatabaseError> {
    Table::FORGES.store(client, id, kind.as_ref(), Some(secret)).await
}

/// Inserts a connection with the repositories of its first listing. Returns false if its name or organization is taken.
pub async fn insert(
    client: &impl Sql,
    (id, name): (Uuid, &str),
    settings: &ForgeSettings,
    listed_at: Timestamp,
    existing: &BTreeMap<i64, Unfollowed>,
) -> Result<bool, DatabaseError> {
    statement!(
        INSERT_FORGE = "
        INSERT INTO forges (connection_id, name, kind, url, org, interval_s, excludes, allow_private, ca_certificates,
                            paused, listed_at, first_listed_at, unfollowed, clone_url_from, includes)
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $11, $12::text::jsonb, $13, $14)
            ON CONFLICT DO NOTHING"
    );
    let ForgeSettings {
        kind,
        url,
        org,
        interval_s,
        includes,
        excludes,
        allow_private,
        ca_certificates,
        clone_url_from,
        paused,
    } = settings;
    let clone_url_from = clone_url_from.as_str();
    let kind = kind.as_str();
    let url = url.as_str();
    let existing = serde_json::json!(existing).to_string();
    let inserted = client
        .run(
            &INSERT_FORGE,
            &[
                &id,
                &name,
                &kind,
                &url,
                org,
                interval_s,
                excludes,
                allow_private,
                ca_certificates,
                paused,
                &listed_at,
                &existing,
                &clone_url_from,
                includes,
            ],
        )
        .await?;
    Ok(inserted == 1)
}

/// Saves the settings that can change, also in the connection's remotes. Makes a listing due, and forgets failures.
pub async fn update(transaction: &Transaction<'_>, id: Uuid, settings: &ForgeSettings) -> Result<(), DatabaseError> {
    statement!(
        UPDATE_FORGE = "
        UPDATE forges
           SET org = $2, interval_s = $3, excludes = $4, allow_private = $5, ca_certificates = $6, paused = $7,
               clone_url_from = $8, includes = $9,
               next_listing_at = now(), signals = signals + 1, hooks_rejected = 0, last_hook_error = NULL,
               failures = 0, failing_since = NULL, failure_persists = false, problem = NULL, last_error = NULL
         WHERE connection_id = $1"
    );
    let ForgeSettings { org, interval_s, includes, allow_private, ca_certificates, paused, .. } = settings;
    let clone_url_from = settings.clone_url_from.as_str();
    transaction
        .run(
            &UPDATE_FORGE,
            &[
                &id,
                org,
                interval_s,
                &settings.excludes,
                allow_private,
                ca_certificates,
                paused,
                &clone_url_from,
                includes,
            ],
        )
        .await?;
    comparisons::restart(transaction, id).await?;
    relay::forget_delay(transaction, id).await?;
    members::copy_settings(transaction, id).await?;
    members::retry_failing(transaction, id).await
}

/// The name and the `retained_settings`, as JSON, of each connection that has any.
pub async fn retained_settings(client: &impl Sql) -> Result<Vec<(String, String)>, DatabaseError> {
    statement!(
        LIST_RETAINED_SETTINGS = "SELECT name, retained_settings::text FROM forges WHERE retained_settings <> '{}'"
    );
    client.fetch_pairs(&LIST_RETAINED_SETTINGS, &[]).await
}

/// Empties the `retained_settings` of a connection. The settings themselves stay.
pub async fn forget_retained_settings(client: &impl Sql, name: &str) -> Result<(), DatabaseError> {
    statement!(FORGET_RETAINED_SETTINGS = "UPDATE forges SET retained_settings = '{}' WHERE name = $1");
    client.run(&FORGET_RETAINED_SETTINGS, &[&name]).await?;
    Ok(())
}

/// Only commands and messages use the name; everything else refers to the id.
pub async fn rename(client: &impl Sql, id: Uuid, name: &str) -> Result<(), DatabaseError> {
    statement!(RENAME_FORGE = "UPDATE forges SET name = $2 WHERE connection_id = $1");
    client.run(&RENAME_FORGE, &[&id, &name]).await.map(drop)
}

/// Deletes a connection with its secrets. Returns the repositories that it followed, which remain as paused remotes.
pub async fn remove(transaction: &Transaction<'_>, id: Uuid) -> Result<Vec<Uuid>, DatabaseError> {
    statement!(LOCK_FORGE_FOR_REMOVAL = "SELECT FROM forges WHERE connection_id = $1 FOR UPDATE");
    transaction.run(&LOCK_FORGE_FOR_REMOVAL, &[&id]).await?;
    identities::keep_connection_urls(transaction, id).await?;
    let released = members::release_all(transaction, id).await?;
    statement!(DELETE_FORGE = "DELETE FROM forges WHERE connection_id = $1");
    transaction.run(&DELETE_FORGE, &[&id]).await?;
    Ok(released)
}

/// Makes a listing due.
pub async fn signal(client: &impl Sql, id: Uuid) -> Result<(), DatabaseError> {
    statement!(REQUEST_LISTING = "UPDATE forges SET signals = signals + 1 WHERE connection_id = $1");
    client.run(&REQUEST_LISTING, &[&id]).await.map(drop)
}

/// Makes the poll of one repository due. Returns whether it is followed or left out on purpose; if not, call [`signal`].
pub async fn signal_repository(client: &impl Sql, id: Uuid, upstream_id: i64) -> Result<bool, DatabaseError> {
    statement!(
        SIGNAL_REPOSITORY = r#"
        WITH signalled AS (
            UPDATE remotes AS m SET signals = signals + 1, last_hook_at = now() FROM repositories AS r
             WHERE m.connection_id = $1 AND m.upstream_id = $2::bigint AND m.stopped IS NULL
               AND r.repository_id = m.repository_id AND r.state <> 'deleted' RETURNING 1)
        SELECT EXISTS (SELECT FROM signalled) OR EXISTS (
            SELECT FROM forges
             WHERE connection_id = $1 AND unfollowed -> $2::bigint::text IN ('"excluded"', '"elsewhere"'))"#
    );
    client.fetch_value(&SIGNAL_REPOSITORY, &[&id, &upstream_id]).await
}

/// The id and name of the mirror of a forge's repository. It may no longer be polled.
pub async fn repository_of(
    client: &impl Sql,
    id: Uuid,
    upstream_id: i64,
) -> Result<Option<(Uuid, String)>, DatabaseError> {
    statement!(
        FIND_MIRROR = "
        SELECT repository_id, r.name
          FROM remotes AS m
          JOIN repositories AS r USING (repository_id)
         WHERE r.state IN ('active', 'unavailable', 'held')
           AND m.connection_id = $1 AND m.upstream_id = $2"
    );
    let row = client.fetch_optional(&FIND_MIRROR, &[&id, &upstream_id]).await?;
    row.map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).transpose()
}

/// The connection that follows a repository, and the repository's id in the forge.
pub async fn of_repository(client: &impl Sql, repository_id: Uuid) -> Result<Option<(Forge, i64)>, DatabaseError> {
    statement!(
        FIND_FORGE_OF_REPOSITORY = "
        SELECT {FORGE_COLUMNS}, m.upstream_id
          FROM remotes AS m
          JOIN forges AS f USING (connection_id)
         WHERE m.repository_id = $1",
        FORGE_COLUMNS
    );
    let row = client.fetch_optional(&FIND_FORGE_OF_REPOSITORY, &[&repository_id]).await?;
    row.map(|row| Ok((from_row(&row)?, row.try_get("upstream_id")?))).transpose()
}

/// Records a valid inbound webhook.
///
/// `site_headers` replace the stored ones.
pub async fn record_hook(
    client: &impl Sql,
    id: Uuid,
    site_headers: Option<&surehook_forge::hooks::SiteHeaders>,
) -> Result<(), DatabaseError> {
    statement!(
        RECORD_HOOK = "
        UPDATE forges SET last_hook_at = now(), hooks_rejected = 0, last_hook_error = NULL,
                          site_headers = coalesce($2::text::jsonb, site_headers)
         WHERE connection_id = $1"
    );
    let site_headers = site_headers.map(|headers| serde_json::json!(headers).to_string());
    client.run(&RECORD_HOOK, &[&id, &site_headers]).await.map(drop)
}

/// Counts a rejected inbound webhook. Anyone can send one, so nothing is written once the count has reached its limit.
pub async fn count_rejected_hook(client: &impl Sql, id: Uuid, reason: &str) -> Result<(), DatabaseError> {
    statement!(
        COUNT_REJECTED_HOOK = "
        UPDATE forges SET hooks_rejected = hooks_rejected + 1, last_hook_error = $2
         WHERE connection_id = $1 AND hooks_rejected < $3"
    );
    client.run(&COUNT_REJECTED_HOOK, &[&id, &reason, &HOOKS_REJECTED_MAX]).await.map(drop)
}

/// The columns of a [`Forge`]. Needs `forges AS f`.
const FORGE_COLUMNS: Fragment =
    fragment!(include_str!("sql/forges_columns.sql"), CA_CERTIFICATES = "f.ca_certificates");
/// The same without the certificates, which can be large.
const LISTED_FORGE_COLUMNS: Fragment =
    fragment!(include_str!("sql/forges_columns.sql"), CA_CERTIFICATES = "NULL::text AS ca_certificates");

fn from_row(row: &Row) -> Result<Forge, DatabaseError> {
    let invalid = |column: &str| DatabaseError::Unsuitable(format!("invalid {column} in the table forges"));
    let problem = row.try_get::<_, Option<&str>>("problem")?.and_then(|name| name.parse().ok());
    let cause = Cause::parse(row.try_get("last_error_cause")?);
    let are_hooks_rejected = row.try_get::<_, i32>("hooks_rejected")? >= HOOKS_REJECTED_MAX;
    Ok(read_row!(row => Forge {
        connection_id, name, signals, failures, failure_persists, first_listed_at, listed_at, missing, hooks_rejected,
        last_hook_at, last_listing_at, last_success_at, next_listing_at, created_at, as_of;
        settings: read_row!(row => ForgeSettings {
            org, interval_s, includes, allow_private, ca_certificates, paused;
            excludes: row.try_get("excludes")?,
            kind: row.try_get::<_, &str>("kind")?.parse().map_err(|_| invalid("kind"))?,
            url: ForgeUrl::parse(row.try_get("url")?).map_err(|_| invalid("url"))?,
            clone_url_from: row.try_get::<_, &str>("clone_url_from")?.parse().map_err(|_| invalid("clone_url_from"))?,
        }),
        public_url: row.try_get::<_, Option<&str>>("public_url")?.unwrap_or(DEFAULT_PUBLIC_URL).to_owned(),
        unfollowed: serde_json::from_str(row.try_get("unfollowed_json")?).map_err(|_| invalid("unfollowed"))?,
        last_error: problem.zip(row.try_get("last_error")?).map(|(problem, message)| PollError::recorded(problem, message).because(cause)),
        hook_error: if are_hooks_rejected { row.try_get("last_hook_error")? } else { None },
    }))
}
