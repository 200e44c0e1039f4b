//! Whether storages have a server, the moves of mirrors between them, and forgetting those that are lost.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use jiff::Timestamp;
use surehook_core::model::message::ReasonCode;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

/// Whether a server holds the lease of the storage `s`.
const IS_LEASED: &str =
    "EXISTS (SELECT FROM storage_leases AS l WHERE l.storage_id = s.storage_id AND l.expires_at > now())";
/// Whether the directory of the storage `s` is missing or was replaced.
const IS_UNAVAILABLE: &str = "EXISTS (SELECT FROM alerts AS a
    WHERE a.kind = 'storage_unavailable' AND a.subject = s.storage_id::text AND a.resolved_at IS NULL)";
const LOST_REASON: &str = "its storage was lost; see surehook repo restore --help";

/// A row of `storages`, with its contents.
#[derive(Clone, Debug)]
pub struct StorageStatus {
    pub storage_id: Uuid,
    pub node: String,
    pub root: Vec<u8>,
    pub has_server: bool,
    pub is_unavailable: bool,
    pub forgotten_at: Option<Timestamp>,
    pub hosted: i64,
    pub followed: i64,
    pub imported: i64,
}

impl StorageStatus {
    pub fn is_served(&self) -> bool {
        self.has_server && !self.is_unavailable
    }
}

/// What the other storages require of a server.
#[derive(Clone, Copy, Debug, Default)]
pub struct Peers {
    pub exist: bool,
    pub have_mirrors: bool,
    /// One of them lacks a server or its directory, or any storage is forgotten. Otherwise there is nothing to adopt or
    /// to retire.
    pub need_care: bool,
}

/// Examines the storages other than `storage_id`.
pub async fn peers(client: &impl Sql, storage_id: Uuid) -> Result<Peers, DatabaseError> {
    // Without the first `EXISTS`, a server that is alone could read all repositories.
    statement!(
        EXAMINE_PEERS = "
        WITH others AS MATERIALIZED (SELECT storage_id FROM storages WHERE storage_id <> $1)
        SELECT EXISTS (SELECT FROM others) AS exist,
               EXISTS (SELECT FROM others) AND EXISTS (
                   SELECT FROM repositories AS r JOIN remotes AS m USING (repository_id)
                    WHERE r.storage_id = ANY (ARRAY(SELECT storage_id FROM others))) AS have_mirrors,
               EXISTS (SELECT FROM storages AS s WHERE forgotten_at IS NOT NULL
                           OR (storage_id <> $1 AND ({IS_UNAVAILABLE} OR NOT {IS_LEASED}))) AS need_care",
        IS_UNAVAILABLE,
        IS_LEASED
    );
    let row = client.fetch_one(&EXAMINE_PEERS, &[&storage_id]).await?;
    Ok(read_row!(row => Peers { exist, have_mirrors, need_care }))
}

/// Every storage, including forgotten ones, by node.
pub async fn list(database: &Database) -> Result<Vec<StorageStatus>, DatabaseError> {
    statement!(
        LIST_STORAGES = "
        SELECT s.storage_id, s.node, s.root, s.forgotten_at, {IS_LEASED} AS has_server,
               {IS_UNAVAILABLE} AS is_unavailable, c.hosted, c.followed, c.imported
          FROM storages AS s, LATERAL (
               SELECT count(*) FILTER (WHERE r.origin = 'hosted' AND m.url IS NULL) AS hosted, count(m.url) AS followed,
                      count(*) FILTER (WHERE r.origin = 'imported') AS imported
                 FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
                WHERE r.storage_id = s.storage_id AND r.state NOT IN ('deleted', 'detached')) AS c
         ORDER BY s.node, s.storage_id",
        IS_LEASED,
        IS_UNAVAILABLE
    );
    let rows = database.session().await?.fetch_all(&LIST_STORAGES, &[]).await?;
    let read = |row: &tokio_postgres::Row| {
        Ok(read_row!(row => StorageStatus {
            storage_id, node, root, has_server, is_unavailable, forgotten_at, hosted, followed, imported
        }))
    };
    rows.iter().map(read).collect()
}

/// Assigns up to `limit` followed repositories that nobody polls to `storage_id`, makes their polls due, and returns
/// their names. Those in `running` are left alone, because this server still has a poll from before it lost them.
pub async fn adopt_mirrors(
    database: &Database,
    storage_id: Uuid,
    running: &[Uuid],
    limit: i64,
) -> Result<Vec<String>, DatabaseError> {
    statement!(ADOPT_MIRRORS = include_str!("sql/storages_adopt_mirrors.sql"), IS_UNAVAILABLE, IS_LEASED);
    database.session().await?.fetch_column(&ADOPT_MIRRORS, &[&storage_id, &running, &limit]).await
}

/// Picks a followed repository of a server that polls at least two more than that of `storage_id` does, or that cannot
/// lock its mirror, for example because a frozen server on the same directory holds the lock.
///
/// It skips those that fail otherwise, whose receivers may clone from the mirror, or whose URL is a path on another machine.
pub async fn mirror_to_take(database: &Database, storage_id: Uuid) -> Result<Option<Uuid>, DatabaseError> {
    statement!(CHOOSE_MIRROR = include_str!("sql/storages_choose_mirror.sql"), IS_LEASED);
    database
        .session()
        .await?
        .fetch_optional_value(&CHOOSE_MIRROR, &[&storage_id, &ReasonCode::MirrorLocked.as_str()])
        .await
}

/// Whether a repository is in this storage.
pub async fn holds(client: &impl Sql, storage_id: Option<Uuid>, id: Uuid) -> Result<bool, DatabaseError> {
    statement!(FIND_REPOSITORY_IN_STORAGE = "SELECT FROM repositories WHERE repository_id = $1 AND storage_id = $2");
    Ok(client.fetch_optional(&FIND_REPOSITORY_IN_STORAGE, &[&id, &storage_id]).await?.is_some())
}

/// Moves a locked repository to a storage.
pub async fn assign(client: &impl Sql, repository_id: Uuid, storage_id: Uuid) -> Result<(), DatabaseError> {
    statement!(ASSIGN_REPOSITORY = "UPDATE repositories SET storage_id = $2 WHERE repository_id = $1");
    client.run(&ASSIGN_REPOSITORY, &[&repository_id, &storage_id]).await.map(drop)
}

/// The directory of a repository on the server that has it.
pub async fn git_dir(database: &Database, repository_id: Uuid) -> Result<Option<PathBuf>, DatabaseError> {
    statement!(
        FIND_GIT_DIR = "
        SELECT s.root, r.path FROM repositories AS r JOIN storages AS s USING (storage_id) WHERE repository_id = $1"
    );
    let Some(row) = database.session().await?.fetch_optional(&FIND_GIT_DIR, &[&repository_id]).await? else {
        return Ok(None);
    };
    let root = PathBuf::from(OsStr::from_bytes(row.try_get("root")?));
    Ok(Some(root.join(OsStr::from_bytes(row.try_get("path")?))))
}

/// The ids and paths of the followed repositories that have no place in `storage_id`: they are elsewhere, or deleted.
pub async fn foreign_mirrors(database: &Database, storage_id: Uuid) -> Result<Vec<(Uuid, Vec<u8>)>, DatabaseError> {
    statement!(
        LIST_FOREIGN_MIRRORS = "
        SELECT repository_id, path
          FROM repositories AS r
         WHERE EXISTS (SELECT FROM remotes AS m WHERE m.repository_id = r.repository_id)
           AND (storage_id <> $1 OR state = 'deleted')"
    );
    database.session().await?.fetch_pairs(&LIST_FOREIGN_MIRRORS, &[&storage_id]).await
}

/// Gives up a storage: ends its watches and imports, empties its trash and resolves its alerts. Its hosted repositories
/// remain, to be restored or deleted, and its followed ones to be adopted. Idempotent.
pub async fn forget(database: &Database, storage_id: Uuid) -> Result<(), DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    statement!(
        MARK_REPOSITORIES_LOST = "
        UPDATE repositories AS r
           SET purge_after = NULL, state_reason = $2, updated_at = now(),
               state = CASE WHEN origin = 'imported' THEN 'detached'
                            WHEN state IN ('creating', 'deleting', 'deleted') THEN 'deleted' ELSE 'unavailable' END
         WHERE storage_id = $1
           AND (state NOT IN ('deleted', 'detached') OR purge_after IS NOT NULL)
           AND (NOT EXISTS (SELECT FROM remotes AS m WHERE m.repository_id = r.repository_id)
                OR state IN ('creating', 'deleting'))"
    );
    transaction.run(&MARK_REPOSITORIES_LOST, &[&storage_id, &LOST_REASON]).await?;
    crate::repositories::lifecycle::remove_purged_remotes(&transaction).await?;
    statement!(RESOLVE_STORAGE_ALERTS = include_str!("sql/storages_resolve_alerts.sql"));
    transaction.run(&RESOLVE_STORAGE_ALERTS, &[&storage_id]).await?;
    statement!(DELETE_WATCHES = "DELETE FROM watches WHERE storage_id = $1");
    transaction.run(&DELETE_WATCHES, &[&storage_id]).await?;
    statement!(MARK_FORGOTTEN = "UPDATE storages SET forgotten_at = now() WHERE storage_id = $1");
    transaction.run(&MARK_FORGOTTEN, &[&storage_id]).await?;
    transaction.commit().await
}

/// Forgets the storages that have neither a server nor contents, and deletes the rows that nothing needs any more.
pub async fn retire_unused(database: &Database) -> Result<(), DatabaseError> {
    statement!(
        REVIVE_SERVED = "
        UPDATE storages AS s SET forgotten_at = NULL
         WHERE forgotten_at IS NOT NULL AND {IS_LEASED} AND NOT {IS_UNAVAILABLE}
           AND NOT EXISTS (SELECT FROM repositories AS r
                            WHERE r.storage_id = s.storage_id AND r.state = 'unavailable')",
        IS_LEASED,
        IS_UNAVAILABLE
    );
    statement!(
        FORGET_UNUSED = "
        UPDATE storages AS s SET forgotten_at = now()
         WHERE forgotten_at IS NULL AND NOT {IS_LEASED}
           AND NOT EXISTS (SELECT FROM watches AS w WHERE w.storage_id = s.storage_id)
           AND NOT EXISTS (SELECT FROM repositories AS r WHERE r.storage_id = s.storage_id
                              AND (r.state NOT IN ('deleted', 'detached') OR r.purge_after IS NOT NULL))",
        IS_LEASED
    );
    // Only a storage's own server resolves the alerts about its process and disk.
    statement!(
        RESOLVE_ALERTS_OF_FORGOTTEN = "
        UPDATE alerts AS a SET resolved_at = greatest(now(), opened_at) FROM storages AS s
         WHERE a.resolved_at IS NULL AND s.forgotten_at IS NOT NULL AND NOT {IS_LEASED}
           AND s.storage_id::text IN (a.subject, split_part(a.source, ':', 2))",
        IS_LEASED
    );
    // A stopped server may return, unless another storage has taken its directory.
    statement!(
        DELETE_FORGOTTEN = "
        DELETE FROM storages AS s WHERE NOT {IS_LEASED}
           AND (forgotten_at < now() - interval '1 day' OR forgotten_at IS NOT NULL AND EXISTS (
                SELECT FROM storages AS n WHERE (n.node, n.root) = (s.node, s.root) AND n.updated_at > s.updated_at))
           AND NOT EXISTS (SELECT FROM watches AS w WHERE w.storage_id = s.storage_id)
           AND NOT EXISTS (SELECT FROM repositories AS r WHERE r.storage_id = s.storage_id)",
        IS_LEASED
    );
    let session = database.session().await?;
    for statement in [&FORGET_UNUSED, &REVIVE_SERVED, &RESOLVE_ALERTS_OF_FORGOTTEN, &DELETE_FORGOTTEN] {
        session.run(statement, &[]).await?;
    }
    Ok(())
}

/// The names of the hosted repositories whose storage was forgotten.
pub async fn lost_repositories(database: &Database) -> Result<Vec<String>, DatabaseError> {
    statement!(
        LIST_LOST_REPOSITORIES = "
        SELECT r.name
          FROM repositories AS r
          JOIN storages AS s USING (storage_id)
         WHERE s.forgotten_at IS NOT NULL AND r.origin = 'hosted' AND r.state = 'unavailable'
           AND NOT EXISTS (SELECT FROM remotes AS m WHERE m.repository_id = r.repository_id)
         ORDER BY r.name"
    );
    database.session().await?.fetch_column(&LIST_LOST_REPOSITORIES, &[]).await
}
