//! The views of a followed repository. None contains its credentials.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::forges::remote::RemoteProblem;
use surehook_core::model::forges::schedule::Work;
use surehook_store::forges::remotes::{Remote, Stopped};
use surehook_store::repositories::RepositoryState;
use utoipa::ToSchema;
use uuid::Uuid;

use super::hook::HOOK_PATH;
use crate::OpenEnum;

/// The health of a followed repository: the state of its polls, or the reason why it is not polled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum RemoteHealth {
    Healthy,
    Paused,
    Unpolled,
    Overdue,
    Unreachable,
    Rejected,
    RefsMissing,
    RefsSetAside,
    HooksRejected,
    Gone,
    Hidden,
    Excluded,
    Creating,
    Unavailable,
    Held,
    Deleting,
    Deleted,
    Detached,
}

impl RemoteHealth {
    fn of(remote: &Remote) -> Self {
        if remote.settings.paused {
            return match remote.stopped {
                None => Self::Paused,
                Some(Stopped::Gone) => Self::Gone,
                Some(Stopped::Hidden) => Self::Hidden,
                Some(Stopped::Excluded) => Self::Excluded,
            };
        }
        match remote.repository.state {
            RepositoryState::Active => Self::of_polls(remote),
            RepositoryState::Creating => Self::Creating,
            RepositoryState::Unavailable => Self::Unavailable,
            RepositoryState::Held => Self::Held,
            RepositoryState::Deleting => Self::Deleting,
            RepositoryState::Deleted => Self::Deleted,
            RepositoryState::Detached => Self::Detached,
        }
    }

    fn of_polls(remote: &Remote) -> Self {
        match remote.last_error.as_ref().map(|error| error.problem) {
            Some(RemoteProblem::Unreachable) => Self::Unreachable,
            Some(RemoteProblem::Rejected) => Self::Rejected,
            Some(RemoteProblem::RefsMissing) => Self::RefsMissing,
            None if Work::Poll.is_overdue(remote.as_of.duration_since(remote.next_poll_at).as_secs()) => Self::Overdue,
            None if !remote.has_server => Self::Unpolled,
            None if remote.set_aside.is_some() => Self::RefsSetAside,
            None if remote.hook_error.is_some() => Self::HooksRejected,
            None => Self::Healthy,
        }
    }
}

row_view! {
    /// A followed repository and the state of its polls.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub struct RemoteView from (remote: Remote) {
        pub repository_id: Uuid = remote.repository.repository_id,
        pub name: String = remote.repository.name.clone(),
        /// The upstream.
        pub remote_url: String = remote.settings.url.as_str().to_owned(),
        /// `healthy`, `paused`, `unpolled`, `overdue`, `unreachable`, `rejected`, `refs_missing`, `refs_set_aside` or
        /// `hooks_rejected`; `gone`, `hidden` or `excluded` if its forge connection no longer polls it; or the mirror's state if that is
        /// `unavailable` or `held`.
        #[schema(value_type = String)]
        pub status: OpenEnum<RemoteHealth> = RemoteHealth::of(&remote).into(),
        /// The forge connection that provides its settings and credential.
        pub forge: Option<String>,
        /// The time between polls.
        pub interval_s: i32 = remote.settings.interval_s,
        pub paused: bool = remote.settings.paused,
        /// Whether the host may resolve to a loopback or private address.
        pub allow_private: bool = remote.settings.allow_private,
        /// The URL to which the forge can send its webhooks.
        pub hook_url: String =
            format!("{}{HOOK_PATH}/{}", remote.public_url, remote.connection_id.unwrap_or(remote.repository.repository_id)),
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
        pub next_poll_at: Option<Timestamp> = (!remote.settings.paused).then_some(remote.next_poll_at),
        /// The number of consecutive failed polls.
        pub failures: i32,
        /// Null after a successful poll.
        pub last_error: Option<String> = remote.last_error.map(|error| error.to_string()),
        /// The database's time when this was read.
        pub as_of: Timestamp,
    }
}

impl RemoteView {
    /// Whether a forge connection still polls it. It then cannot be unfollowed, renamed or deleted.
    pub fn is_managed(&self) -> bool {
        let is_stopped =
            matches!(self.status.known(), Some(RemoteHealth::Gone | RemoteHealth::Hidden | RemoteHealth::Excluded));
        self.forge.is_some() && !is_stopped
    }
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
