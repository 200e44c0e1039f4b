//! The refs of a repository that are captured.

/// Stored in the repository's config, so that it is read together with the refs.
pub(super) const SCOPE_KEY: &str = "surehook.branchesAndTagsOnly";

/// A set of refs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefScope {
    All,
    /// Excludes a forge's internal refs, some of which anyone can move by opening a pull request.
    BranchesAndTags,
}

impl RefScope {
    pub fn of(repository: &gix::Repository) -> Self {
        if repository.config_snapshot().boolean(SCOPE_KEY) == Some(true) { Self::BranchesAndTags } else { Self::All }
    }

    pub fn includes(self, name: &[u8]) -> bool {
        self == Self::All || name.starts_with(b"refs/heads/") || name.starts_with(b"refs/tags/")
    }
}
