//! The views of a repository.

use std::collections::HashSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::store::lifecycle::Deleted;
use crate::store::repositories::Repository;

row_view! {
    /// A repository in a list.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub(crate) struct RepositorySummary from (repository: Repository, mirrors: &HashSet<Uuid>) {
        /// Unchanged by a rename, move or re-import.
        pub(crate) repository_id: Uuid,
        /// Groups are separated by slashes.
        pub(crate) name: String,
        /// `creating`, `active`, `unavailable`, `held` or `deleting`.
        pub(crate) state: String = repository.state.as_str().to_owned(),
        /// Why it is unavailable or held.
        pub(crate) state_reason: Option<String>,
        /// `hosted`, `imported` or `followed`.
        pub(crate) origin: String =
            if mirrors.contains(&repository.repository_id) { "followed" } else { repository.origin.as_str() }.into(),
        /// `sha1` or `sha256`.
        pub(crate) object_format: String,
        /// The storage whose server hosts or watches it.
        pub(crate) storage_id: Uuid,
        /// Relative to the storage if hosted, absolute if imported.
        pub(crate) path: String = String::from_utf8_lossy(&repository.path).into_owned(),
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

row_view! {
    /// A deleted repository that can still be restored.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub(crate) struct TrashedRepository from (deleted: Deleted) {
        pub(crate) repository_id: Uuid,
        /// Its name when it was deleted.
        pub(crate) name: String,
        /// The storage that holds its files.
        pub(crate) storage_id: Uuid,
        pub(crate) deleted_at: Timestamp,
        /// When its files will be erased.
        pub(crate) purge_after: Timestamp,
    }
}
