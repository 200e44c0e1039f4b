//! The table `remotes`: the upstream of each followed repository.

pub mod poll_periods;
pub mod polls;
pub mod secrets;
pub mod waits;

use std::collections::HashSet;

use jiff::Timestamp;
use surehook_core::model::forges::first_fetch::FirstFetch;
use surehook_core::model::forges::remote::{PollError, RemoteProblem, RemoteSettings, RemoteUrl};
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, Transaction, fragment, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use crate::alerts;
use crate::repositories::identity::DEFAULT_PUBLIC_URL;
use crate::repositories::{self, REPOSITORY_COLUMNS, Repository};

/// This many consecutive rejected inbound webhooks are a problem. Fewer may be stray requests.
pub(crate) const HOOKS_REJECTED_MAX: i32 = 3;

/// A followed repository.
#[derive(Clone, Debug)]
pub struct Remote {
    pub repository: Repository,
    pub settings: RemoteSettings,
    /// The forge connection that provides its settings and credential.
    pub connection_id: Option<Uuid>,
    /// The name of that connection.
    pub forge: Option<String>,
    /// Its id in the forge, if a connection has ever followed it.
    pub upstream_id: Option<i64>,
    /// Why its connection no longer polls it.
    pub stopped: Option<Stopped>,
    /// Set until a poll finds refs in a repository that a connection has registered.
    pub first_fetch: Option<FirstFetch>,
    /// False until the first successful poll of such a repository.
    pub is_cloned: bool,
    /// The base URL of the server that polls it.
    pub public_url: String,
    /// Whether its storage has a server. Until a server takes its first lease, a recorded address counts as one.
    pub has_server: bool,
    /// Pending requests for an immediate poll.
    pub signals: i64,
    /// Consecutive failed polls.
    pub failures: i32,
    pub last_error: Option<PollError>,
    /// Refs have gone missing, and have been neither restored nor confirmed as deleted.
    pub deletions_held: bool,
    /// Describes the upstream refs that cannot be stored.
    pub set_aside: Option<String>,
    /// Why inbound webhooks are rejected, if enough of them were in a row.
    pub hook_error: Option<String>,
    pub last_hook_at: Option<Timestamp>,
    pub last_poll_at: Timestamp,
    pub last_success_at: Timestamp,
    pub next_poll_at: Timestamp,
    pub as_of: Timestamp,
}

pub async fn find(client: &impl Sql, id: Uuid) -> Result<Option<Remote>, DatabaseError> {
    statement!(
        FIND_REMOTE = "
        SELECT {REMOTE_COLUMNS}
          FROM remotes AS m
          JOIN repositories AS r USING (repository_id)
         WHERE r.state IN ('active', 'unavailable', 'held')
           AND repository_id = $1",
        REMOTE_COLUMNS
    );
    client.fetch_optional(&FIND_REMOTE, &[&id]).await?.as_ref().map(from_row).transpose()
}

/// Like [`find`], and locks the remote until the transaction ends.
pub async fn lock(transaction: &Transaction<'_>, id: Uuid) -> Result<Option<Remote>, DatabaseError> {
    statement!(LOCK_REMOTE = "SELECT FROM remotes WHERE repository_id = $1 FOR NO KEY UPDATE");
    transaction.run(&LOCK_REMOTE, &[&id]).await?;
    find(transaction, id).await
}

/// Lists remotes by name, starting after the name `after`, without their known hosts and CA certificates. A failing one
/// has a failed poll or another problem.
pub async fn page(
    client: &impl Sql,
    only_failing: bool,
    after: &str,
    limit: i64,
) -> Result<Vec<Remote>, DatabaseError> {
    statement!(
        LIST_REMOTES = "
        SELECT {LISTED_REMOTE_COLUMNS}
          FROM remotes AS m
          JOIN repositories AS r USING (repository_id)
         WHERE r.state IN ('active', 'unavailable', 'held')
           AND r.name > $2
           AND (NOT $1 OR (NOT m.paused AND (m.failures > 0 OR m.set_aside IS NOT NULL OR m.hooks_rejected >= $4)))
         ORDER BY r.name
         LIMIT $3",
        LISTED_REMOTE_COLUMNS
    );
    let rows = client.fetch_all(&LIST_REMOTES, &[&only_failing, &after, &limit, &HOOKS_REJECTED_MAX]).await?;
    rows.iter().map(from_row).collect()
}

/// Whether a repository mirrors a remote.
pub async fn is_mirror(client: &impl Sql, id: Uuid) -> Result<bool, DatabaseError> {
    Ok(!mirrors_among(client, &[id]).await?.is_empty())
}

pub async fn mirrors_among(client: &impl Sql, ids: &[Uuid]) -> Result<HashSet<Uuid>, DatabaseError> {
    statement!(LIST_MIRRORS_AMONG = "SELECT repository_id FROM remotes WHERE repository_id = ANY ($1)");
    client.fetch_column(&LIST_MIRRORS_AMONG, &[&ids]).await
}

/// Inserts or updates a remote, makes a poll due and forgets rejected webhooks. Pausing resolves its alerts.
pub async fn save(transaction: &Transaction<'_>, id: Uuid, settings: &RemoteSettings) -> Result<(), DatabaseError> {
    statement!(
        SAVE_REMOTE = "
        INSERT INTO remotes (repository_id, url, web_url, ssh_url, username,
                             known_hosts, ca_certificates, allow_private, interval_s, paused)
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)
            ON CONFLICT (repository_id) DO UPDATE
           SET url = $2, web_url = $3, ssh_url = $4, username = $5, known_hosts = $6, ca_certificates = $7,
               allow_private = $8, interval_s = $9, paused = $10, next_poll_at = now(), signals = remotes.signals + 1,
               hooks_rejected = 0, last_hook_error = NULL,
               upstream_id = CASE WHEN remotes.url = $2 THEN remotes.upstream_id END"
    );
    let RemoteSettings { url, username, known_hosts, ca_certificates, allow_private, interval_s, paused } = settings;
    let web = url.web_url();
    let ssh = url.ssh_url();
    let url = url.as_str();
    transaction
        .run(
            &SAVE_REMOTE,
            &[&id, &url, &web, &ssh, username, known_hosts, ca_certificates, allow_private, interval_s, paused],
        )
        .await?;
    if *paused { resolve_alerts(transaction, id, None).await } else { Ok(()) }
}

/// Deletes a remote with its secrets, and resolves its alerts.
pub async fn remove(transaction: &Transaction<'_>, id: Uuid) -> Result<(), DatabaseError> {
    statement!(DELETE_REMOTE = "DELETE FROM remotes WHERE repository_id = $1");
    transaction.run(&DELETE_REMOTE, &[&id]).await?;
    resolve_alerts(transaction, id, None).await
}

pub(crate) async fn resolve_alerts(
    client: &impl Sql,
    id: Uuid,
    except: Option<RemoteProblem>,
) -> Result<(), DatabaseError> {
    let others = RemoteProblem::ALL.into_iter().filter(|problem| Some(*problem) != except);
    let kinds: Vec<&str> = others.map(RemoteProblem::alert_kind).collect();
    alerts::resolve_named(client, &kinds, &id.to_string()).await.map(drop)
}

/// The columns of a [`Remote`]. Needs `remotes AS m` and `repositories AS r`.
const REMOTE_COLUMNS: Fragment = fragment!(
    include_str!("sql/remotes_columns.sql"),
    REPOSITORY_COLUMNS,
    TRUST_COLUMNS = "m.known_hosts, m.ca_certificates"
);
/// The same without the known hosts and certificates, which can be large.
const LISTED_REMOTE_COLUMNS: Fragment = fragment!(
    include_str!("sql/remotes_columns.sql"),
    REPOSITORY_COLUMNS,
    TRUST_COLUMNS = "NULL::text AS known_hosts, NULL::text AS ca_certificates"
);

fn from_row(row: &Row) -> Result<Remote, DatabaseError> {
    let invalid = |reason| DatabaseError::Unsuitable(format!("invalid URL in the table remotes: {reason}"));
    let problem = row.try_get::<_, Option<&str>>("problem")?.and_then(|name| name.parse().ok());
    let are_hooks_rejected = row.try_get::<_, i32>("hooks_rejected")? >= HOOKS_REJECTED_MAX;
    let is_rate_limited: bool = row.try_get("rate_limited")?;
    let first_fetch =
        row.try_get::<_, Option<&str>>("first_fetch_json")?.map(serde_json::from_str::<FirstFetch>).transpose();
    Ok(read_row!(row => Remote {
        has_server, signals, failures, deletions_held, set_aside, last_hook_at, last_poll_at, last_success_at, next_poll_at, as_of,
        connection_id, forge, upstream_id, is_cloned;
        stopped: row.try_get::<_, Option<&str>>("stopped")?.and_then(|name| name.parse().ok()),
        first_fetch: first_fetch.map_err(|_| DatabaseError::Unsuitable("invalid first_fetch in the table remotes".into()))?,
        repository: repositories::from_row(row)?,
        settings: read_row!(row => RemoteSettings {
            username, known_hosts, ca_certificates, allow_private, interval_s, paused;
            url: RemoteUrl::parse(row.try_get("url")?).map_err(invalid)?,
        }),
        public_url: row.try_get::<_, Option<&str>>("public_url")?.unwrap_or(DEFAULT_PUBLIC_URL).to_owned(),
        last_error: problem.zip(row.try_get("last_error")?).map(|(problem, message)| PollError { is_rate_limited, ..PollError::recorded(problem, message) }),
        hook_error: if are_hooks_rejected { row.try_get("last_hook_error")? } else { None },
    }))
}

/// Why a connection no longer polls a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Stopped {
    /// The forge or an operator has confirmed that it was deleted or transferred.
    Gone,
    /// The token does not see it, so it may still get pushes.
    Hidden,
    Excluded,
}
