//! The endpoint option `send`, and the deliveries that it withholds.

use strum::{EnumString, IntoStaticStr, VariantNames};
use uuid::Version;

use super::delivery::Delivery;
use super::sql_enum::impl_sql_enum;

/// The `error` of the attempt that withholds a delivery. It separates that from an operator's skip, also in
/// `outbox_status`, so it must not change.
pub const WITHHELD: &str = "withheld: the CI server gets this event from the forge";

/// When an endpoint's webhooks are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "kebab-case")]
pub enum SendMode {
    /// For every event.
    Always,
    /// When a build has not started by its deadline.
    IfMissing,
    /// Only when an operator asks for one.
    Never,
}
impl_sql_enum!(SendMode);

impl SendMode {
    /// Whether a worker ends this delivery without a request. Replays and redeliveries are always sent.
    pub(crate) fn withholds(self, delivery: &Delivery) -> bool {
        // A redelivery under a new id is not marked as a replay. All other ids are derived from their event.
        let is_requested = delivery.replay || delivery.delivery_id.get_version() == Some(Version::Random);
        self != Self::Always && !is_requested
    }
}
