//! The tabs and the menu that filter the list of pushes by the result of a build.

use maud::{Html, html};
use surehook_app::pushes::build_list::BuildFilter;

use super::ui::{self, Icon};
use super::{Params, links};

/// The value of `state`, and its explanation. The menu is the fifth tab, which fills the width of a phone.
const TABS: &[(&str, &str)] = &[
    ("", "Every push and pull request, and what became of it."),
    ("failed", "The CI reported a failure or an error."),
    ("missing", "The CI did not report in time, and still has not."),
    ("running", "The build has started, and has no result yet."),
];
const MENU: &[(&str, &str)] = &[
    ("waiting", "The build has yet to start."),
    ("passed", "The build of this commit succeeded."),
    ("cancelled", "The build was stopped in the CI."),
    ("covered", "The CI built a later commit instead."),
    ("no_build", "No build is needed, as with [skip ci]."),
    ("unconfirmed", "It is unclear whether a build will come."),
    ("late", "The build was missing, and then ran for this push or a later one."),
    ("never_built", "The build is still missing, or was dismissed."),
    ("rescued", "surehook sent the lost webhook, and the build started."),
];
/// The states that only a link selects.
const UNLISTED: &[(&str, &str)] =
    &[("seen", "The CI has reported a status."), ("missed", "The build is missing, or once was.")];
/// The filters that stay when the state changes.
const KEPT_FILTERS: [&str; 6] = ["endpoint", "repository", "ref", "commit", "since", "until"];

pub(super) fn render(params: &Params, selected: &str) -> Html {
    let current = |state: &str| (state == selected).then_some("true");
    let is_tab_selected = TABS.iter().any(|(state, _)| *state == selected);

    html! {
        nav.tabs aria-label="Builds" {
            @for (state, meaning) in TABS {
                a href=(link(params, state)) title=(meaning) aria-current=[current(state)] { (label(state)) }
            }
            details.menu {
                // A URL can also select a state that the menu does not list, such as `dismissed`.
                @if !is_tab_selected && BuildFilter::WORDS.contains(&selected) {
                    summary aria-current="true" { (label(selected)) (Icon::Chevron) }
                } @else {
                    summary { "More" (Icon::Chevron) }
                }
                div {
                    @for (state, meaning) in MENU {
                        a href=(link(params, state)) aria-current=[current(state)] { (label(state)) small { (meaning) } }
                    }
                }
            }
        }
    }
}

pub(super) fn explanation(selected: &str) -> &'static str {
    let listed = TABS.iter().chain(MENU).chain(UNLISTED).find(|(state, _)| *state == selected);
    listed.map_or("Pushes and pull requests, filtered by their builds.", |&(_, meaning)| meaning)
}

fn label(state: &str) -> String {
    if state.is_empty() { "All".to_owned() } else { ui::label(state) }
}

fn link(params: &Params, state: &str) -> String {
    let path = if state.is_empty() && !params.has("endpoint") { "pushes" } else { "builds" };
    let kept = KEPT_FILTERS.map(|name| (name, params.text(name)));
    links::with_query(path, [("state", state)].into_iter().chain(kept))
}
