//! The views of a repository.

use std::collections::HashSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::store::lifecycle::Deleted;
use crate::store::repositories::Repository;

/// A repository in a list.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct RepositorySummary {
    /// Unchanged by a rename, move or re-import.
    pub(crate) repository_id: Uuid,
    /// Groups are separated by slashes.
    pub(crate) name: String,
    /// `creating`, `active`, `unavailable`, `held` or `deleting`.
    pub(crate) state: String,
    /// Why it is unavailable or held.
    pub(crate) state_reason: Option<String>,
    /// `hosted`, `imported` or `followed`.
    pub(crate) origin: String,
    /// `sha1` or `sha256`.
    pub(crate) object_format: String,
    /// The storage whose server hosts or watches it.
    pub(crate) storage_id: Uuid,
    /// Relative to the storage if hosted, absolute if imported.
    pub(crate) path: String,
    /// The sequence number of its latest event.
    pub(crate) last_sequence: i64,
    /// Sequence numbers are comparable only within one epoch.
    pub(crate) sequence_epoch: Uuid,
    /// The most recently pushed commit.
    pub(crate) last_commit_sha: Option<String>,
    /// Null before the first push.
    pub(crate) last_pushed_at: Option<Timestamp>,
    pub(crate) created_at: Timestamp,
    pub(crate) updated_at: Timestamp,
}

/// A repository with the identity that its payloads report.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct RepositoryDetails {
    #[serde(flatten)]
    pub(crate) summary: RepositorySummary,
    /// Null if the repository is not readable from this machine.
    pub(crate) default_branch: Option<String>,
    /// Its web page.
    pub(crate) web_url: String,
    /// The URL from which receivers clone it.
    pub(crate) clone_url: String,
    /// Null unless it has been set.
    pub(crate) ssh_url: Option<String>,
    /// Its numeric id in forge payload formats.
    pub(crate) forge_id: i64,
    /// Whether clones and fetches need no token.
    pub(crate) public_read: bool,
    /// Patterns of the branches that cannot be force-pushed or deleted.
    pub(crate) protected_branches: Vec<String>,
}

/// A deleted repository that can still be restored.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct TrashedRepository {
    pub(crate) repository_id: Uuid,
    /// Its name when it was deleted.
    pub(crate) name: String,
    /// The storage that holds its files.
    pub(crate) storage_id: Uuid,
    pub(crate) deleted_at: Timestamp,
    /// When its files will be erased.
    pub(crate) purge_after: Timestamp,
}

impl RepositorySummary {
    pub(super) fn new(repository: Repository, mirrors: &HashSet<Uuid>) -> Self {
        let origin = if mirrors.contains(&repository.repository_id) { "followed" } else { repository.origin.as_str() };
        Self {
            repository_id: repository.repository_id,
            name: repository.name,
            state: repository.state.as_str().to_owned(),
            state_reason: repository.state_reason,
            origin: origin.to_owned(),
            object_format: repository.object_format,
            storage_id: repository.storage_id,
            path: String::from_utf8_lossy(&repository.path).into_owned(),
            last_sequence: repository.last_sequence,
            sequence_epoch: repository.sequence_epoch,
            last_commit_sha: repository.last_commit_sha,
            last_pushed_at: repository.last_pushed_at,
            created_at: repository.created_at,
            updated_at: repository.updated_at,
        }
    }
}

impl From<Deleted> for TrashedRepository {
    fn from(Deleted { repository_id, name, storage_id, deleted_at, purge_after, .. }: Deleted) -> Self {
        Self { repository_id, name, storage_id, deleted_at, purge_after }
    }
}
