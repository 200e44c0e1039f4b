//! Why a problem exists, as a code. Decisions compare these codes, and never the text of a message.

use std::fmt;

/// The cause of a problem. The codes are stored and sent, so they never change.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr, strum::EnumString,
)]
#[strum(serialize_all = "snake_case")]
pub enum Cause {
    /// Nothing is known beyond the kind of the problem.
    #[default]
    Unspecified,
    /// The other side responded with this status.
    Http(u16),
}

impl Cause {
    /// Reads a stored code. One that a later release has stored is `Unspecified`.
    pub fn parse(code: &str) -> Self {
        let status = code.strip_prefix("http_").and_then(|status| status.parse().ok());
        status.map(Self::Http).or_else(|| code.parse().ok()).unwrap_or_default()
    }

    /// A short phrase for people, such as `HTTP 413`. `None` if the cause is unspecified.
    pub fn describe(self) -> Option<String> {
        match self {
            Self::Unspecified => None,
            Self::Http(status) => Some(format!("HTTP {status}")),
        }
    }
}

/// Writes the code.
impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(status) => write!(formatter, "http_{status}"),
            other => formatter.write_str(other.into()),
        }
    }
}
