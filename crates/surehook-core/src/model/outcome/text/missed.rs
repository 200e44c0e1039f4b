//! The words for the webhook of a missing build.

use crate::model::outcome::missed::{CiResponse, WebhookOutcome};

/// A sentence without a final period. `None` if it was delivered, and the response has expired.
pub(crate) fn webhook(outcome: &WebhookOutcome) -> Option<String> {
    let reason = match outcome {
        WebhookOutcome::Delivered(response) => return response.as_ref().map(describe_response),
        WebhookOutcome::Undelivered => {
            return Some("surehook tried to send the webhook, but it was not delivered".into());
        }
        WebhookOutcome::NeverSent => "the endpoint only alerts",
        WebhookOutcome::AwaitsPass => "the endpoint deploys only a commit that has passed",
        WebhookOutcome::Unneeded => "the build had started",
        WebhookOutcome::Withheld(Some(obstacle)) => obstacle.describe(),
        WebhookOutcome::Withheld(None) => "it could repeat a build or cancel a newer one",
    };
    Some(format!("surehook sent no webhook, because {reason}"))
}

fn describe_response(response: &CiResponse) -> String {
    let sent = if response.is_to_rescue { ", which surehook sent after the first deadline," } else { "" };
    let answer = format!("The CI server answered the webhook{sent} with HTTP {}", response.status);
    if response.excerpt.is_empty() { answer } else { format!("{answer}: \"{}\"", response.excerpt) }
}
