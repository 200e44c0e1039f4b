//! The history of a delivery, from its event through each attempt to the next step.

use maud::{Markup, html};

use super::ui::{self, Icon, Tone};
use super::{links, status};
use crate::app::deliveries::{AttemptView, DeliveryStatus, DeliveryView};
use crate::app::mask::Mask;

/// A long outage causes hundreds of attempts.
const ATTEMPTS_SHOWN: usize = 50;

pub(super) fn of_delivery(delivery: &DeliveryView, attempts: &[AttemptView]) -> Markup {
    let (omitted, shown) = attempts.split_at(attempts.len().saturating_sub(ATTEMPTS_SHOWN));
    html! {
        ol.timeline {
            (start(delivery))
            @if !omitted.is_empty() {
                (entry("omitted", Tone::Neutral, Icon::List, html! { h3 { "Earlier attempts" } },
                    ui::prose(&format!("List them with: surehook delivery show {}", delivery.delivery_id))))
            }
            @for (index, made) in shown.iter().enumerate() {
                (attempt(made, made.seq != attempts[0].seq, index + 1 == shown.len()))
            }
            @if delivery.status == DeliveryStatus::Pending { (next_step(delivery)) }
        }
    }
}

fn start(delivery: &DeliveryView) -> Markup {
    let heading = html! {
        h3 { @if let Some(name) = delivery.push.short_ref() { "Pushed to " (name) } @else { "Event recorded" } }
        // A replay has its own, later time.
        @if !delivery.replay { small { "Queued " (ui::local_time(delivery.created_at, "exact")) } }
    };
    let title = status::title(&delivery.push, &delivery.webhook_name);
    entry("event", Tone::Busy, Icon::Commit, heading, html! { a href=(links::event(delivery.event_id)) { (title) } })
}

fn attempt(attempt: &AttemptView, is_replay: bool, is_latest: bool) -> Markup {
    let tone = match attempt.ends.as_deref() {
        Some("published") => Tone::Good,
        Some("failed") => Tone::Bad,
        Some(_) => Tone::Neutral,
        None => Tone::Warning,
    };
    let status = attempt.status_code.map(status_line);
    let heading = html! {
        h3 { @if is_replay { "Replay attempt " } @else { "Attempt " } (attempt.attempt) ": " (attempt.outcome_label()) }
        @if let Some(status) = &status { (ui::badge(tone, status)) }
        small { (ui::duration(attempt.duration_ms.into())) " · " (ui::local_time(attempt.started_at, "exact")) }
    };
    let content = html! {
        @if let Some(error) = attempt.error.as_ref().filter(|_| attempt.error != status) { p.muted { (ui::masked(error)) } }
        @if let Some(body) = attempt.response_body.as_ref().filter(|body| !body.is_empty()) {
            details open[is_latest] { summary { "Response" } (ui::body(&Mask::Hide.text(body))) }
        }
    };
    entry(&attempt.started_at.to_string(), tone, tone.icon(), heading, content)
}

fn status_line(code: i32) -> String {
    let reason = u16::try_from(code).ok().and_then(|code| http::StatusCode::from_u16(code).ok()?.canonical_reason());
    reason.map_or_else(|| format!("HTTP {code}"), |reason| format!("HTTP {code} {reason}"))
}

fn next_step(delivery: &DeliveryView) -> Markup {
    let heading = match delivery.next_attempt_at {
        Some(at) => html! { h3 { "Next attempt due " (ui::time(at)) } small { (ui::local_time(at, "exact")) } },
        None if delivery.is_head => html! { h3 { "First in the queue" } },
        None => html! { h3 { "Waiting for earlier deliveries" } },
    };
    entry("next", Tone::Neutral, Icon::Clock, heading, html! {})
}

fn entry(key: &str, tone: Tone, icon: Icon, heading: Markup, content: Markup) -> Markup {
    html! { li data-key=(key) { (ui::symbol(tone, icon)) div.stack { div.row { (heading) } (content) } } }
}
