//! Why a worker has postponed the head of a lane without making a request.

use serde::Serialize;
use strum::{EnumString, IntoStaticStr, VariantNames};

use super::sql_enum::impl_sql_enum;

/// Why a worker has postponed a delivery. It is stored as `outbox_lanes.wait_code`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, EnumString, IntoStaticStr, VariantNames)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum WaitReason {
    /// The worker could not confirm its right to send in time.
    SlowDatabase,
    /// The endpoint's URL has changed, and the worker cannot render the delivery's new path.
    OutdatedPath,
    /// The endpoint's `send` is gated, and the worker has no gate.
    NoGate,
    /// The database was restored, and the gate needs a new capture of the repository.
    AwaitsCapture,
    /// The gate waits for the time-out of an earlier request that may still be running.
    AbandonedRequest,
    /// The gate has no current decision about the update.
    AwaitsDecision,
}
impl_sql_enum!(WaitReason);

impl WaitReason {
    /// A clause about the delivery, for people. It is also stored as the lane's `last_error`.
    pub fn description(self) -> &'static str {
        match self {
            Self::SlowDatabase => "the database responds too slowly",
            Self::OutdatedPath => {
                "its URL has changed, and only surehook serve or surehook worker can render the new one"
            }
            Self::NoGate => "only surehook serve or surehook worker can send for this endpoint",
            Self::AwaitsCapture => "it waits for a capture after the restore",
            Self::AbandonedRequest => "an abandoned request may still be running, so this one waits for its time-out",
            Self::AwaitsDecision => "it waits for the repository's server to confirm that it is the newest update",
        }
    }
}
