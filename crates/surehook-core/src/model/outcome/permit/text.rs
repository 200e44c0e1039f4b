//! The sentences of a refusal.

use super::Refusal;
use crate::model::outcome::text::refusal;

impl Refusal {
    /// What was refused, and why.
    pub fn message(&self) -> String {
        match self {
            Self::NoUrl { endpoint } => format!("Endpoint {endpoint} has no URL, and only alerts."),
            Self::Delivery { delivery_id, reason, .. } => refusal::message(*delivery_id, reason),
            Self::Endpoint { endpoint, reason } => reason.message(endpoint),
        }
    }

    /// What to do instead.
    pub fn hint(&self) -> String {
        match self {
            Self::NoUrl { endpoint } => format!(
                "Start the build in the CI server, or add a URL with: surehook endpoint set {endpoint} --url URL"
            ),
            Self::Delivery { delivery_id, reason, instead } => refusal::hint(*delivery_id, reason, instead),
            Self::Endpoint { endpoint, reason } => reason.hint(endpoint),
        }
    }
}
