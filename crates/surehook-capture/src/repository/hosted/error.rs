//! The error of operations that configure, drain, rename, undelete or purge a repository.

use surehook_git::head::SetHeadError;
use surehook_git::hosted::HostedError;
use surehook_runtime::DatabaseError;

use super::HostingError;
use crate::capture::capturer::CaptureError;

#[derive(Debug, thiserror::Error)]
pub enum LifecycleError {
    #[error("{0} is still in use by a push, a backup or maintenance")]
    Busy(String),
    #[error("a backup or another command is using the repository directory")]
    LayoutBusy,
    #[error("another command is changing {0}, or was interrupted while doing so")]
    Changed(String),
    #[error("the files of {0} are missing")]
    FilesMissing(String),
    #[error("{0} still has its files")]
    Intact(String),
    #[error("cannot record the last pushes to {name}")]
    Capture { name: String, source: CaptureError },
    #[error(transparent)]
    Head(#[from] SetHeadError),
    #[error(transparent)]
    Hosting(#[from] HostingError),
}

impl From<DatabaseError> for LifecycleError {
    fn from(error: DatabaseError) -> Self {
        Self::Hosting(error.into())
    }
}

impl From<HostedError> for LifecycleError {
    fn from(error: HostedError) -> Self {
        Self::Hosting(error.into())
    }
}
