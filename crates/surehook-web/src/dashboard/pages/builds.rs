//! Lists the builds that endpoints expect, and redelivers or dismisses missing ones.

use maud::{Markup, html};
use surehook_app::expectations::{self, BuildQuery, DismissBuilds, ExpectationState, ExpectedBuildView};
use surehook_app::wording::count;
use surehook_core::model::state::StateWord as _;

use super::ui::{self, Field, Tone};
use super::{PageResult, Routes, Screen, Visit, action, links, page};

const STATES: &[(&str, &str)] = &[
    ("", "All"),
    ("missing", "Missing"),
    ("expected", "Expected or queued"),
    ("running", "Running"),
    ("dismissed", "Dismissed or unconfirmed"),
];

pub(super) fn routes() -> Routes {
    Routes::new().route("/-/builds", page(list)).route("/-/builds/dismiss", action(dismiss))
}

async fn list(visit: Visit) -> PageResult {
    let app = visit.admin()?;
    let params = visit.params();
    let found = async {
        let state = params.typed("state")?;
        let since = params.time("since")?;
        let until = params.time("until")?;
        let query = BuildQuery { state, endpoint: params.optional("endpoint"), since, until };
        expectations::list(app, query, visit.page()).await
    };
    let found = found.await;
    let name = params.text("endpoint");
    let has_missing = found.iter().flat_map(|page| &page.items).any(|build| build.state == ExpectationState::Missing);
    let screen = Screen::new("Builds")
        .subtitle("Pushes and pull requests to endpoints that expect a commit status.")
        .actions(html! {
            (visit.tabs("state", STATES))
            // It would also dismiss the builds outside a time range.
            @if has_missing && !name.is_empty() && !params.has("since") && !params.has("until") {
                @let path = links::with_query("builds/dismiss", [("endpoint", name)]);
                (visit.danger_button(&path, "Dismiss all", &format!("Dismiss all missing builds of {name}?")))
            }
        });
    let fields = html! {
        input type="hidden" name="state" value=(params.text("state"));
        (Field::new("endpoint", "Endpoint").input(name))
    };
    visit.list(screen, fields, found, |builds| html! {
        @if builds.is_empty() {
            (ui::empty("No builds", html! { p { "To be alerted when a push is not built, set an endpoint's expected status." } }))
        } @else {
            @let rows = html! { @for build in builds { (row(&visit, build)) } };
            (ui::table("Builds", &["Push", "Endpoint", "State", "Delivered", "Started", "Actions"], rows))
        }
    })
}

async fn dismiss(visit: Visit) -> PageResult {
    let form = visit.params();
    let request = DismissBuilds { endpoint: form.text("endpoint").to_owned(), event_id: form.typed("event")? };
    let dismissed = expectations::dismiss(visit.admin()?, request).await?.dismissed;
    Ok(visit.done(format!("Dismissed {}.", count(dismissed, "missing build", "missing builds"))))
}

fn row(visit: &Visit, build: &ExpectedBuildView) -> Markup {
    let tone = match build.state {
        ExpectationState::Missing => Tone::Bad,
        ExpectationState::Expected | ExpectationState::Running => Tone::Busy,
        ExpectationState::Finished | ExpectationState::Dismissed => Tone::Neutral,
    };
    let endpoint = ("endpoint", build.endpoint_name.as_str());
    let delivery = links::delivery(build.delivery_id);
    let event = build.event_id.to_string();
    html! {
        tr {
            td {
                a href=(links::event(build.event_id)) { (build.repository) " " code { (format!("{:.8}", build.commit)) } }
                small { (build.subject()) }
            }
            td { a href=(links::with_query("builds", [endpoint])) { (build.endpoint_name) } }
            td {
                (ui::badge(tone, ui::label(build.word())))
                @if build.is_queued { small { "behind " (count(build.builds_ahead, "earlier build", "earlier builds")) } }
                @if let Some(reason) = build.explanation() { small { (reason) } }
            }
            td {
                a href=(delivery) { @if build.is_sent { (ui::time(build.delivered_at)) } @else { "Not sent" } }
                @if !build.is_sent { small { "Pushed " (ui::time(build.pushed_at)) } }
                @else if build.rescued_at.is_some() { small { "Rescue" } }
            }
            td { (ui::time_or(build.started_at, "No status")) }
            td {
                @if build.state == ExpectationState::Missing {
                    div.row {
                        @if build.can_redeliver { (visit.button(&format!("{delivery}/redeliver"), "Redeliver")) }
                        (visit.button(&links::with_query("builds/dismiss", [endpoint, ("event", event.as_str())]), "Dismiss"))
                    }
                }
            }
        }
    }
}
