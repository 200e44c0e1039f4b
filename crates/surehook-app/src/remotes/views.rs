//! The views of a followed repository. None contains its credentials.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_store::remotes::Remote;
use surehook_store::repositories::RepositoryState;
use utoipa::ToSchema;
use uuid::Uuid;

use super::hook::HOOK_PATH;

/// A followed repository and the state of its polls.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RemoteView {
    pub repository_id: Uuid,
    pub name: String,
    /// The upstream.
    pub remote_url: String,
    /// `healthy`, `paused`, `unpolled`, `overdue`, `unreachable`, `rejected`, `refs_missing`, `refs_set_aside` or
    /// `hooks_rejected`; `gone`, `hidden` or `excluded` if its forge connection no longer polls it; or the mirror's state if that is
    /// `unavailable` or `held`.
    pub status: String,
    /// The forge connection that provides its settings and credential.
    #[serde(default)]
    pub forge: Option<String>,
    /// The time between polls.
    pub interval_s: i32,
    pub paused: bool,
    /// Whether the host may resolve to a loopback or private address.
    pub allow_private: bool,
    /// The URL to which the forge can send its webhooks.
    pub hook_url: String,
    /// When the last valid inbound webhook arrived.
    pub last_hook_at: Option<Timestamp>,
    /// Why the latest inbound webhooks were rejected. Null unless three in a row were.
    pub hook_error: Option<String>,
    /// Describes the upstream refs that cannot be stored, and send no webhooks.
    pub set_aside: Option<String>,
    pub(crate) last_poll_at: Timestamp,
    /// When the mirror was last known to match the upstream.
    pub last_success_at: Timestamp,
    /// Null while paused.
    pub next_poll_at: Option<Timestamp>,
    /// The number of consecutive failed polls.
    pub failures: i32,
    /// Null after a successful poll.
    pub last_error: Option<String>,
    /// The database's time when this was read.
    pub as_of: Timestamp,
}

/// A new or changed remote.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct SavedRemote {
    #[serde(flatten)]
    pub remote: RemoteView,
    /// The secret of the inbound hook, if one was just generated. It is not shown again.
    pub hook_secret: Option<String>,
}

/// The result of an immediate fetch.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct FetchedRemote {
    pub name: String,
    /// The number of refs created or moved.
    pub updated: usize,
    /// The number of refs deleted.
    pub deleted: usize,
    /// Describes the upstream refs that cannot be stored, and send no webhooks.
    pub set_aside: Option<String>,
}

impl From<Remote> for RemoteView {
    fn from(remote: Remote) -> Self {
        let Remote { repository, settings, next_poll_at, as_of, .. } = remote;
        let status = match &remote.last_error {
            _ if settings.paused => remote.stopped.map_or("paused", <&str>::from),
            _ if repository.state != RepositoryState::Active => repository.state.as_str(),
            Some(error) => error.problem.as_str(),
            None if as_of.duration_since(next_poll_at).as_secs() > super::OVERDUE_AFTER_S => "overdue",
            None if !remote.has_server => "unpolled",
            None if remote.set_aside.is_some() => "refs_set_aside",
            None if remote.hook_error.is_some() => "hooks_rejected",
            None => "healthy",
        };
        Self {
            repository_id: repository.repository_id,
            name: repository.name,
            remote_url: settings.url.as_str().to_owned(),
            status: status.to_owned(),
            forge: remote.forge,
            interval_s: settings.interval_s,
            paused: settings.paused,
            allow_private: settings.allow_private,
            hook_url: format!(
                "{}{HOOK_PATH}/{}",
                remote.public_url,
                remote.connection_id.unwrap_or(repository.repository_id)
            ),
            last_hook_at: remote.last_hook_at,
            hook_error: remote.hook_error,
            set_aside: remote.set_aside,
            last_poll_at: remote.last_poll_at,
            last_success_at: remote.last_success_at,
            next_poll_at: (!settings.paused).then_some(next_poll_at),
            failures: remote.failures,
            last_error: remote.last_error.map(|error| error.message),
            as_of,
        }
    }
}
