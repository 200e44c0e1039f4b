//! Classifies a failed attempt.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// A failed attempt.
#[derive(Clone, Debug)]
pub struct Failure {
    /// Its class, as in `outbox_dlq.cause`.
    pub cause: String,
    /// A more precise code, if one is known.
    pub code: Option<String>,
    /// The HTTP status, if there was a response.
    pub status_code: Option<i32>,
    /// The error message.
    pub error: String,
    /// The masked target of a redirect.
    pub location: Option<String>,
}

/// The classes of failure that need different fixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CauseKind {
    Unreachable,
    Dns,
    Certificate,
    PrivateAddress,
    Timeout,
    Redirect,
    Unauthorized,
    WrongUrl,
    Conflict,
    Gone,
    Unavailable,
    ServerError,
    Rejected,
    NotSent,
    #[serde(other)]
    Other,
}

impl Failure {
    pub fn kind(&self) -> CauseKind {
        CauseKind::parse(&self.cause).unwrap_or(CauseKind::Other)
    }
}

impl CauseKind {
    /// Classifies a value of `outbox_dlq.cause`. `None` if there is no such cause.
    pub fn parse(cause: &str) -> Option<Self> {
        Some(match cause {
            "unreachable" => Self::Unreachable,
            "dns" => Self::Dns,
            "certificate" => Self::Certificate,
            "private_address" => Self::PrivateAddress,
            "timeout" => Self::Timeout,
            "not_sent" | "row_missing" => Self::NotSent,
            "other" | "crashed_worker" => Self::Other,
            _ => Self::of_status(cause.strip_prefix("http_")?.parse().ok()?),
        })
    }

    fn of_status(status: i32) -> Self {
        match status {
            300..=399 => Self::Redirect,
            401 | 403 => Self::Unauthorized,
            404 | 405 => Self::WrongUrl,
            409 => Self::Conflict,
            410 => Self::Gone,
            408 | 429 | 502..=504 => Self::Unavailable,
            500.. => Self::ServerError,
            _ => Self::Rejected,
        }
    }
}
