//! The interface through which the Git server authorizes requests and reports pushes.

use std::collections::HashMap;
use std::path::PathBuf;

use futures_util::future::BoxFuture;
use gix::ObjectId;
use secrecy::SecretString;
pub use surehook_core::model::pushes::running::NotedPush;
use uuid::Uuid;

use super::name::RepoName;

/// Authorization and capture for the Git server.
pub trait GitBackend: Send + Sync + 'static {
    /// Authorizes a request. It is called several times per clone or push, so it must be cheap.
    fn authorize<'a>(
        &'a self,
        name: &'a RepoName,
        access: Access,
        credentials: Option<Credentials>,
    ) -> BoxFuture<'a, Result<Granted, Refusal>>;

    /// Whether the repository mirrors a remote, and therefore refuses pushes.
    fn is_mirror<'a>(&'a self, _granted: &'a Granted) -> BoxFuture<'a, Result<bool, Refusal>> {
        Box::pin(async { Ok(false) })
    }

    /// The branches that a push can neither rewrite nor delete, as names in which `*` matches any text.
    fn protected_branches<'a>(&'a self, _granted: &'a Granted) -> BoxFuture<'a, Result<Vec<String>, Refusal>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Called before Git may update refs, to capture earlier updates first. May be cancelled and repeated.
    fn prepare_push<'a>(&'a self, granted: &'a Granted) -> BoxFuture<'a, Result<(), Refusal>>;

    /// Called before refs are advertised for a push, so that a refusal reaches the client before it uploads anything.
    fn prepare_advertisement<'a>(&'a self, granted: &'a Granted) -> BoxFuture<'a, Result<(), Refusal>> {
        self.prepare_push(granted)
    }

    /// Called when the commands of a push are known, before Git executes them. It must record the push and capture the
    /// refs that it deletes, because their reflogs are deleted with them. May be cancelled and repeated.
    fn note_push<'a>(&'a self, granted: &'a Granted, push: NotedPush) -> BoxFuture<'a, Result<(), Refusal>>;

    /// Called after every Git process that may have updated refs, even if it failed or the client disconnected. Must be
    /// idempotent. The client waits for it only for a limited time.
    fn pushed<'a>(&'a self, granted: &'a Granted, push_id: Uuid) -> BoxFuture<'a, PushOutcome>;

    /// The URL of a page about the deliveries of an accepted push, which the client prints. `updates` holds the
    /// requested value of each ref.
    fn push_url(&self, _granted: &Granted, _updates: &HashMap<Vec<u8>, ObjectId>) -> Option<String> {
        None
    }

    /// The file through which a deletion excludes other pushes to its ref, from before [`Self::note_push`] until
    /// [`Self::pushed`] has returned. It is created if missing. Without one, pushes do not wait for each other.
    fn ref_lock_file(&self) -> Option<PathBuf> {
        None
    }
}

/// The access that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Clone or fetch.
    Read,
    /// Push, including its ref advertisement.
    Push,
}

/// The content of the `Authorization` header.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// The user name of HTTP Basic; empty with a bearer token.
    pub user: String,
    /// The password, or the bearer token.
    pub password: SecretString,
}

/// An authorized request.
#[derive(Clone, Debug)]
pub struct Granted {
    /// The requested repository.
    pub repository: RepositoryOnDisk,
    /// The caller's name, for the event and the reflog.
    pub pusher: Option<String>,
}

/// A repository to serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepositoryOnDisk {
    /// Its id.
    pub id: Uuid,
    /// Its name.
    pub name: RepoName,
    /// The absolute path of the bare repository.
    pub path: PathBuf,
    /// The hash of its objects.
    pub object_format: ObjectFormat,
    /// Hosted or imported.
    pub origin: Origin,
}

/// How a repository was added, which determines what surehook may change in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// surehook created it. Its stored path is relative to the storage, and git runs in it under the shared lock.
    Hosted,
    /// It already existed. Its stored path is absolute, and only Git writes to it during a push.
    Imported,
}

impl Origin {
    /// The value stored in the database.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Hosted => "hosted",
            Self::Imported => "imported",
        }
    }
}

/// The hash of object ids. It is displayed as Git and the database name it.
pub type ObjectFormat = gix::hash::Kind;

/// Why a request is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Missing or invalid credentials: 401, which makes Git prompt for a password.
    Unauthenticated,
    /// Known, but not allowed: 403.
    Forbidden,
    /// The repository does not exist or is hidden from the caller: 404.
    NotFound,
    /// A temporary failure: 503. The client prints the message.
    Unavailable(String),
}

/// The outcome of [`GitBackend::pushed`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushOutcome {
    /// All updates are recorded, with this number of new events.
    Announced(usize),
    /// The events will be recorded later. The client prints the reason.
    Later(String),
}
