//! Lists and shows deliveries, and acts on one. Repository tokens see only their states.

use maud::{Html, ToHtml as _, html};
use surehook_app::deliveries::replay::{self, ReplayOptions};
use surehook_app::deliveries::{self, AttemptView, DeliveryQuery, DeliveryStatus, DeliveryView};
use surehook_app::endpoints::probe::TestRequest;
use surehook_app::pushes::progress::ProgressState;
use surehook_app::views::mask::Mask;
use surehook_app::{self as app, AppError, ErrorKind, Page};
use surehook_core::model::outcome::advice::Redelivery;
use surehook_core::model::state::StateWord as _;
use uuid::Uuid;

use super::ui::{self, Field, Tone};
use super::{PageResult, Reply, Routes, Screen, Visit, action, dead_letters, diagnosis, links, page, status, timeline};

const STATUSES: [DeliveryStatus; 5] = [
    DeliveryStatus::Pending,
    DeliveryStatus::Published,
    DeliveryStatus::Failed,
    DeliveryStatus::Skipped,
    DeliveryStatus::Cancelled,
];

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/-/deliveries", page(list))
        .route("/-/deliveries/{id}", page(show))
        .route("/-/deliveries/{id}/retry", action(retry))
        .route("/-/deliveries/{id}/skip", action(skip))
        .route("/-/deliveries/{id}/replay", action(replay))
        .route("/-/deliveries/{id}/redeliver", action(redeliver))
        .route("/-/deliveries/{id}/dismiss", action(dismiss))
}

pub(super) fn table(deliveries: &[DeliveryView]) -> Html {
    let rows = html! {
        @for delivery in deliveries {
            @let path = links::delivery(delivery.delivery_id);
            @let error = delivery.failure().filter(|_| delivery.status != DeliveryStatus::Published);
            tr data-key=(delivery.delivery_id) {
                (status::event_cell(&path, delivery.source(), &delivery.push, &delivery.webhook_name))
                td { (delivery.endpoint_name) }
                td { (status::delivery_badge(delivery)) @if let Some(error) = error { small { (ui::masked(error)) } } }
                td { (delivery.attempts) }
                td { (ui::time(delivery.created_at)) }
            }
        }
    };
    ui::table("Deliveries", &["Event", "Endpoint", "Status", "Attempts", "Queued"], rows)
}

async fn list(visit: Visit) -> PageResult {
    let params = visit.params();
    let chosen = params.typed::<DeliveryStatus>("status").ok().flatten().map_or("", DeliveryStatus::as_str);
    let labels = STATUSES.map(|status| (status.as_str(), ui::label(status.word())));
    let mut options = vec![("", "Any")];
    options.extend(labels.iter().map(|(value, label)| (*value, label.as_str())));
    let screen = Screen::new("Deliveries").subtitle("One webhook for each event and endpoint.");
    let fields = html! {
        (Field::new("status", "Status").select(chosen, &options))
        (Field::new("repository", "Repository").input(params.text("repository")))
        @if visit.is_admin() || params.has("endpoint") { (Field::new("endpoint", "Endpoint").input(params.text("endpoint"))) }
        @if visit.is_admin() { (Field::new("owner", "Owner").input(params.text("owner"))) }
        (super::events::type_and_aggregate_fields(&visit))
        (Field::new("commit", "Commit").input(params.text("commit")))
        @if params.has("event") { (Field::new("event", "Event id").input(params.text("event"))) }
    };
    visit.list(screen, fields, matching(&visit).await, |deliveries| {
        html! {
            @if !deliveries.is_empty() {
                (table(deliveries))
            } @else if visit.is_filtered() {
                (ui::empty("No matching deliveries", html! { p { "Change or clear the filters." } }))
            } @else {
                (ui::empty("No deliveries yet", html! { p { "Push to a repository that an endpoint subscribes to." } }))
            }
        }
    })
}

async fn matching(visit: &Visit) -> Result<Page<DeliveryView>, AppError> {
    let params = visit.params();
    let [endpoint, owner, event_type, repository, aggregate_id] =
        ["endpoint", "owner", "event_type", "repository", "aggregate_id"].map(|name| params.optional(name));
    let commit = params.commit("commit")?;
    let status = params.typed("status")?;
    let since = params.time("since")?;
    let until = params.time("until")?;
    let event_id = params.typed("event")?;
    let query =
        DeliveryQuery { status, endpoint, owner, event_type, repository, aggregate_id, event_id, commit, since, until };
    visit.caller().deliveries(query, visit.page()).await
}

async fn show(visit: Visit) -> PageResult {
    let id = visit.id()?;
    let Ok(app) = visit.admin() else {
        let detail = visit.caller().delivery(id).await?;
        return Ok(screen(&detail.delivery, None)
            .show_live(history(&visit, &detail.delivery, &detail.attempt_list, None).await?));
    };
    let explanation = match deliveries::explain(app, id).await {
        Err(error) if error.kind == ErrorKind::NotFound => {
            return dead_letters::show_retained(&visit).await.or(Err(error));
        }
        explanation => explanation?,
    };
    let delivery = &explanation.delivery;
    let request = deliveries::request(app, delivery).await?;
    let history = history(&visit, delivery, &explanation.attempts, request).await?;
    // The diagnosis has the buttons for the other states.
    let actions =
        html! { @for redelivery in &explanation.redeliveries { (redelivery_button(&visit, id, *redelivery)) } };
    let build = explanation.build.as_ref().map(|build| build.state);
    let tone = match &explanation.build {
        Some(build) if build.is_inconclusive => Tone::Neutral,
        Some(build) => status::progress_tone(build.state),
        None => status::of_delivery(delivery).0,
    };
    Ok(screen(delivery, build).actions(actions).show_live(html! {
        (diagnosis::panel(&visit, tone, &explanation.diagnosis))
        (history)
    }))
}

pub(super) fn redelivery_button(visit: &Visit, delivery_id: Uuid, redelivery: Redelivery) -> Html {
    let path = format!("{}/redeliver", links::delivery(delivery_id));
    match redelivery {
        Redelivery::SameId => visit.button(&path, "Redeliver"),
        Redelivery::NewId => visit.button(&format!("{path}?new_id=on"), "Redeliver with a new id"),
        Redelivery::OutOfOrder => {
            let path = format!("{path}?force=on&new_id=on");
            visit.danger_button(&path, "Redeliver out of order", diagnosis::OUT_OF_ORDER_QUESTION)
        }
    }
}

fn screen(delivery: &DeliveryView, build: Option<ProgressState>) -> Screen {
    Screen::new(format!("Delivery to {}", delivery.endpoint_name)).parent("deliveries", "Deliveries").subtitle(html! {
        (status::delivery_badge(delivery))
        @if build == Some(ProgressState::Missing) { (ui::badge(Tone::Bad, "Build missing")) }
        (status::origin(delivery.source(), &delivery.push))
    })
}

async fn history(
    visit: &Visit,
    delivery: &DeliveryView,
    attempts: &[AttemptView],
    request: Option<TestRequest>,
) -> Result<Html, AppError> {
    let progress = visit.caller().delivery_progress(delivery.delivery_id).await?;
    let endpoint = visit.is_admin().then(|| links::endpoint(delivery.endpoint_id));
    let details = ui::facts([
        ("Endpoint", html! { a href=[endpoint] { (delivery.endpoint_name) } }),
        ("URL", html! { @if visit.is_admin() { (Mask::Hide.url(&delivery.webhook_url)) } }),
        ("Webhook", delivery.webhook_name.to_html()),
        ("Attempts", delivery.attempts.to_html()),
        ("Delivery id", html! { code { (delivery.delivery_id) } }),
    ]);
    Ok(html! {
        div.split {
            div.stack {
                (ui::card("Timeline", timeline::of_delivery(delivery, attempts, &progress)))
                @if let Some(request) = request {
                    (ui::collapsed("Request", html! {
                        small { "The stored body, with the endpoint's current URL and headers." }
                        (ui::http_message(&format!("POST {}", request.url), &request.headers, &request.body))
                    }))
                }
            }
            (ui::card("Details", details))
        }
    })
}

async fn retry(visit: Visit) -> PageResult {
    let retried = deliveries::retry(visit.admin()?, visit.id()?).await?;
    Ok(report(visit.back(), "Requested an immediate retry.", retried.obstacle))
}

async fn skip(visit: Visit) -> PageResult {
    deliveries::skip(visit.admin()?, visit.id()?, false).await?;
    Ok(visit.done("Skipped the delivery."))
}

async fn replay(visit: Visit) -> PageResult {
    let options = ReplayOptions { force: visit.params().has("force"), new_id: false };
    let queued = replay::one(visit.admin()?, visit.id()?, options).await?;
    Ok(report(&links::delivery(queued.delivery_id), "Queued the replay.", queued.obstacle))
}

async fn redeliver(visit: Visit) -> PageResult {
    let options = ReplayOptions { force: visit.params().has("force"), new_id: visit.params().has("new_id") };
    let queued = replay::redeliver(visit.admin()?, visit.id()?, options).await?;
    if queued.result == "due" {
        return Ok(report(visit.back(), "It is still pending. Requested an immediate retry.", queued.obstacle));
    }
    if queued.delivery_id == queued.redelivery_of {
        return Ok(report(visit.back(), "Queued the webhook again, with the same id.", queued.obstacle));
    }

    // The page of the original would not show the new delivery.
    let is_from_original = visit.back() == links::delivery(queued.redelivery_of);
    let next = if is_from_original { links::delivery(queued.delivery_id) } else { visit.back().to_owned() };
    Ok(report(&next, "Queued the webhook again, with a new id.", queued.obstacle))
}

/// Confirms an action with its effect, or else with what keeps it from having one.
fn report(next: &str, effect: &str, obstacle: Option<String>) -> Reply {
    let message = match obstacle {
        Some(obstacle) => format!("The webhook is queued, but cannot be sent now. {obstacle}"),
        None => effect.to_owned(),
    };
    Reply::done(next, message, Vec::new())
}

async fn dismiss(visit: Visit) -> PageResult {
    app::deliveries::dead_letters::dismiss(visit.admin()?, visit.id()?).await?;
    Ok(visit.done("Dismissed the dead letter."))
}
