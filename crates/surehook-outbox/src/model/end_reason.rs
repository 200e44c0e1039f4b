//! Why a delivery was skipped, and so ended without a request.

use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantNames};

use super::sql_enum::impl_sql_enum;

/// Why a delivery was skipped.
///
/// It is stored as the `cause_code` of the row that ends the delivery in `outbox_attempts`. Read it through the SQL
/// function `outbox_end_reason`, which also classifies the rows of earlier releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, EnumString, IntoStaticStr, VariantNames)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum EndReason {
    /// The endpoint leaves the event to the forge, from which its receiver gets it.
    LeftToForge,
    /// The endpoint is a deploy hook, and its gate did not admit the delivery.
    WithheldByGate,
    /// It carried an alert that was resolved before it could be delivered.
    StaleAlert,
    /// An operator skipped it.
    Operator,
    /// The endpoint has an owner, and the event is neither that owner's nor in the endpoint's scopes.
    ForeignEvent,
}
impl_sql_enum!(EndReason);

impl EndReason {
    /// Whether the endpoint's `send` caused the skip, which is then no failure.
    pub fn is_withheld(self) -> bool {
        match self {
            Self::LeftToForge | Self::WithheldByGate => true,
            Self::StaleAlert | Self::Operator | Self::ForeignEvent => false,
        }
    }

    /// The sentence that is stored as the row's `error`, for the readers of `outbox_status`.
    ///
    /// 0.12.0 compares the first three during a rolling upgrade, so they cannot change while that is supported.
    pub(crate) fn stored_error(self) -> &'static str {
        match self {
            Self::LeftToForge => "withheld: the CI server gets this event from the forge",
            Self::WithheldByGate => "withheld: the endpoint gets only the newest update that is ready",
            Self::StaleAlert => "skipped because its alert was resolved before it could be delivered",
            Self::Operator => "skipped by an operator",
            Self::ForeignEvent => "it is neither an event of the endpoint's owner nor in its scopes",
        }
    }
}
