//! Recognizes the attempt that ended a delivery. Pure.

use surehook_outbox::store::operate::{Attempt, DeliveryStatus};

/// Whether this attempt delivered its webhook.
pub fn has_delivered(attempt: &Attempt) -> bool {
    attempt.ends.as_deref() == Some(DeliveryStatus::Published.into())
}

/// Whether this attempt skipped its webhook because of the endpoint's `send`. A worker skips for no other reason.
pub(crate) fn has_withheld(attempt: &Attempt) -> bool {
    attempt.ends.as_deref() == Some(DeliveryStatus::Skipped.into()) && attempt.worker.is_some()
}
