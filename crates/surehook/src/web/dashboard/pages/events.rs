//! Lists, searches and shows events. Repository tokens can use these pages.

use maud::{Markup, Render as _, html};
use serde::Deserialize as _;

use super::ui::{self, Field, Tone};
use super::{PageResult, Reply, Routes, Screen, Visit, deliveries, links, page, status};
use crate::app::deliveries::{DeliveryQuery, DeliveryStatus, DeliveryView};
use crate::app::events::{EventDetail, EventOutcome, EventQuery, EventView};
use crate::app::ids::Kind;
use crate::app::search::SearchQuery;
use crate::app::{AppError, Page};
use crate::model::event::PushEvent;

const COMMITS_SHOWN: usize = 20;

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/-/events", page(list))
        .route("/-/events/{id}", page(show))
        .route("/-/push", page(open_push))
        .route("/-/search", page(search))
}

pub(super) fn table(events: &[EventView]) -> Markup {
    let rows = html! {
        @for event in events {
            tr data-key=(event.event_id) {
                (status::event_cell(&links::event(event.event_id), &event.aggregate_name, &event.push, &event.event_type))
                td { div.row { (delivery_counts(event)) } }
                td { (ui::time(event.created_at)) }
            }
        }
    };
    ui::table("Events", &["Event", "Deliveries", "Recorded"], rows)
}

async fn list(visit: Visit) -> PageResult {
    let (events, params) = (matching(&visit).await?, visit.params());
    let screen = Screen::new("Events").subtitle("Every push, and whether its webhooks arrived.");
    Ok(screen.show_live(html! {
        (visit.filters(html! {
            (Field::new("repository", "Repository").input(params.text("repository")))
            (Field::new("ref", "Branch or tag").input(params.text("ref")))
            (Field::new("commit", "Commit").input(params.text("commit")))
        }))
        @if !events.items.is_empty() {
            (table(&events.items))
        } @else if visit.is_filtered() {
            (ui::empty("No matching events", html! { p { "Change the filters, or wait here for a matching push." } }))
        } @else {
            (ui::empty("No events yet", html! { p { "Push to a repository. The push appears here within seconds." } }))
        }
        (visit.pager(&events))
    }))
}

/// The target of the link that `git push` prints.
async fn open_push(visit: Visit) -> PageResult {
    Ok(Reply::redirect(match matching(&visit).await?.items.as_slice() {
        [event] => links::event(event.event_id),
        _ => links::with_query("events", visit.params().pairs()),
    }))
}

async fn matching(visit: &Visit) -> Result<Page<EventView>, AppError> {
    let [repository, ref_name, commit] = ["repository", "ref", "commit"].map(|name| visit.params().optional(name));
    visit.caller().events(EventQuery { repository, ref_name, commit, ..EventQuery::default() }, visit.page()).await
}

async fn search(visit: Visit) -> PageResult {
    let (caller, text) = (visit.caller(), visit.params().text("q"));
    let events = caller.search(SearchQuery { q: text.into() }, visit.page()).await?;
    if let ([event], false) = (events.items.as_slice(), visit.params().has("cursor")) {
        // A delivery's id leads to its timeline. Any other text fails to resolve.
        let delivery = caller.resolve_id(Kind::Delivery, text).await.ok().filter(|id| *id != event.event_id);
        return Ok(Reply::redirect(delivery.map_or_else(|| links::event(event.event_id), links::delivery)));
    }
    Ok(Screen::new(format!("Results for “{text}”")).show(html! {
        @if events.items.is_empty() {
            (ui::empty("Nothing found", html! {
                p { "Enter a whole branch or tag name, 7 or more digits of a commit, or 8 or more of an event or delivery id." }
                a.button href="events" { "Browse events" }
            }))
        } @else {
            (table(&events.items))
        }
        (visit.pager(&events))
    }))
}

async fn show(visit: Visit) -> PageResult {
    let EventDetail { event, endpoints, payload } = visit.caller().event(visit.id()?).await?;
    let query = DeliveryQuery { event_id: Some(event.event_id), ..DeliveryQuery::default() };
    let deliveries = visit.caller().deliveries(query, visit.page()).await?;
    let push = PushEvent::deserialize(&payload).ok();
    let screen = Screen::new(status::title(&event.push, &event.event_type))
        .parent("events", "Events")
        .subtitle(html! { (delivery_counts(&event)) (status::origin(&event.aggregate_name, &event.push)) });
    Ok(screen.show_live(html! {
        div.split {
            div.stack {
                (ui::card("Deliveries", delivery_table(&deliveries.items)))
                (visit.pager(&deliveries))
                (exclusions(&endpoints))
                @if let Some(push) = &push { (commits(push)) }
                (ui::collapsed("Payload", ui::body(&payload.to_string())))
            }
            (ui::card("Details", details(&event, push.as_ref())))
        }
    }))
}

fn delivery_counts(EventView { statuses, .. }: &EventView) -> Markup {
    let counts = [
        (DeliveryStatus::Failed, statuses.failed),
        (DeliveryStatus::Pending, statuses.pending),
        (DeliveryStatus::Published, statuses.published),
        (DeliveryStatus::Skipped, statuses.skipped),
        (DeliveryStatus::Cancelled, statuses.cancelled),
    ];
    html! {
        @for (status, count) in counts {
            @let (tone, word) = status::of_status(status);
            @if count > 0 { (ui::badge(tone, format!("{count} {word}"))) }
        }
        @if counts.iter().all(|(_, count)| *count == 0) { (ui::badge(Tone::Neutral, "No deliveries")) }
    }
}

fn delivery_table(deliveries: &[DeliveryView]) -> Markup {
    if deliveries.is_empty() {
        let advice = html! { p { "An endpoint receives an event only if it already exists and its filters match." } };
        return ui::empty("No endpoint has received this event", advice);
    }
    let rows = html! {
        @for delivery in deliveries {
            tr data-key=(delivery.delivery_id) {
                td {
                    a.row-link href=(links::delivery(delivery.delivery_id)) { (delivery.endpoint_name) }
                    small { (delivery.webhook_name) }
                }
                (deliveries::progress_cells(delivery))
            }
        }
    };
    ui::table("Deliveries", &["Endpoint", "Status", "Attempts", "Queued"], rows)
}

fn exclusions(endpoints: &[EventOutcome]) -> Markup {
    let reasons: Vec<_> = endpoints
        .iter()
        .filter_map(|outcome| Some((outcome.name.as_str(), ui::prose(outcome.reason.as_ref()?))))
        .collect();
    html! { @if !reasons.is_empty() { (ui::collapsed("Endpoints that did not receive it", ui::facts(reasons))) } }
}

fn commits(push: &PushEvent) -> Markup {
    let shown = push.commits.len().min(COMMITS_SHOWN);
    let omitted = push.total_commits.saturating_sub(shown as u64);
    let list = html! {
        ol.issues {
            @for commit in push.commits.iter().rev().take(shown) {
                li {
                    div.stack {
                        strong { (commit.title()) }
                        @if let Some((_, rest)) = commit.message.trim_end().split_once('\n') { p.message { (rest.trim()) } }
                        small { (commit.author.name) }
                    }
                    code.chip { (commit.id.get(..7).unwrap_or_default()) }
                }
            }
            @if omitted > 0 { li.muted { "and " (omitted) " more" } }
        }
    };
    html! { @if shown > 0 { (ui::card("Commits", list)) } }
}

fn details(event: &EventView, push: Option<&PushEvent>) -> Markup {
    let mut facts = vec![("Type", event.event_type.render()), ("Recorded", ui::local_time(event.created_at, "exact"))];
    if let Some(push) = push {
        facts.extend([
            ("Pusher", html! { @if let Some(pusher) = &push.pusher { (pusher.name) } }),
            ("Ref", html! { code { (push.name) } @if push.forced { " " (ui::badge(Tone::Warning, "Forced")) } }),
            ("Before", html! { @if !push.created { code { (push.before) } } }),
            ("After", html! { @if !push.deleted { code { (push.after) } } }),
            ("Sequence", push.sequence.render()),
        ]);
    }
    facts.push(("Event id", html! { code { (event.event_id) } }));
    ui::facts(facts)
}
