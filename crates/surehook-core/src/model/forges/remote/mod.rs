//! The settings of a followed repository, and the ways in which a poll fails. Pure.

mod location;

pub use self::location::{RemoteUrl, Transport};
use crate::model::alerts::problem::{Cause, Kind};
use crate::model::message::{Message, ReasonCode};

/// The settings of a remote, except for its secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteSettings {
    pub url: RemoteUrl,
    pub username: Option<String>,
    pub known_hosts: Option<String>,
    pub ca_certificates: Option<String>,
    pub allow_private: bool,
    pub interval_s: i32,
    pub paused: bool,
}

/// The class of a failed poll. Each has its own alert kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum RemoteProblem {
    /// A failure that may be transient.
    Unreachable,
    /// The credentials, URL, address, host key or certificate are not accepted.
    Rejected,
    /// So many refs are missing upstream that an operator must confirm their deletion.
    RefsMissing,
}

impl RemoteProblem {
    pub const ALL: [Self; 3] = [Self::Unreachable, Self::Rejected, Self::RefsMissing];

    pub fn as_str(self) -> &'static str {
        self.into()
    }

    pub fn kind(self) -> Kind {
        match self {
            Self::Unreachable => Kind::RemoteUnreachable,
            Self::Rejected => Kind::RemoteRejected,
            Self::RefsMissing => Kind::RemoteRefsMissing,
        }
    }

    pub fn alert_kind(self) -> &'static str {
        self.kind().name()
    }
}

/// A failed poll. The message contains no credentials.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct PollError {
    pub problem: RemoteProblem,
    pub message: Message,
    /// The upstream has asked for fewer requests.
    pub is_rate_limited: bool,
    /// Stored with the message. An error that was read from the database has none.
    pub code: Option<ReasonCode>,
}

impl PollError {
    /// An error that was read from the database.
    pub fn recorded(problem: RemoteProblem, message: String) -> Self {
        Self { problem, ..Self::unreachable(message) }
    }

    pub fn unreachable(message: impl Into<Message>) -> Self {
        Self { problem: RemoteProblem::Unreachable, message: message.into(), is_rate_limited: false, code: None }
    }

    pub fn rejected(message: impl Into<Message>) -> Self {
        Self { problem: RemoteProblem::Rejected, ..Self::unreachable(message) }
    }

    pub fn mirror_locked() -> Self {
        let message = "the mirror is in use by another fetch, a backup or maintenance";
        Self { code: Some(ReasonCode::MirrorLocked), ..Self::unreachable(message) }
    }

    /// A failure on this side, such as a full disk.
    pub fn local(error: impl std::error::Error + 'static) -> Self {
        Self::unreachable(format!("cannot update the mirror: {}", surehook_runtime::error::error_chain(&error)))
            .because(Cause::of_error(&error))
    }

    pub fn because(self, cause: Cause) -> Self {
        Self { message: self.message.because(cause), ..self }
    }

    pub fn cause(&self) -> Cause {
        self.message.cause()
    }
}
