//! The table `watches`, and the columns of `repositories` that tie a repository to its watch.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use surehook_core::model::alerts::problem::{Cause, Kind};
use surehook_core::telemetry::sections::WatchGauges;
use surehook_outbox::store::endpoints::endpoint_rows::resubscribe;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::{NewRepository, REPOSITORY_COLUMNS, Repository};
use crate::alerts;
use crate::repositories;

/// A row of `watches`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Watch {
    pub watch_id: Uuid,
    pub storage_id: Uuid,
    pub path: PathBuf,
    pub prefix: Option<String>,
    pub exclude: Vec<String>,
    pub all_refs: bool,
    pub url: Option<String>,
    pub ssh_url: Option<String>,
    pub detected_url: Option<String>,
    pub status: Status,
    /// A failure remains while another test is awaited.
    pub write_test: WriteTest,
    pub awaits_test: bool,
    pub created_at: Timestamp,
}

/// Whether the server can write in a watched directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum WriteTest {
    #[default]
    Untested,
    Passed,
    Failed(WriteFailure),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteFailure {
    pub cause: Cause,
    /// It names the directory, and the repair if one is known.
    pub reason: String,
}

/// The problems that the last discovery pass found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub unavailable_reason: Option<String>,
    /// The reason for each path that cannot be watched.
    pub skipped: BTreeMap<String, String>,
}

/// The location of an imported repository.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub repository_id: Uuid,
    pub path: PathBuf,
    /// Its directory, then each parent on the same volume. Empty if it was never watched.
    pub directory_ids: Vec<i64>,
    pub is_unavailable: bool,
}

/// All watches, by path.
pub async fn list(client: &impl Sql) -> Result<Vec<Watch>, DatabaseError> {
    statement!(
        LIST_WATCHES = "
        SELECT watch_id, storage_id, path, prefix, exclude, all_refs, url, ssh_url, detected_url,
               unavailable_reason, skipped::text, is_tested, write_error, write_cause, created_at
          FROM watches ORDER BY path, storage_id"
    );
    client.fetch_all(&LIST_WATCHES, &[]).await?.iter().map(watch_from_row).collect()
}

/// The watched directories. It reads only what every format with watches has.
pub async fn paths(client: &impl Sql) -> Result<Vec<PathBuf>, DatabaseError> {
    statement!(LIST_WATCHED_PATHS = "SELECT path FROM watches ORDER BY path");
    client.fetch_all(&LIST_WATCHED_PATHS, &[]).await?.iter().map(path_from_row).collect()
}

/// The watches of one storage, by path.
pub async fn of_storage(database: &Database, storage_id: Uuid) -> Result<Vec<Watch>, DatabaseError> {
    let mut watches = list(&database.session().await?).await?;
    watches.retain(|watch| watch.storage_id == storage_id);
    Ok(watches)
}

/// The number of repositories in each watch that has any.
pub async fn sizes(client: &impl Sql) -> Result<HashMap<Uuid, i64>, DatabaseError> {
    statement!(
        COUNT_MEMBERS = "
        SELECT watch_id, count(*) FROM repositories WHERE watch_id IS NOT NULL AND state <> 'detached' GROUP BY 1"
    );
    client.fetch_pairs(&COUNT_MEMBERS, &[]).await
}

/// The totals for the metrics page.
pub async fn gauges(client: &impl Sql) -> Result<WatchGauges, DatabaseError> {
    let all = list(client).await?;
    let sizes = sizes(client).await?;
    Ok(WatchGauges {
        repositories: sizes.values().sum(),
        skipped: all.iter().map(|watch| watch.status.skipped.len() as i64).sum(),
        unavailable: all.iter().filter(|watch| watch.status.unavailable_reason.is_some()).count() as i64,
    })
}

/// Inserts a watch, or updates the settings that can change.
pub async fn save(database: &Database, watch: &Watch) -> Result<(), DatabaseError> {
    let Watch { watch_id, storage_id, path, prefix, exclude, all_refs, url, ssh_url, created_at, .. } = watch;
    statement!(
        SAVE_WATCH = "
        INSERT INTO watches (watch_id, storage_id, path, prefix, exclude, all_refs, url, ssh_url, created_at)
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9)
        ON CONFLICT (watch_id) DO UPDATE SET exclude = $5, url = $7, ssh_url = $8"
    );
    let session = database.session().await?;
    let path = path.as_os_str().as_bytes();
    session
        .run(&SAVE_WATCH, &[watch_id, storage_id, &path, prefix, exclude, all_refs, url, ssh_url, created_at])
        .await?;
    Ok(())
}

/// Saves the status and marks the `unreachable` repositories as unavailable, with one alert for all of them.
pub async fn save_status(
    database: &Database,
    watch: &Watch,
    status: &Status,
    unreachable: &[Uuid],
) -> Result<(), DatabaseError> {
    let skipped = serde_json::json!(status.skipped).to_string();
    let reason = &status.unavailable_reason;
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    statement!(
        MARK_UNAVAILABLE = "
        UPDATE repositories SET state = 'unavailable', state_reason = $2, updated_at = now()
         WHERE repository_id = ANY ($1) AND state = 'active'"
    );
    transaction.run(&MARK_UNAVAILABLE, &[&unreachable, reason]).await?;
    statement!(
        SAVE_STATUS = "UPDATE watches SET unavailable_reason = $2, skipped = $3::text::jsonb WHERE watch_id = $1"
    );
    let exists = transaction.run(&SAVE_STATUS, &[&watch.watch_id, reason, &skipped]).await? == 1;
    let kind = Kind::StorageUnavailable;
    let subject = watch.watch_id.to_string();
    match reason {
        Some(reason) if exists => {
            alerts::open(&transaction, kind, &subject, &watch.path.to_string_lossy(), reason).await?
        }
        _ => alerts::resolve(&transaction, &[kind], &subject).await?,
    };
    transaction.commit().await
}

/// Makes the server test a watch again. Returns whether a server is running that could.
pub async fn request_write_test(database: &Database, watch_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(
        REQUEST_WRITE_TEST = "
        UPDATE watches AS w SET is_tested = false WHERE watch_id = $1
        RETURNING EXISTS (SELECT FROM storage_leases AS l
                           WHERE l.storage_id = w.storage_id AND l.server_id IS NOT NULL AND l.expires_at > now())
                  AND NOT (SELECT is_paused FROM surehook_installation)"
    );
    match database.session().await?.fetch_optional(&REQUEST_WRITE_TEST, &[&watch_id]).await? {
        Some(row) => Ok(row.try_get(0)?),
        None => Ok(false),
    }
}

pub async fn save_write_test(database: &Database, watch_id: Uuid, test: &WriteTest) -> Result<(), DatabaseError> {
    let (reason, cause) = match test {
        WriteTest::Failed(failure) => (Some(&failure.reason), Some(failure.cause.to_string())),
        WriteTest::Untested | WriteTest::Passed => (None, None),
    };
    statement!(
        SAVE_WRITE_TEST = "UPDATE watches SET is_tested = true, write_error = $2, write_cause = $3 WHERE watch_id = $1"
    );
    database.session().await?.run(&SAVE_WRITE_TEST, &[&watch_id, &reason, &cause]).await.map(drop)
}

/// The id and the name of each repository in a watch, by name.
pub async fn member_names(database: &Database, watch_id: Uuid) -> Result<Vec<(Uuid, String)>, DatabaseError> {
    statement!(
        LIST_MEMBER_NAMES = "
        SELECT repository_id, name FROM repositories
         WHERE watch_id = $1 AND state NOT IN ('creating', 'deleted', 'detached') ORDER BY name"
    );
    database.session().await?.fetch_pairs(&LIST_MEMBER_NAMES, &[&watch_id]).await
}

/// Deletes a watch and resolves its alert.
pub async fn delete(database: &Database, watch_id: Uuid) -> Result<(), DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    statement!(DELETE_WATCH = "DELETE FROM watches WHERE watch_id = $1");
    transaction.run(&DELETE_WATCH, &[&watch_id]).await?;
    alerts::resolve(&transaction, &[Kind::StorageUnavailable], &watch_id.to_string()).await?;
    transaction.commit().await
}

/// The imported repositories of a storage that belong to this watch, or to none.
pub async fn members(
    database: &Database,
    storage_id: Uuid,
    watch_id: Option<Uuid>,
) -> Result<Vec<Member>, DatabaseError> {
    statement!(
        LIST_MEMBERS = "
        SELECT {MEMBER_COLUMNS}
          FROM repositories
         WHERE watch_id IS NOT DISTINCT FROM $2 AND storage_id = $1 AND origin = 'imported'
           AND state NOT IN ('creating', 'deleted', 'detached')",
        MEMBER_COLUMNS
    );
    let rows = database.session().await?.fetch_all(&LIST_MEMBERS, &[&storage_id, &watch_id]).await?;
    rows.iter().map(member_from_row).collect()
}

/// A value that changes with the result of any call of [`members`] for this storage, but not with pushes.
pub async fn members_digest(database: &Database, storage_id: Uuid) -> Result<String, DatabaseError> {
    // `#` is exclusive or. The sum does not depend on the order of the rows.
    statement!(
        READ_MEMBERS_DIGEST = "
        SELECT coalesce(sum(uuid_hash(repository_id) # hashtext(state) # coalesce(uuid_hash(watch_id), 0)
                            # coalesce(hash_array(directory_ids), 0) # hash_array(ARRAY[path])), 0)::text
          FROM repositories WHERE storage_id = $1 AND origin = 'imported'"
    );
    database.session().await?.fetch_value(&READ_MEMBERS_DIGEST, &[&storage_id]).await
}

/// The repositories that were removed from a watch's directory, and those that are still in it.
pub async fn all_members(database: &Database, watch_id: Uuid) -> Result<Vec<Member>, DatabaseError> {
    statement!(
        LIST_ALL_MEMBERS = "
        SELECT {MEMBER_COLUMNS}
          FROM repositories
         WHERE watch_id = $1",
        MEMBER_COLUMNS
    );
    database.session().await?.fetch_all(&LIST_ALL_MEMBERS, &[&watch_id]).await?.iter().map(member_from_row).collect()
}

/// The last known location of an imported repository in any state.
pub async fn location(database: &Database, repository_id: Uuid) -> Result<Option<Member>, DatabaseError> {
    statement!(
        FIND_LOCATION = "
        SELECT {MEMBER_COLUMNS}
          FROM repositories
         WHERE repository_id = $1 AND origin = 'imported'",
        MEMBER_COLUMNS
    );
    let row = database.session().await?.fetch_optional(&FIND_LOCATION, &[&repository_id]).await?;
    row.as_ref().map(member_from_row).transpose()
}

/// The path of the watch that manages a repository.
pub async fn path_of(database: &Database, repository_id: Uuid) -> Result<Option<PathBuf>, DatabaseError> {
    statement!(
        FIND_WATCH_PATH = "SELECT w.path FROM repositories JOIN watches AS w USING (watch_id) WHERE repository_id = $1"
    );
    let row = database.session().await?.fetch_optional(&FIND_WATCH_PATH, &[&repository_id]).await?;
    row.as_ref().map(path_from_row).transpose()
}

/// The repository that an operator last detached from this directory. One that was never watched has no directory id,
/// and matches by its path alone if `trust_path` is set.
pub async fn released(
    database: &Database,
    at: &NewRepository<'_>,
    directory_id: i64,
    trust_path: bool,
) -> Result<Option<Repository>, DatabaseError> {
    statement!(
        FIND_RELEASED = "
        SELECT {REPOSITORY_COLUMNS}
          FROM repositories AS r
         WHERE state = 'detached' AND watch_id IS NULL AND storage_id = $1 AND path = $2 AND object_format = $3
           AND coalesce(directory_ids[1] = $4, $5)
         ORDER BY updated_at DESC
         LIMIT 1",
        REPOSITORY_COLUMNS
    );
    let session = database.session().await?;
    let row = session
        .fetch_optional(
            &FIND_RELEASED,
            &[&at.storage_id, &at.path, &at.object_format.to_string(), &directory_id, &trust_path],
        )
        .await?;
    row.as_ref().map(repositories::from_row).transpose()
}

/// Inserts a repository as `detached`, for the same transaction to activate. Does nothing if its id exists.
pub async fn insert_member(transaction: &impl Sql, new: &NewRepository<'_>) -> Result<(), DatabaseError> {
    statement!(
        INSERT_MEMBER = "
        INSERT INTO repositories (repository_id, name, storage_id, path, origin, state, object_format)
        VALUES ($1, $2, $3, $4, 'imported', 'detached', $5) ON CONFLICT (repository_id) DO NOTHING"
    );
    transaction
        .run(
            &INSERT_MEMBER,
            &[&new.repository_id, &new.name, &new.storage_id, &new.path, &new.object_format.to_string()],
        )
        .await?;
    Ok(())
}

/// Puts a repository in a watch. A path that a hook has reported keeps its capitalization.
pub async fn join(
    client: &impl Sql,
    repository_id: Uuid,
    watch_id: Uuid,
    directory_ids: &[i64],
    forge_path: &str,
) -> Result<(), DatabaseError> {
    statement!(
        JOIN_WATCH = "
        UPDATE repositories SET watch_id = $2, directory_ids = $3,
               forge_path = CASE WHEN detected_url IS NOT NULL AND lower(forge_path) = $4 THEN forge_path ELSE $4 END
         WHERE repository_id = $1"
    );
    client.run(&JOIN_WATCH, &[&repository_id, &watch_id, &directory_ids, &forge_path]).await.map(drop)
}

/// Notes the path that a repository is leaving for a directory without `.git`, or forgets it with `None`.
pub async fn set_retired_from(
    client: &impl Sql,
    repository_id: Uuid,
    path: Option<&[u8]>,
) -> Result<(), DatabaseError> {
    statement!(SET_RETIRED_FROM = "UPDATE repositories SET retired_from = $2 WHERE repository_id = $1");
    client.run(&SET_RETIRED_FROM, &[&repository_id, &path]).await.map(drop)
}

/// Gives a repository the endpoints of those that it replaces, except the `renamed` ones. Returns the endpoints' names.
pub async fn take_over_endpoints(
    transaction: &impl Sql,
    new: &NewRepository<'_>,
    watch_id: Uuid,
    renamed: &HashSet<Uuid>,
) -> Result<Vec<String>, DatabaseError> {
    // Each branch has its own index: `repositories_by_retired_path`, `repositories_detached_by_path` and
    // `repositories_detached_by_name`.
    statement!(
        LIST_REPLACED = "
        SELECT repository_id
          FROM (SELECT repository_id, storage_id, origin FROM repositories WHERE retired_from = $3
                UNION ALL
                SELECT repository_id, storage_id, origin FROM repositories WHERE state = 'detached' AND path = $3
                UNION ALL
                SELECT repository_id, storage_id, origin FROM repositories
                 WHERE state = 'detached' AND name = $4 AND watch_id = $5) AS former
         WHERE storage_id = $1 AND origin = 'imported' AND repository_id <> $2"
    );
    let former: HashSet<Uuid> = transaction
        .fetch_column(&LIST_REPLACED, &[&new.storage_id, &new.repository_id, &new.path, &new.name, &watch_id])
        .await?;
    let replaced = Vec::from_iter(former.difference(renamed).map(Uuid::to_string));
    if replaced.is_empty() {
        return Ok(Vec::new());
    }
    resubscribe(transaction, &replaced, &new.repository_id.to_string()).await
}

/// Takes a repository out of its watch, if it has one.
pub async fn leave(client: &impl Sql, repository_id: Uuid) -> Result<(), DatabaseError> {
    statement!(LEAVE_WATCH = "UPDATE repositories SET watch_id = NULL WHERE repository_id = $1");
    client.run(&LEAVE_WATCH, &[&repository_id]).await.map(drop)
}

fn watch_from_row(row: &Row) -> Result<Watch, DatabaseError> {
    let skipped = serde_json::from_str(row.try_get("skipped")?).unwrap_or_default();
    let is_tested: bool = row.try_get("is_tested")?;
    let cause = row.try_get::<_, Option<&str>>("write_cause")?.map(Cause::parse).unwrap_or_default();
    let result = match row.try_get::<_, Option<String>>("write_error")? {
        Some(reason) => WriteTest::Failed(WriteFailure { cause, reason }),
        None if is_tested => WriteTest::Passed,
        None => WriteTest::Untested,
    };
    Ok(read_row!(row => Watch {
        watch_id, storage_id, prefix, exclude, all_refs, url, ssh_url, detected_url, created_at;
        path: path_from_row(row)?,
        status: Status { unavailable_reason: row.try_get("unavailable_reason")?, skipped },
        write_test: result,
        awaits_test: !is_tested,
    }))
}

/// The columns of a [`Member`], from `repositories`.
const MEMBER_COLUMNS: &str = "
    repository_id, path, coalesce(directory_ids, '{}') AS directory_ids, state = 'unavailable' AS is_unavailable";

fn member_from_row(row: &Row) -> Result<Member, DatabaseError> {
    Ok(read_row!(row => Member { repository_id, directory_ids, is_unavailable; path: path_from_row(row)? }))
}

fn path_from_row(row: &Row) -> Result<PathBuf, DatabaseError> {
    Ok(Path::new(OsStr::from_bytes(row.try_get("path")?)).to_owned())
}
