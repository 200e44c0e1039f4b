//! The table `forge_identities`, and the mirrors whose id or name in the forge belongs to another repository.

use std::collections::HashMap;

use surehook_core::model::forges::identity::ForgeIdentity;
use surehook_core::model::forges::{ForgeRepository, RepositoryFacts};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

/// A mirror of a connection.
pub struct NamedMirror {
    pub repository_id: Uuid,
    pub connection_id: Uuid,
    pub name: String,
    pub is_stopped: bool,
}

/// The identities of these mirrors. The last listing of the connection gives the difference between the clocks.
pub async fn of(
    client: &impl Sql,
    connection_id: Uuid,
    repository_ids: &[Uuid],
) -> Result<HashMap<Uuid, ForgeIdentity>, DatabaseError> {
    statement!(
        LIST_IDENTITIES = "
        SELECT r.repository_id, r.name, i.created_at, i.clone_url AS public_clone_url,
               (i.facts ->> 'is_private')::boolean AS is_private, i.is_archived, i.size_bytes, i.default_branch,
               r.created_at + (f.listed_at - f.last_success_at) AS mirrored_at
          FROM forges AS f, repositories AS r
          JOIN remotes AS m ON m.repository_id = r.repository_id
          LEFT JOIN forge_identities AS i ON i.repository_id = m.repository_id AND i.upstream_id = m.upstream_id
         WHERE f.connection_id = $1 AND r.repository_id = ANY ($2)"
    );
    let read = |row: &Row| -> Result<(Uuid, ForgeIdentity), DatabaseError> {
        let identity = read_row!(row => ForgeIdentity {
            name, created_at, mirrored_at, public_clone_url, is_private, is_archived, size_bytes, default_branch,
        });
        Ok((row.try_get("repository_id")?, identity))
    };
    client.fetch_all(&LIST_IDENTITIES, &[&connection_id, &repository_ids]).await?.iter().map(read).collect()
}

/// Like [`of`], for one mirror.
pub async fn find(
    client: &impl Sql,
    connection_id: Uuid,
    repository_id: Uuid,
) -> Result<Option<ForgeIdentity>, DatabaseError> {
    Ok(of(client, connection_id, &[repository_id]).await?.remove(&repository_id))
}

pub async fn save(client: &impl Sql, repository_id: Uuid, upstream: &ForgeRepository) -> Result<(), DatabaseError> {
    statement!(
        SAVE_IDENTITY = "
        INSERT INTO forge_identities AS i
               (repository_id, upstream_id, created_at, clone_url, facts, is_archived, size_bytes, default_branch)
        VALUES ($1, $2, $3, $4, jsonb_build_object('is_private', $5::boolean), $6, $7, $8)
            ON CONFLICT (repository_id) DO UPDATE
           SET upstream_id = $2, created_at = $3, clone_url = $4, facts = i.facts || excluded.facts,
               is_archived = $6, size_bytes = coalesce($7, i.size_bytes), default_branch = $8"
    );
    let ForgeRepository {
        id, created_at, public_clone_url, is_private, is_archived, size_bytes, default_branch, ..
    } = upstream;
    client
        .run(
            &SAVE_IDENTITY,
            &[&repository_id, id, created_at, public_clone_url, is_private, is_archived, size_bytes, default_branch],
        )
        .await
        .map(drop)
}

/// Saves the facts that a webhook has given. The others keep their values.
pub async fn save_facts(client: &impl Sql, repository_id: Uuid, facts: &RepositoryFacts) -> Result<(), DatabaseError> {
    statement!(
        SAVE_FACTS = "
        UPDATE forge_identities SET facts = facts || jsonb_strip_nulls($2::text::jsonb)
         WHERE repository_id = $1 AND NOT facts @> jsonb_strip_nulls($2::text::jsonb)"
    );
    client.run(&SAVE_FACTS, &[&repository_id, &serde_json::json!(facts).to_string()]).await.map(drop)
}

/// Forgets the listed clone URLs that a connection does not use, so that its mirrors keep theirs after its removal.
pub(super) async fn keep_connection_urls(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        FORGET_LISTED_CLONE_URLS = "
        UPDATE forge_identities AS i SET clone_url = NULL
          FROM remotes AS m JOIN forges AS f USING (connection_id)
         WHERE m.repository_id = i.repository_id AND f.connection_id = $1 AND f.clone_url_from = 'connection'"
    );
    client.run(&FORGET_LISTED_CLONE_URLS, &[&connection_id]).await.map(drop)
}

/// Takes the id from a stopped mirror, because `successor` has it now, and forgets the old repository's pull requests.
/// The mirror gets a negative id, which no forge lists.
pub async fn release_id(
    client: &impl Sql,
    repository_id: Uuid,
    successor: &ForgeRepository,
) -> Result<(), DatabaseError> {
    statement!(
        RELEASE_UPSTREAM_ID = "
        WITH released AS (
            UPDATE remotes AS m SET upstream_id = -r.number FROM repositories AS r
             WHERE m.repository_id = $1 AND r.repository_id = $1 AND m.upstream_id = $2
            RETURNING m.connection_id)
        DELETE FROM forge_pull_requests
         WHERE connection_id IN (SELECT connection_id FROM released) AND upstream_id = $2 AND updated_at < $3"
    );
    client.run(&RELEASE_UPSTREAM_ID, &[&repository_id, &successor.id, &successor.created_at]).await.map(drop)
}

/// The mirrors of all connections that have this name in any case.
pub async fn named(client: &impl Sql, name: &str) -> Result<Vec<NamedMirror>, DatabaseError> {
    // The expression with `COLLATE` is that of the index `repositories_by_lowercase_name`.
    statement!(
        LIST_MIRRORS_BY_NAME = r#"
        SELECT repository_id, m.connection_id, r.name, m.stopped IS NOT NULL AS is_stopped
          FROM repositories AS r JOIN remotes AS m USING (repository_id)
         WHERE lower(r.name COLLATE "C") = $1 AND r.state NOT IN ('deleted', 'detached')
           AND m.connection_id IS NOT NULL"#
    );
    let read = |row: &Row| -> Result<NamedMirror, DatabaseError> {
        Ok(read_row!(row => NamedMirror { repository_id, connection_id, name, is_stopped }))
    };
    client.fetch_all(&LIST_MIRRORS_BY_NAME, &[&name.to_ascii_lowercase()]).await?.iter().map(read).collect()
}
