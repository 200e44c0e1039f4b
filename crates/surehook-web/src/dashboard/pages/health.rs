//! Shows the health of an endpoint or a repository, and the problems behind it.

use maud::{Html, html};
use surehook_app::health::{self, HealthProblem, HealthState};
use surehook_core::model::alerts::problem::Kind;

use super::links;
use super::ui::{self, Tone};

pub(super) fn tone(health: HealthState, problems: &[HealthProblem]) -> Tone {
    match health {
        _ if problems.iter().any(HealthProblem::is_urgent) => Tone::Bad,
        HealthState::Blocked => Tone::Bad,
        HealthState::Failing | HealthState::Delayed | HealthState::Degraded => Tone::Warning,
        HealthState::Paused | HealthState::Removed => Tone::Neutral,
        HealthState::New => Tone::Busy,
        HealthState::Healthy => Tone::Good,
    }
}

pub(super) fn badge(health: HealthState, problems: &[HealthProblem]) -> Html {
    ui::badge(tone(health, problems), ui::label(&health.to_string()))
}

/// A table cell with the badge and its causes.
pub(super) fn cell(health: HealthState, problems: &[HealthProblem]) -> Html {
    let causes = health::causes(problems);
    html! { td { (badge(health, problems)) @if !causes.is_empty() { small { (ui::label(&causes)) } } } }
}

/// The problems that are not notices. `subject` is the query parameter that selects the endpoint or repository in a list.
pub(super) fn panel<'a>(problems: impl IntoIterator<Item = &'a HealthProblem>, subject: (&str, &str)) -> Html {
    let items = Vec::from_iter(problems.into_iter().filter(|problem| !problem.is_notice()));
    html! {
        @if !items.is_empty() {
            (ui::card("Needs attention", html! { ul.issues { @for problem in items { (item(problem, subject)) } } }))
        }
    }
}

fn item(problem: &HealthProblem, subject: (&str, &str)) -> Html {
    let deliveries = |status: &str| links::with_query("deliveries", [subject, ("status", status)]);
    let endpoint = Some(subject).filter(|(parameter, _)| *parameter == "endpoint");
    let (path, label) = match Kind::parse(&problem.kind) {
        Some(Kind::BuildMissing) => {
            (links::with_query("builds", [("state", "missing")].into_iter().chain(endpoint)), "Review builds")
        }
        Some(Kind::DeadLetters) => (deliveries("failed"), "Review dead letters"),
        Some(Kind::OldestPending | Kind::CircuitOpen) => (deliveries("pending"), "See deliveries"),
        Some(Kind::EndpointFailing) => (deliveries(""), "See deliveries"),
        _ => ("alerts".to_owned(), "See alerts"),
    };
    let tone = if problem.is_urgent() { Tone::Bad } else { Tone::Warning };
    let description = html! { strong { (ui::label(&problem.kind)) } (ui::problem_details(&problem.details, &[])) };
    ui::issue(&problem.kind, tone, description, html! { a.button href=(path) { (label) } })
}
