//! The words and colors by which every page shows states and pushes.

use maud::{Markup, html};
use surehook_app::deliveries::progress::ProgressState;
use surehook_app::deliveries::{DeliveryStatus, DeliveryView};
use surehook_app::endpoints::EndpointHealth;
use surehook_app::pushes::PushSummary;

use super::ui::{self, Tone};

pub(super) fn of_status(status: DeliveryStatus) -> (Tone, &'static str) {
    match status {
        DeliveryStatus::Pending => (Tone::Busy, "pending"),
        DeliveryStatus::Published => (Tone::Good, "delivered"),
        DeliveryStatus::Failed => (Tone::Bad, "failed"),
        DeliveryStatus::Skipped => (Tone::Neutral, "skipped"),
        DeliveryStatus::Cancelled => (Tone::Neutral, "cancelled"),
    }
}

pub(super) fn of_delivery(delivery: &DeliveryView) -> (Tone, &'static str) {
    match delivery.status {
        DeliveryStatus::Pending if delivery.replay => (Tone::Busy, "replaying"),
        DeliveryStatus::Pending if delivery.attempts > 0 => (Tone::Warning, "retrying"),
        status => of_status(status),
    }
}

pub(super) fn delivery_badge(delivery: &DeliveryView) -> Markup {
    let (tone, word) = of_delivery(delivery);
    ui::badge(tone, ui::label(word))
}

pub(super) fn progress_tone(state: ProgressState) -> Tone {
    match state {
        ProgressState::Filtered | ProgressState::NotSent => Tone::Neutral,
        ProgressState::Queued | ProgressState::Waiting | ProgressState::Running => Tone::Busy,
        ProgressState::Paused | ProgressState::Blocked | ProgressState::Retrying | ProgressState::Superseded => {
            Tone::Warning
        }
        ProgressState::Delivered | ProgressState::Passed => Tone::Good,
        ProgressState::Undelivered | ProgressState::Failed | ProgressState::Missing => Tone::Bad,
    }
}

pub(super) fn health_tone(health: EndpointHealth) -> Tone {
    match health {
        EndpointHealth::Healthy => Tone::Good,
        EndpointHealth::Blocked | EndpointHealth::Failing => Tone::Bad,
        EndpointHealth::Delayed | EndpointHealth::Degraded => Tone::Warning,
        EndpointHealth::New => Tone::Busy,
        EndpointHealth::Paused | EndpointHealth::Removed => Tone::Neutral,
    }
}

pub(super) fn health_badge(health: EndpointHealth) -> Markup {
    ui::badge(health_tone(health), ui::label(&health.to_string()))
}

/// The subject of a push's commit, or `event_type` for another event.
pub(super) fn title(push: &PushSummary, event_type: &str) -> String {
    match (&push.subject, push.short_ref()) {
        (Some(subject), _) if !subject.trim().is_empty() => subject.clone(),
        (_, Some(name)) if push.commit.is_some() => format!("Push to {name}"),
        (_, Some(name)) if push.sequence.is_some() => format!("Deleted {name}"),
        _ => event_type.to_owned(),
    }
}

/// The repository, ref and commit.
pub(super) fn origin(repository: &str, push: &PushSummary) -> Markup {
    html! {
        span {
            bdi { (repository) }
            @if let Some(name) = push.short_ref() { " · " bdi { (name) } }
            @if let Some(commit) = push.short_commit() { " · " code { (commit) } }
        }
    }
}

/// The first cell of a row about an event. The whole row links to `path`.
pub(super) fn event_cell(path: &str, repository: &str, push: &PushSummary, event_type: &str) -> Markup {
    html! { td { a.row-link href=(path) { (title(push, event_type)) } small { (origin(repository, push)) } } }
}
