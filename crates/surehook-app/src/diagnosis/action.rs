//! The steps that a diagnosis can suggest.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::wording::shell_quote;

/// A suggested step, to be shown as a command or a button. `endpoint` is an endpoint's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(tag = "action", rename_all = "snake_case")]
pub enum Action {
    Explain { delivery_id: Uuid },
    Retry { delivery_id: Uuid },
    Skip { delivery_id: Uuid },
    Replay { delivery_id: Uuid, force: bool },
    Dismiss { delivery_id: Uuid },
    ShowEndpoint { endpoint: String },
    TestEndpoint { endpoint: String },
    ResumeEndpoint { endpoint: String },
    SetUrl { endpoint: String, url: String },
    SetSecret { endpoint: String },
    AllowPrivate { endpoint: String },
    AcceptConflicts { endpoint: String },
    CheckHealth,
}

impl Action {
    pub fn label(&self) -> &'static str {
        match self {
            Self::Explain { .. } => "Inspect that delivery",
            Self::Retry { .. } => "Retry now",
            Self::Skip { .. } => "Skip without delivering",
            Self::Replay { force: false, .. } => "Replay",
            Self::Replay { force: true, .. } => "Replay out of order",
            Self::Dismiss { .. } => "Dismiss",
            Self::ShowEndpoint { .. } => "Review the endpoint",
            Self::TestEndpoint { .. } => "Send a test request",
            Self::ResumeEndpoint { .. } => "Resume the endpoint",
            Self::SetUrl { .. } => "Use the new URL",
            Self::SetSecret { .. } => "Set the secret",
            Self::AllowPrivate { .. } => "Allow private addresses",
            Self::AcceptConflicts { .. } => "Treat 409 as delivered",
            Self::CheckHealth => "Check the installation",
        }
    }

    /// The shell command for this step. Valid endpoint names need no quoting.
    pub fn command(&self) -> String {
        let arguments = match self {
            Self::Explain { delivery_id } => format!("delivery explain {delivery_id}"),
            Self::Skip { delivery_id } => format!("delivery skip {delivery_id}"),
            Self::Retry { delivery_id } | Self::Replay { delivery_id, force: false } => {
                format!("delivery redeliver {delivery_id}")
            }
            Self::Replay { delivery_id, force: true } => format!("delivery redeliver {delivery_id} --force"),
            Self::Dismiss { delivery_id } => format!("dlq dismiss {delivery_id}"),
            Self::ShowEndpoint { endpoint } => format!("endpoint show {endpoint}"),
            Self::TestEndpoint { endpoint } => format!("endpoint test {endpoint}"),
            Self::ResumeEndpoint { endpoint } => format!("endpoint resume {endpoint}"),
            Self::SetUrl { endpoint, url } => format!("endpoint set {endpoint} --url {}", shell_quote(url)),
            Self::SetSecret { endpoint } => format!("endpoint set {endpoint} --secret-file -"),
            Self::AllowPrivate { endpoint } => format!("endpoint set {endpoint} --allow-private true"),
            Self::AcceptConflicts { endpoint } => format!("endpoint set {endpoint} --conflict success"),
            Self::CheckHealth => "doctor".into(),
        };
        format!("surehook {arguments}")
    }
}
