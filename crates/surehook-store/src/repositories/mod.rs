//! Repositories and their refs.
//!
//! - This file has the table `repositories`, with `storages` and `reason_codes`. `lookup` finds rows by name.
//! - A push is authorized in `permissions`. Its capture advances `cursors`, `evidence` and `sequence`, and reads the
//!   URLs for its payload from `identity`.
//! - `lifecycle` renames and deletes, and a rename leaves `former_names` and `departures`.
//! - `recapture` delays the pushes of a restored database.
//! - `watches` and `links` locate the repositories that another program hosts.

pub mod cursors;
pub mod departures;
pub mod evidence;
pub mod former_names;
pub mod identity;
pub mod lifecycle;
pub mod links;
pub mod lookup;
pub mod permissions;
pub(crate) mod reason_codes;
pub mod recapture;
pub mod sequence;
mod storages;
pub mod watches;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr};
use surehook_core::model::alerts::kind_names;
use surehook_core::model::alerts::problem::{Cause, Kind, Problem};
use surehook_core::model::message::ReasonCode;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::{Row, error::SqlState};
use uuid::Uuid;

pub use surehook_git::backend::Origin;

pub use self::storages::{
    knows_storage, mark_storage_available, mark_storage_unavailable, register_storage, storage_at,
};
use super::alerts;

/// The lifecycle state of a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Display, EnumString, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum RepositoryState {
    /// Registered, but its directory is not in place yet.
    Creating,
    /// Served and captured.
    Active,
    /// Its directory failed verification. It is neither served nor captured.
    Unavailable,
    /// Many refs disappeared at once, or its capture kept crashing the process. It is not captured until an operator confirms.
    Held,
    /// Its directory is being removed.
    Deleting,
    /// Deleted. The row is kept for the event history.
    Deleted,
    /// Imported earlier, and no longer followed.
    Detached,
}

impl RepositoryState {
    /// The value stored in the database.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether captures are attempted in this state.
    pub fn is_followed(self) -> bool {
        matches!(self, Self::Active | Self::Unavailable | Self::Held)
    }
}

/// A row of `repositories`.
#[derive(Clone, Debug)]
pub struct Repository {
    /// Random id, also in its config on disk.
    pub repository_id: Uuid,
    /// Name without `.git`.
    pub name: String,
    /// The storage that it belongs to.
    pub storage_id: Uuid,
    /// Relative to the storage's root if hosted, absolute if imported; bytes.
    pub path: Vec<u8>,
    /// Hosted or imported.
    pub origin: Origin,
    /// Its lifecycle state.
    pub state: RepositoryState,
    /// Why it is in that state.
    pub state_reason: Option<String>,
    /// `sha1` or `sha256`.
    pub object_format: String,
    /// The number of its newest event.
    pub last_sequence: i64,
    /// Sequence numbers are comparable only within one epoch.
    pub sequence_epoch: Uuid,
    /// The head commit of the last captured update that had one.
    pub last_commit_sha: Option<String>,
    /// When that update was captured.
    pub last_pushed_at: Option<Timestamp>,
    /// When it was registered.
    pub created_at: Timestamp,
    /// When the row last changed.
    pub updated_at: Timestamp,
}

impl Repository {
    /// Its path on the node that owns its storage.
    pub fn git_dir(&self, storage_root: &std::path::Path) -> std::path::PathBuf {
        use std::os::unix::ffi::OsStrExt;
        // Joining an absolute path gives that path.
        storage_root.join(std::ffi::OsStr::from_bytes(&self.path))
    }

    pub fn hash_kind(&self) -> gix::hash::Kind {
        if self.object_format == "sha256" { gix::hash::Kind::Sha256 } else { gix::hash::Kind::Sha1 }
    }
}

/// Why a repository is unavailable or held.
#[derive(Clone, Copy, Debug)]
pub struct Reason<'a> {
    pub message: &'a str,
    pub code: Option<ReasonCode>,
    pub cause: Cause,
}

/// A repository to register.
#[derive(Clone, Copy, Debug)]
pub struct NewRepository<'a> {
    /// The id, which must already be in its Git config.
    pub repository_id: Uuid,
    /// Name without `.git`.
    pub name: &'a str,
    /// The storage that it belongs to.
    pub storage_id: Uuid,
    /// Relative to the storage's root if hosted, absolute if imported.
    pub path: &'a [u8],
    /// Hosted or imported.
    pub origin: Origin,
    /// The hash of its object ids.
    pub object_format: gix::hash::Kind,
}

/// The outcome of [`insert_creating`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inserted {
    /// The row was inserted in the state `creating`.
    Created,
    /// Another repository has that name; nothing was changed.
    NameTaken,
    /// Another registration has that directory; nothing was changed.
    PathTaken,
}

/// Registers a repository in the state `creating`.
pub async fn insert_creating(database: &Database, new: &NewRepository<'_>) -> Result<Inserted, DatabaseError> {
    insert(&database.session().await?, new).await
}

/// Like [`insert_creating`], for use in a transaction. A conflict aborts it.
pub async fn insert(client: &impl Sql, new: &NewRepository<'_>) -> Result<Inserted, DatabaseError> {
    statement!(
        INSERT_REPOSITORY = "
        INSERT INTO repositories (repository_id, name, storage_id, path, origin, state, object_format)
        VALUES ($1, $2, $3, $4, $5, 'creating', $6)"
    );
    let result = client
        .run(
            &INSERT_REPOSITORY,
            &[
                &new.repository_id,
                &new.name,
                &new.storage_id,
                &new.path,
                &new.origin.as_str(),
                &new.object_format.to_string(),
            ],
        )
        .await;
    match result {
        Ok(_) => Ok(Inserted::Created),
        Err(error) if error.code() == Some(&SqlState::UNIQUE_VIOLATION) => match error.constraint() {
            Some("repositories_name_key") => Ok(Inserted::NameTaken),
            Some("repositories_path_key") => Ok(Inserted::PathTaken),
            _ => Err(error),
        },
        Err(error) => Err(error),
    }
}

/// The outcome of a state change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateChange {
    /// The state was changed.
    Changed,
    /// The repository was already in that state, or the transition is not allowed.
    Unchanged,
}

/// `creating` becomes `active`.
pub async fn mark_active(database: &Database, repository_id: Uuid) -> Result<StateChange, DatabaseError> {
    set_state(database, repository_id, &["creating"], RepositoryState::Active, None, None).await
}

/// Marks a repository as `deleting`, unless it is deleted or detached.
pub async fn mark_deleting(database: &Database, repository_id: Uuid) -> Result<StateChange, DatabaseError> {
    let from = ["creating", "active", "unavailable", "held"];
    set_state(database, repository_id, &from, RepositoryState::Deleting, None, None).await
}

/// `deleting` becomes `deleted`; the name is free again.
pub async fn mark_deleted(database: &Database, repository_id: Uuid) -> Result<StateChange, DatabaseError> {
    set_state(database, repository_id, &["deleting"], RepositoryState::Deleted, None, None).await
}

/// Marks an imported repository as `detached`, which frees its name.
pub async fn mark_detached(database: &Database, repository_id: Uuid) -> Result<StateChange, DatabaseError> {
    let from = ["creating", "active", "unavailable", "held", "deleting"];
    set_state(database, repository_id, &from, RepositoryState::Detached, None, None).await
}

/// Deletes an unfinished registration and its cursors. Does nothing unless the state is `creating`.
pub async fn forget_creating(database: &Database, repository_id: Uuid) -> Result<(), DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    statement!(
        DELETE_UNFINISHED_CURSORS = "
        DELETE FROM repository_refs
         WHERE repository_id IN (
               SELECT repository_id FROM repositories WHERE repository_id = $1 AND state = 'creating' FOR UPDATE)"
    );
    transaction.run(&DELETE_UNFINISHED_CURSORS, &[&repository_id]).await?;
    statement!(
        DELETE_UNFINISHED_REPOSITORY = "DELETE FROM repositories WHERE repository_id = $1 AND state = 'creating'"
    );
    transaction.run(&DELETE_UNFINISHED_REPOSITORY, &[&repository_id]).await?;
    transaction.commit().await
}

/// Sets a followed repository to active, unavailable or held, unless it has moved since it was read: a capture that
/// overlaps a rename finds the old path empty.
pub async fn set_observed_state(
    database: &Database,
    repository: &Repository,
    state: RepositoryState,
    reason: Option<Reason<'_>>,
) -> Result<StateChange, DatabaseError> {
    let from = ["active", "unavailable", "held"];
    set_state(database, repository.repository_id, &from, state, reason, Some(&repository.path)).await
}

/// Whether `repository` was held because of crashes when it was read.
pub async fn is_suspended(database: &Database, repository: &Repository) -> Result<bool, DatabaseError> {
    statement!(
        HAS_REASON_CODE = "
        SELECT EXISTS (SELECT FROM repository_reason_codes WHERE repository_id = $1 AND message = $2 AND code = $3)"
    );
    let code = ReasonCode::CaptureSuspended.as_str();
    let session = database.session().await?;
    let row =
        session.fetch_one(&HAS_REASON_CODE, &[&repository.repository_id, &repository.state_reason, &code]).await?;
    Ok(repository.state == RepositoryState::Held && row.try_get(0)?)
}

/// Changes the state, and opens or resolves the matching alerts in the same transaction.
async fn set_state(
    database: &Database,
    repository_id: Uuid,
    from: &[&str],
    to: RepositoryState,
    reason: Option<Reason<'_>>,
    at_path: Option<&[u8]>,
) -> Result<StateChange, DatabaseError> {
    let message = reason.map(|reason| reason.message);
    let code = reason.and_then(|reason| reason.code);
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    statement!(
        SET_STATE = "
        UPDATE repositories SET state = $3, state_reason = $4, updated_at = now()
         WHERE repository_id = $1 AND state = ANY ($2) AND (state, state_reason) IS DISTINCT FROM ($3, $4)
           AND path = coalesce($5, path) RETURNING name"
    );
    let changed =
        transaction.fetch_optional(&SET_STATE, &[&repository_id, &from, &to.as_str(), &message, &at_path]).await?;
    let Some(row) = changed else { return Ok(StateChange::Unchanged) };
    if let Some((code, message)) = code.zip(message) {
        reason_codes::save(&transaction, repository_id, code, message).await?;
    }
    let name: &str = row.try_get(0)?;
    let subject: String = repository_id.to_string();
    let details = format!("{name}: {}", message.unwrap_or("no reason recorded"));
    let unavailable = Kind::RepositoryUnavailable;
    let held = Kind::RepositoryHeld;
    let is_suspended = code == Some(ReasonCode::CaptureSuspended);
    if !is_suspended {
        alerts::clear(&transaction, Kind::CaptureSuspended, &subject).await?;
    }
    match to {
        RepositoryState::Held if is_suspended => {
            alerts::resolve(&transaction, &[unavailable, held], &subject).await?;
            alerts::raise(&transaction, &Problem::new(Kind::CaptureSuspended, &subject, name, &details)).await?;
        }
        RepositoryState::Unavailable => {
            alerts::resolve(&transaction, &[held], &subject).await?;
            let problem = Problem::new(Kind::RepositoryUnavailable, &subject, name, &details);
            alerts::raise(&transaction, &problem.with_cause(reason.map(|reason| reason.cause).unwrap_or_default()))
                .await?;
        }
        RepositoryState::Held => {
            alerts::resolve(&transaction, &[unavailable], &subject).await?;
            alerts::open(&transaction, held, &subject, name, &details).await?;
        }
        RepositoryState::Active => drop(alerts::resolve(&transaction, &[unavailable, held], &subject).await?),
        _ => {
            alerts::resolve_named(&transaction, &Vec::from_iter(kind_names()), &subject).await?;
            lifecycle::remove_purged_remotes(&transaction).await?;
        }
    }
    transaction.commit().await?;
    Ok(StateChange::Changed)
}

/// The repository that has this name now.
pub async fn find_by_name(database: &Database, name: &str) -> Result<Option<Repository>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        FIND_BY_NAME = "
        SELECT {REPOSITORY_COLUMNS}
          FROM repositories AS r
         WHERE name = $1 AND state NOT IN ('deleted', 'detached')",
        REPOSITORY_COLUMNS
    );
    session.fetch_optional(&FIND_BY_NAME, &[&name]).await?.as_ref().map(from_row).transpose()
}

/// Finds a repository in any state.
pub async fn find_by_id(database: &Database, repository_id: Uuid) -> Result<Option<Repository>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        FIND_BY_ID = "
        SELECT {REPOSITORY_COLUMNS}
          FROM repositories AS r
         WHERE repository_id = $1",
        REPOSITORY_COLUMNS
    );
    session.fetch_optional(&FIND_BY_ID, &[&repository_id]).await?.as_ref().map(from_row).transpose()
}

/// Lists repositories by name, except deleted and detached ones.
pub async fn list(database: &Database) -> Result<Vec<Repository>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        LIST_REPOSITORIES = "
        SELECT {REPOSITORY_COLUMNS}
          FROM repositories AS r
         WHERE state NOT IN ('deleted', 'detached')
         ORDER BY name",
        REPOSITORY_COLUMNS
    );
    session.fetch_all(&LIST_REPOSITORIES, &[]).await?.iter().map(from_row).collect()
}

/// Like [`list`], for one storage.
pub async fn list_of_storage(database: &Database, storage_id: Uuid) -> Result<Vec<Repository>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        LIST_OF_STORAGE = "
        SELECT {REPOSITORY_COLUMNS}
          FROM repositories AS r
         WHERE storage_id = $1 AND state NOT IN ('deleted', 'detached')
         ORDER BY name",
        REPOSITORY_COLUMNS
    );
    session.fetch_all(&LIST_OF_STORAGE, &[&storage_id]).await?.iter().map(from_row).collect()
}

/// Call this after each of many registrations, with their number so far. It analyzes `repositories` and the `related`
/// table whenever that number has doubled. Until autovacuum does so, plans made for small tables scan them in full.
///
/// `related` is `remotes` or `repository_refs`.
pub async fn refresh_plans(database: &Database, registered: usize, related: &'static str) {
    const REGISTERED_MIN: usize = 16;
    if registered < REGISTERED_MIN || !registered.is_power_of_two() {
        return;
    }
    // A role that does not own the tables only gets a warning.
    statement! {
        fn analyze_with(related: &str) = "ANALYZE (SKIP_LOCKED) repositories, {related}", related;
        shapes = ["remotes", "repository_refs"].map(analyze_with);
    }
    if let Err(error) = async { database.session().await?.run(&analyze_with(related), &[]).await }.await {
        tracing::debug!(%error, "cannot analyze the table of repositories");
    }
}

/// The columns of a [`Repository`]. Needs `repositories AS r`.
pub(crate) const REPOSITORY_COLUMNS: &str = "
    r.repository_id, r.name, r.storage_id, r.path, r.origin, r.state, r.state_reason, r.object_format,
    r.last_sequence, r.sequence_epoch, r.last_commit_sha, r.last_pushed_at, r.created_at, r.updated_at";

pub(super) fn from_row(row: &Row) -> Result<Repository, DatabaseError> {
    let state: &str = row.try_get("state")?;
    let origin: &str = row.try_get("origin")?;
    Ok(read_row!(row => Repository {
        repository_id, name, storage_id, path, state_reason, object_format, last_sequence, sequence_epoch,
        last_commit_sha, last_pushed_at, created_at, updated_at;
        origin: if origin == "imported" { Origin::Imported } else { Origin::Hosted },
        state: state.parse().ok()
            .ok_or_else(|| DatabaseError::Unsuitable(format!("unknown repository state: {state}")))?,
    }))
}
