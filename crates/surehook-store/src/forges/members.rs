//! The rows of `remotes` that belong to a forge connection. They hold a copy of its settings, but not of its token.

use jiff::Timestamp;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::ForgeRepository;
use surehook_core::model::forges::first_fetch::FirstFetch;
use surehook_outbox::store::endpoints::endpoint_rows::resubscribe;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, Transaction, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::remotes::secrets::{self, SecretKind};
use super::remotes::{Stopped, resolve_alerts};
use crate::repositories::{self, Inserted, NewRepository};

/// A repository of a connection.
#[derive(Clone, Debug)]
pub struct Member {
    pub repository_id: Uuid,
    pub connection_id: Uuid,
    pub upstream_id: i64,
    pub name: String,
    pub url: String,
    pub web_url: Option<String>,
    pub ssh_url: Option<String>,
    pub stopped: Option<Stopped>,
    /// A webhook has reported that it was deleted or transferred. If listings still have it minutes later, it was restored.
    pub is_removed: bool,
    /// It has only just stopped, and such a webhook may still arrive.
    pub awaits_hook: bool,
    /// It awaits its first poll.
    pub is_pending: bool,
    /// First fetches are due in the order in which the listing has registered them.
    pub next_poll_at: Timestamp,
    /// The forge's estimate of its size, if it has one and the first fetch is still to come.
    pub unfetched_bytes: Option<i64>,
    /// Why its last poll failed. Missing refs have an alert of their own.
    pub last_error: Option<String>,
    pub last_error_cause: Cause,
    /// Its polls have failed for long enough, although a listing has succeeded since the first failure.
    pub failure_persists: bool,
}

/// The repositories of these connections, by name.
pub async fn of(client: &impl Sql, connection_ids: &[Uuid]) -> Result<Vec<Member>, DatabaseError> {
    statement!(LIST_MEMBERS = include_str!("sql/members_list.sql"));
    let read = |row: &Row| {
        Ok(read_row!(row => Member {
            repository_id, connection_id, upstream_id, name, url, web_url, ssh_url, is_removed, awaits_hook, is_pending,
            next_poll_at, unfetched_bytes, last_error, failure_persists;
            last_error_cause: Cause::parse(row.try_get("last_error_cause")?),
            stopped: row.try_get::<_, Option<&str>>("stopped")?.and_then(|name| name.parse().ok()),
        }))
    };
    client.fetch_all(&LIST_MEMBERS, &[&connection_ids]).await?.iter().map(read).collect()
}

/// The mirror of this repository that a removed connection to the forge at `base_url` left.
pub async fn find_released(client: &impl Sql, base_url: &str, upstream_id: i64) -> Result<Option<Uuid>, DatabaseError> {
    statement!(
        FIND_RELEASED = "
        SELECT repository_id
          FROM remotes AS m
          JOIN repositories AS r USING (repository_id)
         WHERE r.state IN ('active', 'unavailable', 'held')
           AND m.connection_id IS NULL AND m.upstream_id = $2 AND starts_with(m.url, $1 || '/')
         ORDER BY r.created_at DESC
         LIMIT 1"
    );
    client.fetch_optional_value(&FIND_RELEASED, &[&base_url, &upstream_id]).await
}

/// Inserts a repository without files, for [`link`] in the same transaction. Its first poll clones it.
pub async fn insert_repository(transaction: &Transaction<'_>, new: &NewRepository<'_>) -> Result<bool, DatabaseError> {
    if repositories::insert(transaction, new).await? != Inserted::Created {
        return Ok(false);
    }
    statement!(ACTIVATE_REPOSITORY = "UPDATE repositories SET state = 'active' WHERE repository_id = $1");
    transaction.run(&ACTIVATE_REPOSITORY, &[&new.repository_id]).await?;
    Ok(true)
}

/// Makes a connection follow `upstream` in the repository `id`, and makes a poll due. With a `first_fetch`, that poll
/// replaces the cursors. Returns false if the connection was removed.
pub async fn link(
    transaction: &Transaction<'_>,
    connection_id: Uuid,
    id: Uuid,
    upstream: &ForgeRepository,
    first_fetch: Option<&FirstFetch>,
) -> Result<bool, DatabaseError> {
    statement!(LOCK_FORGE_SHARED = "SELECT FROM forges WHERE connection_id = $1 FOR SHARE");
    if transaction.run(&LOCK_FORGE_SHARED, &[&connection_id]).await? == 0 {
        return Ok(false);
    }
    // A mirror in the trash may have had this id.
    statement!(
        UNLINK_FORMER_MIRROR = "
        UPDATE remotes SET connection_id = NULL, stopped = NULL, paused = true
         WHERE connection_id = $1 AND upstream_id = $2 AND repository_id <> $3"
    );
    transaction.run(&UNLINK_FORMER_MIRROR, &[&connection_id, &upstream.id, &id]).await?;
    statement!(LINK_MIRROR = include_str!("sql/members_link.sql"));
    let first_fetch = first_fetch.map(|first| serde_json::json!(first).to_string());
    let ForgeRepository { id: upstream_id, clone_url, web_url, ssh_url, .. } = upstream;
    transaction
        .run(&LINK_MIRROR, &[&id, &connection_id, upstream_id, &clone_url.as_str(), web_url, ssh_url, &first_fetch])
        .await?;
    super::identities::save(transaction, id, upstream).await?;
    secrets::write(transaction, id, SecretKind::Credential, None).await?;
    resolve_alerts(transaction, id, None).await?;
    Ok(true)
}

/// Gives a repository the endpoints of the deleted mirrors that had its name, in any case if they belonged to its
/// connection. Returns the endpoints' names.
pub async fn take_over_endpoints(transaction: &Transaction<'_>, id: Uuid) -> Result<Vec<String>, DatabaseError> {
    // The expression with `COLLATE` is that of the index `repositories_by_lowercase_name`.
    statement!(
        LIST_REPLACED_MIRRORS = r#"
        SELECT repository_id::text FROM remotes AS m JOIN repositories AS r USING (repository_id)
         WHERE r.state = 'deleted' AND m.upstream_id IS NOT NULL
           AND lower(r.name COLLATE "C") = (SELECT lower(name COLLATE "C") FROM repositories WHERE repository_id = $1)
           AND (r.name = (SELECT name FROM repositories WHERE repository_id = $1)
                OR m.connection_id = (SELECT connection_id FROM remotes WHERE repository_id = $1))"#
    );
    let replaced: Vec<String> = transaction.fetch_column(&LIST_REPLACED_MIRRORS, &[&id]).await?;
    if replaced.is_empty() {
        return Ok(Vec::new());
    }
    resubscribe(transaction, &replaced, &id.to_string()).await
}

/// Stops polling a repository and resolves its alerts, unless another connection has taken it.
pub async fn stop(client: &impl Sql, member: &Member, reason: Stopped) -> Result<(), DatabaseError> {
    statement!(
        STOP_MEMBER = "
        UPDATE remotes
           SET stopped = $3, stopped_at = now(), paused = true,
               failures = 0, failing_since = NULL, failure_persists = false, problem = NULL, last_error = NULL
         WHERE repository_id = $1 AND connection_id = $2"
    );
    resolve_alerts(client, member.repository_id, None).await?;
    if reason != Stopped::Hidden {
        crate::repositories::evidence::skip(client, member.repository_id).await?;
    }
    client.run(&STOP_MEMBER, &[&member.repository_id, &member.connection_id, &<&str>::from(reason)]).await.map(drop)
}

/// Marks a repository as gone, if it is hidden.
pub async fn confirm_gone(client: &impl Sql, id: Uuid) -> Result<(), DatabaseError> {
    statement!(CONFIRM_GONE = "UPDATE remotes SET stopped = 'gone' WHERE repository_id = $1 AND stopped = 'hidden'");
    client.run(&CONFIRM_GONE, &[&id]).await.map(drop)
}

/// Records that a webhook has reported the deletion or transfer of a repository. A listing acts on it.
pub async fn record_removal(client: &impl Sql, id: Uuid) -> Result<(), DatabaseError> {
    statement!(RECORD_REMOVAL = "UPDATE remotes SET removal_hook_at = now() WHERE repository_id = $1");
    client.run(&RECORD_REMOVAL, &[&id]).await.map(drop)
}

/// Sets what the next fetch that finds refs sends. `None`: all changes, as usual.
pub async fn set_first_fetch(client: &impl Sql, id: Uuid, next: Option<&FirstFetch>) -> Result<(), DatabaseError> {
    let next = next.map(|first| serde_json::json!(first).to_string());
    statement!(SET_FIRST_FETCH = "UPDATE remotes SET first_fetch = $2::text::jsonb WHERE repository_id = $1");
    client.run(&SET_FIRST_FETCH, &[&id, &next]).await.map(drop)
}

/// The estimated size of the first fetches that come before this repository's, and each fit into `spare_bytes`.
pub async fn bytes_ahead(client: &impl Sql, id: Uuid, spare_bytes: u64) -> Result<u64, DatabaseError> {
    statement!(SUM_BYTES_AHEAD = include_str!("sql/members_bytes_ahead.sql"));
    let spare_bytes = i64::try_from(spare_bytes).unwrap_or(i64::MAX);
    let cause = Cause::NoSpace.to_string();
    let sum: i64 = client.fetch_value(&SUM_BYTES_AHEAD, &[&id, &spare_bytes, &cause]).await?;
    Ok(sum.unsigned_abs())
}

/// Raises [`FirstFetch::needed_bytes`], unless the first fetch has ended meanwhile.
pub async fn raise_needed_bytes(client: &impl Sql, id: Uuid, bytes: u64) -> Result<(), DatabaseError> {
    statement!(
        RAISE_NEEDED_BYTES = "
        UPDATE remotes SET first_fetch = first_fetch || jsonb_build_object('needed_bytes', $2::bigint)
         WHERE repository_id = $1 AND coalesce((first_fetch ->> 'needed_bytes')::bigint, 0) < $2"
    );
    let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
    client.run(&RAISE_NEEDED_BYTES, &[&id, &bytes]).await.map(drop)
}

/// Sets the object format of a mirror that has never had a ref.
pub async fn set_object_format(client: &impl Sql, id: Uuid, format: &str) -> Result<(), DatabaseError> {
    statement!(
        SET_OBJECT_FORMAT = "
        UPDATE repositories SET object_format = $2
         WHERE repository_id = $1 AND NOT EXISTS (SELECT FROM repository_refs WHERE repository_id = $1)"
    );
    client.run(&SET_OBJECT_FORMAT, &[&id, &format]).await.map(drop)
}

/// The connection's budget reschedules the polls for a shorter interval.
pub(super) async fn copy_settings(transaction: &Transaction<'_>, connection_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        COPY_SETTINGS = "
        UPDATE remotes AS m
           SET ca_certificates = f.ca_certificates, allow_private = f.allow_private, interval_s = f.interval_s,
               paused = f.paused OR m.stopped IS NOT NULL,
               next_poll_at = CASE WHEN m.paused THEN now() ELSE m.next_poll_at END
          FROM forges AS f WHERE f.connection_id = $1 AND m.connection_id = $1 RETURNING m.repository_id, m.paused"
    );
    for row in transaction.fetch_all(&COPY_SETTINGS, &[&connection_id]).await? {
        if row.try_get(1)? {
            resolve_alerts(transaction, row.try_get(0)?, None).await?;
        }
    }
    Ok(())
}

/// Forgets the failed polls that the connection's own failure explains, and makes them due.
pub(super) async fn retry_failing(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        RETRY_FAILING = "
        UPDATE remotes
           SET next_poll_at = now(),
               failures = 0, failing_since = NULL, failure_persists = false, problem = NULL, last_error = NULL
         WHERE connection_id = $1 AND problem <> 'refs_missing' AND NOT rate_limited"
    );
    client.run(&RETRY_FAILING, &[&connection_id]).await.map(drop)
}

/// Turns the repositories of a connection into paused remotes without a credential, and returns their ids.
pub(super) async fn release_all(
    transaction: &Transaction<'_>,
    connection_id: Uuid,
) -> Result<Vec<Uuid>, DatabaseError> {
    let released = Vec::from_iter(of(transaction, &[connection_id]).await?.iter().map(|member| member.repository_id));
    statement!(
        RELEASE_MEMBERS = "
        UPDATE remotes
           SET connection_id = NULL, stopped = NULL, paused = true,
               failures = 0, failing_since = NULL, failure_persists = false, problem = NULL, last_error = NULL
         WHERE connection_id = $1"
    );
    transaction.run(&RELEASE_MEMBERS, &[&connection_id]).await?;
    for id in &released {
        resolve_alerts(transaction, *id, None).await?;
    }
    Ok(released)
}
