//! The endpoint option `send`, and the deliveries that it withholds.

use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantNames};

use super::option_value::Choice;
use super::sql_enum::impl_sql_enum;

/// When an endpoint's webhooks are sent.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Display, EnumString, IntoStaticStr, VariantNames,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum SendMode {
    /// For every event.
    #[default]
    Always,
    /// A repository's event when its build has not started by its deadline, and every other event at once.
    IfMissing,
    /// Only when an operator asks for one.
    Never,
    /// Only the newest update of each ref. This needs the workers of a surehook server.
    Latest,
    /// Like `Latest`, and only once its commit has passed.
    IfPassed,
}
impl_sql_enum!(SendMode);

impl Choice for SendMode {
    const STRICTEST: Self = Self::Never;
}

impl SendMode {
    /// Whether a worker asks its [`Gate`](crate::worker::Gate) before each request.
    pub fn is_gated(self) -> bool {
        matches!(self, Self::Latest | Self::IfPassed)
    }

    /// Whether the receiver gets its webhooks from the forge, so that this endpoint normally sends none.
    pub fn leaves_to_forge(self) -> bool {
        matches!(self, Self::IfMissing | Self::Never)
    }

    /// Whether such an event is sent only by a replay or a redelivery.
    pub(crate) fn withholds(self, event_type: &str) -> bool {
        match self {
            Self::Always | Self::Latest | Self::IfPassed => false,
            // Every push, because the CI server of a hosted or watched repository can also poll or have its own hook.
            Self::IfMissing => event_type == "RepositoryPushed" || event_type.starts_with("surehook.relay."),
            Self::Never => true,
        }
    }
}
