//! What a connection's token and webhook reach: the token's expiry, the repositories that only webhooks have shown,
//! and the kind of GitHub's webhook.

use std::collections::BTreeMap;

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

/// For each connection, and for removed repositories and the others separately.
const UNLISTED_MAX: i64 = 1000;

/// A repository that a signed webhook has named, and that the token cannot see.
pub struct InvisibleRepository {
    pub name: String,
    /// It was named so recently that the webhook of its deletion may still arrive.
    pub awaits_hook: bool,
}

pub async fn token_expiry(client: &impl Sql, connection_id: Uuid) -> Result<Option<Timestamp>, DatabaseError> {
    statement!(READ_TOKEN_EXPIRY = "SELECT (SELECT token_expires_at FROM forge_access WHERE connection_id = $1)");
    client.fetch_value(&READ_TOKEN_EXPIRY, &[&connection_id]).await
}

pub async fn set_token_expiry(
    client: &impl Sql,
    connection_id: Uuid,
    expires_at: Option<Timestamp>,
) -> Result<(), DatabaseError> {
    statement!(
        SET_TOKEN_EXPIRY = "
        INSERT INTO forge_access AS a (connection_id, token_expires_at)
        SELECT connection_id, $2::timestamptz FROM forges WHERE connection_id = $1
            ON CONFLICT (connection_id) DO UPDATE SET token_expires_at = excluded.token_expires_at
         WHERE a.token_expires_at IS DISTINCT FROM excluded.token_expires_at"
    );
    client.run(&SET_TOKEN_EXPIRY, &[&connection_id, &expires_at]).await.map(drop)
}

/// False if GitHub's webhooks come only from repositories or another app, or none has arrived since the secret was replaced.
pub async fn expects_organization_hook(client: &impl Sql, connection_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        EXPECTS_ORGANIZATION_HOOK = "
        SELECT NOT EXISTS (SELECT FROM forge_access WHERE connection_id = $1 AND NOT has_organization_hook)"
    );
    client.fetch_value(&EXPECTS_ORGANIZATION_HOOK, &[&connection_id]).await
}

/// Records where a webhook of GitHub came from. That of a repository says nothing against one of the organization.
/// The webhook of the connection's own app counts as the organization's.
pub async fn record_hook_source(
    client: &impl Sql,
    connection_id: Uuid,
    is_organization: bool,
) -> Result<(), DatabaseError> {
    // True is greater than false, so `>=` skips the write if the webhook shows nothing new.
    statement!(
        RECORD_HOOK_SOURCE = "
        INSERT INTO forge_access AS a (connection_id, has_organization_hook)
        SELECT $1::uuid,
               $2::boolean OR EXISTS (SELECT FROM forge_recovery WHERE connection_id = $1 AND hook_id IS NOT NULL)
         WHERE NOT EXISTS (SELECT FROM forge_access WHERE connection_id = $1 AND has_organization_hook >= $2)
            ON CONFLICT (connection_id) DO UPDATE
           SET has_organization_hook = excluded.has_organization_hook OR a.has_organization_hook IS TRUE"
    );
    client.run(&RECORD_HOOK_SOURCE, &[&connection_id, &is_organization]).await.map(drop)
}

/// Expects no webhook of the organization until one arrives.
pub async fn forget_hook_source(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        FORGET_HOOK_SOURCE = "
        INSERT INTO forge_access (connection_id, has_organization_hook) VALUES ($1, false)
        ON CONFLICT (connection_id) DO UPDATE SET has_organization_hook = false"
    );
    client.run(&FORGET_HOOK_SOURCE, &[&connection_id]).await.map(drop)
}

/// Records that a webhook has named a repository, unless a mirror accounts for it. A mirror that was only presumed to
/// be gone does not, once its last webhooks have had time to arrive. Returns whether a row has changed.
pub async fn record_reported(
    client: &impl Sql,
    connection_id: Uuid,
    upstream_id: i64,
    name: &str,
) -> Result<bool, DatabaseError> {
    statement!(
        RECORD_REPORTED = "
        INSERT INTO forge_unlisted_repositories AS u (connection_id, upstream_id, name, state)
        SELECT $1::uuid, $2::bigint, $3::text, 'reported'
         WHERE NOT EXISTS (SELECT FROM remotes WHERE connection_id = $1 AND upstream_id = $2
                              AND (stopped IS NULL OR stopped = 'hidden' OR removal_hook_at IS NOT NULL
                                   OR stopped_at > now() - interval '5 minutes'))
           AND (SELECT count(*) FROM forge_unlisted_repositories WHERE connection_id = $1 AND state <> 'removed') < $4
            ON CONFLICT (connection_id, upstream_id) DO UPDATE SET name = excluded.name WHERE u.name <> excluded.name"
    );
    Ok(client.run(&RECORD_REPORTED, &[&connection_id, &upstream_id, &name, &UNLISTED_MAX]).await? == 1)
}

/// The refs whose push webhooks release 0.5.0 recorded for unlisted repositories, by the id of their repository.
pub async fn pushed_refs(client: &impl Sql, connection_id: Uuid) -> Result<BTreeMap<i64, Vec<String>>, DatabaseError> {
    statement!(
        LIST_PUSHED_REFS = "
        SELECT upstream_id, pushed_refs FROM forge_unlisted_repositories
         WHERE connection_id = $1 AND state <> 'removed' AND pushed_refs <> '{}'"
    );
    client.fetch_pairs(&LIST_PUSHED_REFS, &[&connection_id]).await
}

/// Records that a webhook has reported the deletion or transfer of a repository, which explains its absence.
pub async fn record_removed(client: &impl Sql, connection_id: Uuid, upstream_id: i64) -> Result<(), DatabaseError> {
    statement!(
        RECORD_REMOVED = "
        INSERT INTO forge_unlisted_repositories (connection_id, upstream_id, name, state)
        SELECT $1::uuid, $2::bigint, '', 'removed'
         WHERE EXISTS (SELECT FROM forge_unlisted_repositories WHERE connection_id = $1 AND upstream_id = $2)
            OR (SELECT count(*) FROM forge_unlisted_repositories WHERE connection_id = $1 AND state = 'removed') < $3
            ON CONFLICT (connection_id, upstream_id) DO UPDATE SET state = 'removed', reported_at = now()"
    );
    client.run(&RECORD_REMOVED, &[&connection_id, &upstream_id, &UNLISTED_MAX]).await.map(drop)
}

/// Forgets the repositories with these ids and expired removals. With `prune`, also the invisible ones.
pub async fn forget_unlisted(
    client: &impl Sql,
    connection_id: Uuid,
    upstream_ids: &[i64],
    prune: bool,
) -> Result<(), DatabaseError> {
    statement!(
        FORGET_UNLISTED = "
        DELETE FROM forge_unlisted_repositories
         WHERE connection_id = $1
           AND CASE state WHEN 'removed' THEN reported_at < now() - interval '1 day'
                          ELSE $3 OR upstream_id = ANY ($2) END"
    );
    client.run(&FORGET_UNLISTED, &[&connection_id, &upstream_ids, &prune]).await.map(drop)
}

/// The ids of the reported repositories that have not been looked up, oldest first.
pub async fn to_look_up(client: &impl Sql, connection_id: Uuid, limit: i64) -> Result<Vec<i64>, DatabaseError> {
    statement!(
        LIST_REPORTED = "
        SELECT upstream_id FROM forge_unlisted_repositories WHERE connection_id = $1 AND state = 'reported'
         ORDER BY reported_at LIMIT $2"
    );
    client.fetch_column(&LIST_REPORTED, &[&connection_id, &limit]).await
}

pub async fn mark_invisible(client: &impl Sql, connection_id: Uuid, upstream_id: i64) -> Result<(), DatabaseError> {
    statement!(
        MARK_INVISIBLE = "
        UPDATE forge_unlisted_repositories SET state = 'invisible'
         WHERE connection_id = $1 AND upstream_id = $2 AND state = 'reported'"
    );
    client.run(&MARK_INVISIBLE, &[&connection_id, &upstream_id]).await.map(drop)
}

/// By name.
pub async fn invisible(client: &impl Sql, connection_id: Uuid) -> Result<Vec<InvisibleRepository>, DatabaseError> {
    statement!(
        LIST_INVISIBLE = "
        SELECT name, reported_at > now() - interval '1 minute' AS awaits_hook FROM forge_unlisted_repositories
         WHERE connection_id = $1 AND state = 'invisible' ORDER BY name"
    );
    let read = |row: &Row| -> Result<InvisibleRepository, DatabaseError> {
        Ok(read_row!(row => InvisibleRepository { name, awaits_hook }))
    };
    client.fetch_all(&LIST_INVISIBLE, &[&connection_id]).await?.iter().map(read).collect()
}
