//! The history of a delivery, from its event through each attempt to the next step.

use maud::{Html, html};
use surehook_app::deliveries::{AttemptView, DeliveryStatus, DeliveryView};
use surehook_app::outcomes::EndpointProgress;
use surehook_app::views::mask::Mask;
use surehook_app::wording::status_line;

use super::ui::{self, Icon, Tone};
use super::{links, status};

/// A long outage causes hundreds of attempts.
const ATTEMPTS_SHOWN: usize = 50;

pub(super) fn of_delivery(delivery: &DeliveryView, attempts: &[AttemptView], progress: &EndpointProgress) -> Html {
    let (omitted, shown) = attempts.split_at(attempts.len().saturating_sub(ATTEMPTS_SHOWN));
    // A delivery that was only withheld before is sent for the first time.
    let first_seq = attempts.iter().find(|attempt| !attempt.is_withheld).map(|attempt| attempt.seq);
    html! {
        ol.timeline {
            (start(delivery, attempts))
            @if !omitted.is_empty() {
                (entry("omitted", Tone::Neutral, Icon::List, html! { h3 { "Earlier attempts" } },
                    ui::prose(&format!("List them with: surehook delivery show {}", delivery.delivery_id))))
            }
            @for (index, made) in shown.iter().enumerate() {
                (attempt(made, Some(made.seq) != first_seq, index + 1 == shown.len()))
            }
            @if delivery.status == DeliveryStatus::Pending { (next_step(progress)) }
        }
    }
}

fn start(delivery: &DeliveryView, attempts: &[AttemptView]) -> Html {
    // A delivery that was queued again has that later time.
    let is_requeued = delivery.replay || attempts.iter().any(|attempt| attempt.seq != delivery.seq);
    let heading = html! {
        h3 { @if let Some(name) = delivery.push.short_ref() { "Pushed to " (name) } @else { "Event recorded" } }
        @if !is_requeued { small { "Queued " (ui::local_time(delivery.created_at, "exact")) } }
    };
    let title = status::title(delivery.source(), &delivery.push, &delivery.webhook_name);
    entry("event", Tone::Busy, Icon::Commit, heading, html! { a href=(links::event(delivery.event_id)) { (title) } })
}

fn attempt(attempt: &AttemptView, is_replay: bool, is_latest: bool) -> Html {
    let tone = match attempt.ends.as_ref().and_then(surehook_app::OpenEnum::known) {
        Some(DeliveryStatus::Published) => Tone::Good,
        Some(DeliveryStatus::Failed) => Tone::Bad,
        Some(_) => Tone::Neutral,
        None => Tone::Warning,
    };
    let status = attempt.status_code.map(status_line);
    let heading = html! {
        h3 {
            @match attempt.number() {
                Some(number) if is_replay => { "Replay attempt " (number) ": " (attempt.outcome_label()) }
                Some(number) => { "Attempt " (number) ": " (attempt.outcome_label()) }
                None => (ui::label(attempt.outcome_label())),
            }
        }
        @if let Some(status) = &status { (ui::badge(tone, status)) }
        small {
            @if attempt.number().is_some() { (ui::duration(attempt.duration_ms.into())) " · " }
            (ui::local_time(attempt.started_at, "exact"))
        }
    };
    let content = html! {
        @if let Some(error) = attempt.error.as_ref().filter(|_| attempt.error != status) { p.muted { (ui::masked(error)) } }
        @let body = Mask::Hide.text(attempt.response_body.as_deref().unwrap_or_default());
        @if let Some(status) = status.as_ref().filter(|_| !body.is_empty() || !attempt.response_headers.is_empty()) {
            details open[is_latest] {
                summary { "Response" }
                div.stack { (ui::http_message(status, &attempt.response_headers, &body)) }
            }
        }
    };
    entry(&attempt.started_at.to_string(), tone, tone.icon(), heading, content)
}

fn next_step(waiting: &EndpointProgress) -> Html {
    let heading = html! { h3 { (ui::label(&waiting.word)) } };
    entry("next", Tone::Neutral, Icon::Clock, heading, html! { p.muted { (waiting.shown_detail()) } })
}

fn entry(key: &str, tone: Tone, icon: Icon, heading: Html, content: Html) -> Html {
    html! { li data-key=(key) { (ui::symbol(tone, icon)) div.stack { div.row { (heading) } (content) } } }
}
