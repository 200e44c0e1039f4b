//! Shows why a delivery waits or failed, with a button for each suggested step.

use maud::{Html, html};
use surehook_app::deliveries::next_steps::Diagnosis;
use surehook_core::model::outcome::advice::Step;
use uuid::Uuid;

use super::ui::{self, Tone};
use super::{Visit, links};

pub(super) const OUT_OF_ORDER_QUESTION: &str =
    "Send this event after a newer one? The receiver may build or deploy the older commit.";

pub(super) fn panel(visit: &Visit, tone: Tone, diagnosis: &Diagnosis) -> Html {
    let content = html! {
        strong { (diagnosis.summary) }
        @if let Some(cause) = &diagnosis.cause { p { (cause.message) " " (ui::with_code(&cause.fix)) } }
        @if let Some(waiting) = &diagnosis.waiting { (ui::prose(&waiting.message)) }
        @for note in &diagnosis.notes { (ui::prose(note)) }
        div.row { @for action in &diagnosis.actions { (control(visit, action)) } }
    };
    ui::notice(tone, content)
}

fn control(visit: &Visit, action: &Step) -> Html {
    let label = action.label();
    let on_delivery = |id: &Uuid, verb: &str| format!("{}/{verb}", links::delivery(*id));
    let on_endpoint = |name: &str, verb: &str| format!("{}/{verb}", links::endpoint(name));
    let edit = |name: &str, label: &str| {
        let path = links::with_query(&on_endpoint(name, "edit"), [("back", visit.request.own_path())]);
        html! { a.button href=(path) { (label) } }
    };
    match action {
        Step::Explain { delivery_id } => html! { a.button href=(links::delivery(*delivery_id)) { (label) } },
        Step::Retry { delivery_id } => visit.button(&on_delivery(delivery_id, "retry"), label),
        Step::Dismiss { delivery_id } => visit.button(&on_delivery(delivery_id, "dismiss"), label),
        Step::Skip { delivery_id } => {
            visit.danger_button(&on_delivery(delivery_id, "skip"), label, "Skip this webhook? It will not be sent.")
        }
        Step::Replay { delivery_id, force: false } => {
            visit.form(&on_delivery(delivery_id, "replay"), html! { button.primary { (label) } })
        }
        Step::Replay { delivery_id, force: true } => {
            visit.danger_button(&on_delivery(delivery_id, "replay?force=on"), label, OUT_OF_ORDER_QUESTION)
        }
        Step::ShowEndpoint { endpoint } => edit(endpoint, "Edit the endpoint"),
        Step::SetSecret { endpoint } => edit(endpoint, label),
        Step::TestEndpoint { endpoint } => visit.button(&on_endpoint(endpoint, "test"), label),
        Step::ResumeEndpoint { endpoint } => visit.button(&on_endpoint(endpoint, "resume"), label),
        Step::AllowPrivate { endpoint } => visit.button(&on_endpoint(endpoint, "edit?allow_private=on"), label),
        Step::AcceptConflicts { endpoint } => visit.button(&on_endpoint(endpoint, "edit?conflict=success"), label),
        Step::SetUrl { endpoint, url } => {
            let path = links::with_query(&on_endpoint(endpoint, "edit"), [("url", url.as_str())]);
            visit.form(&path, html! { button data-confirm={ "Send all webhooks to " (url) "?" } { (label) } })
        }
        Step::CheckHealth => ui::code(&action.command()),
    }
}
