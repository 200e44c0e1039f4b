//! The views of a repository.

use std::collections::HashSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_store::lifecycle::Deleted;
use surehook_store::repositories::Repository;
use utoipa::ToSchema;
use uuid::Uuid;

row_view! {
    /// A repository in a list.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub struct RepositorySummary from (repository: Repository, mirrors: &HashSet<Uuid>) {
        /// Unchanged by a rename, move or re-import.
        pub repository_id: Uuid,
        /// Groups are separated by slashes.
        pub name: String,
        /// `creating`, `active`, `unavailable`, `held` or `deleting`.
        pub state: String = repository.state.as_str().to_owned(),
        /// Why it is unavailable or held.
        pub state_reason: Option<String>,
        /// `hosted`, `imported` or `followed`.
        pub origin: String =
            if mirrors.contains(&repository.repository_id) { "followed" } else { repository.origin.as_str() }.into(),
        /// `sha1` or `sha256`.
        pub object_format: String,
        /// The storage whose server hosts or watches it.
        pub storage_id: Uuid,
        /// Relative to the storage if hosted, absolute if imported.
        pub path: String = String::from_utf8_lossy(&repository.path).into_owned(),
        /// The sequence number of its latest event.
        pub last_sequence: i64,
        /// Sequence numbers are comparable only within one epoch.
        pub sequence_epoch: Uuid,
        /// The most recently pushed commit.
        pub last_commit_sha: Option<String>,
        /// Null before the first push.
        pub last_pushed_at: Option<Timestamp>,
        pub created_at: Timestamp,
        pub updated_at: Timestamp,
    }
}

/// A repository with the identity that its payloads report.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RepositoryDetails {
    #[serde(flatten)]
    pub summary: RepositorySummary,
    /// Null if the repository is not readable from this machine.
    pub default_branch: Option<String>,
    /// Its web page.
    pub web_url: String,
    /// The URL from which receivers clone it.
    pub clone_url: String,
    /// Null unless it has been set.
    pub ssh_url: Option<String>,
    /// Its numeric id in forge payload formats.
    pub forge_id: i64,
    /// Whether clones and fetches need no token.
    pub public_read: bool,
    /// Patterns of the branches that cannot be force-pushed or deleted.
    pub protected_branches: Vec<String>,
}

row_view! {
    /// A deleted repository that can still be restored.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub struct TrashedRepository from (deleted: Deleted) {
        pub repository_id: Uuid,
        /// Its name when it was deleted.
        pub name: String,
        /// The storage that holds its files.
        pub storage_id: Uuid,
        pub deleted_at: Timestamp,
        /// When its files will be erased.
        pub purge_after: Timestamp,
    }
}
