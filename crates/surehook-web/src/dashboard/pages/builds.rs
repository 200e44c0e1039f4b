//! Filters the list of pushes by their expected builds, and redelivers or dismisses missing ones.
//! A repository token can see the list of one repository, without the actions.

use std::cmp::Reverse;
use std::collections::HashSet;

use maud::{Html, ToHtml as _, html};
use surehook_app::AppError;
use surehook_app::builds::unbuilt_heads::UnbuiltHeadView;
use surehook_app::builds::{self, DismissBuilds, ExpectationState, ForgetExcuses};
use surehook_app::deliveries::missing_builds;
use surehook_app::endpoints::ExcusedUpdates;
use surehook_app::outcomes::PushOutcome;
use surehook_app::pushes::build_list::{BuildQuery, ExpectedBuildView};
use surehook_app::pushes::changes::ChangeView;
use surehook_app::pushes::events::EventView;
use surehook_app::pushes::progress::PushResult;
use surehook_core::model::outcome::advice::Redelivery;
use uuid::Uuid;

use super::pushes::{self, PushRow};
use super::ui::{self, Field, Tone};
use super::{PageResult, Reply, Routes, Visit, action, deliveries, links, page, unbuilt_heads};

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/-/builds", page(list))
        .route("/-/builds/dismiss", action(dismiss))
        .route("/-/builds/forget", action(forget))
}

async fn list(visit: Visit) -> PageResult {
    let params = visit.params();
    if !visit.is_admin() && !params.has("repository") {
        return Ok(Reply::redirect("pushes"));
    }
    // That tab is marked "All", so it must also have the pushes of which no endpoint expects a build.
    if !params.has("state") && !params.has("endpoint") {
        return pushes::list(visit).await;
    }
    let found = async {
        let state = params.typed("state")?;
        let since = params.time("since")?;
        let until = params.time("until")?;
        let commit = params.commit("commit")?;
        let [endpoint, repository, ref_name] = ["endpoint", "repository", "ref"].map(|name| params.optional(name));
        let query = BuildQuery { state, endpoint, repository, ref_name, commit, since, until };
        visit.caller().builds(query, visit.page()).await
    };
    let mut found = found.await;
    // The stored state also counts the running build of a later commit.
    if let (Ok(page), "running") = (&mut found, params.text("state")) {
        page.items.retain(|build| build.result() != PushResult::Covered);
    }
    let name = params.text("endpoint");
    let has_missing = found.iter().flat_map(|page| &page.items).any(|build| build.state == ExpectationState::Missing);
    let table = table(&visit, found.as_ref().map_or(&[], |page| page.items.as_slice())).await?;
    let dismiss_all = html! {
        // It would also dismiss the builds that these filters hide.
        @if has_missing && !name.is_empty() && !["repository", "ref", "commit", "since", "until"].iter().any(|filter| params.has(filter)) {
            @let path = links::with_query("builds/dismiss", [("endpoint", name)]);
            (visit.danger_button(&path, "Dismiss all", &format!("Dismiss all missing builds of {name}?")))
        }
    };
    let fields = html! {
        (super::pushes::filter_fields(&visit))
        (Field::new("endpoint", "Endpoint").input(name))
    };
    let heads = missing_heads(&visit).await?;
    let has_more = found.as_ref().is_ok_and(|page| page.next_cursor.is_some());
    let screen = pushes::screen(&visit, params.text("state"), dismiss_all).tab_parameter("state");
    visit.list(screen, fields, found, |builds| html! {
        (unbuilt_heads::card(&visit, &heads, heads.len()))
        @if builds.is_empty() && has_more {
            (ui::empty("No match so far", html! { p { "The next page searches earlier pushes." } }))
        } @else if builds.is_empty() && heads.is_empty() {
            (ui::empty("No matching pushes", html! { p { "This filter covers the endpoints that have an expected status." } }))
        } @else if !builds.is_empty() {
            (table)
        }
    })
}

/// The findings of checks, for an administrator's list of missing builds. Only its filters by name apply to them.
async fn missing_heads(visit: &Visit) -> Result<Vec<UnbuiltHeadView>, AppError> {
    let params = visit.params();
    let is_narrowed = ["ref", "commit", "since", "until", "cursor"].iter().any(|filter| params.has(filter));
    if !visit.is_admin() || params.text("state") != "missing" || is_narrowed {
        return Ok(Vec::new());
    }

    let passes = |filter: &str, name: &str| !params.has(filter) || params.text(filter) == name;
    let mut heads = builds::unbuilt_heads::list(visit.admin()?).await?;
    heads.retain(|head| passes("endpoint", &head.endpoint) && passes("repository", &head.repository));
    Ok(heads)
}

/// One row for each push that these builds belong to.
pub(super) async fn table(visit: &Visit, builds: &[ExpectedBuildView]) -> Result<Html, AppError> {
    let mut listed = Vec::new();
    for build in builds {
        listed.push((build, actions(visit, build).await?));
    }
    // The builds are in the order of their deliveries, in which a redelivery would move its row.
    listed.sort_by_key(|(build, _)| Reverse((build.pushed_at, build.event_id, build.endpoint_id)));

    let mut event_ids = Vec::from_iter(listed.iter().map(|(build, _)| build.event_id));
    let mut seen = HashSet::new();
    event_ids.retain(|id| seen.insert(*id));

    let events = visit.caller().events_with_ids(&event_ids).await?;
    Ok(pushes::table_of_rows(html! { @for id in &event_ids { (row(*id, &events, &listed)) } }))
}

async fn dismiss(visit: Visit) -> PageResult {
    let form = visit.params();
    let request = DismissBuilds {
        endpoint: form.text("endpoint").to_owned(),
        event_id: form.typed("event")?,
        remember: form.text("remember") == "true",
        ..DismissBuilds::default()
    };
    let dismissed = builds::dismiss(visit.admin()?, request).await?;
    Ok(visit.done(dismissed.summary()))
}

async fn forget(visit: Visit) -> PageResult {
    let form = visit.params();
    let request = ForgetExcuses { endpoint: form.text("endpoint").to_owned(), repository: form.optional("repository") };
    let forgotten = builds::forget(visit.admin()?, request).await?;
    Ok(visit.done(forgotten.summary()))
}

/// `listed` has each build with its actions.
fn row(event_id: Uuid, events: &[EventView], listed: &[(&ExpectedBuildView, Html)]) -> Html {
    let builds = Vec::from_iter(listed.iter().filter(|(build, _)| build.event_id == event_id));
    let Some((first, _)) = builds.first() else { return html! {} };
    // A missing build outlasts its event.
    let change = ChangeView::of_ref(first.ref_name.clone(), Some(first.commit.clone()));
    let outcome = PushOutcome {
        result: first.result(),
        covered_by: None,
        was_missed: false,
        is_rescued: false,
        endpoint: Some(first.endpoint_name.clone()),
        detail: "the event has expired".into(),
        deployments: Vec::new(),
        target_url: None,
    };
    let expired = PushRow {
        event_id,
        repository: &first.repository,
        pushed_at: first.pushed_at,
        change: &change,
        outcome: &outcome,
        extra: html! {},
    };
    let row = events.iter().find(|event| event.event_id == event_id).and_then(PushRow::of).unwrap_or(expired);
    let extra =
        html! { @for (build, actions) in &builds { (particulars(build, row.outcome, builds.len())) (actions) } };
    PushRow { extra, ..row }.to_html()
}

/// What the push's outcome does not say about one of its `listed` builds.
fn particulars(build: &ExpectedBuildView, outcome: &PushOutcome, listed: usize) -> Html {
    let name = build.endpoint_name.as_str();
    let is_decisive = outcome.endpoint.as_deref() == Some(name);
    // The detail of the deciding build says why it is covered or was dismissed, but not why it was not rescued.
    let explanation = if is_decisive && build.outcome.is_some() { build.rescue_note() } else { build.explanation() };
    html! {
        @if listed > 1 || !is_decisive { small { (name) ": " (build.result().to_string()) } }
        @if let Some(reason) = explanation { small { (reason) } }
    }
}

/// An administrator's buttons for a missing build, after the state of its redelivery. Empty for any other build.
pub(super) async fn actions(visit: &Visit, build: &ExpectedBuildView) -> Result<Html, AppError> {
    if build.state != ExpectationState::Missing || !visit.is_admin() {
        return Ok(html! {});
    }
    let redelivery = Box::pin(missing_builds::redelivery(visit.admin()?, build)).await?;
    let event = build.event_id.to_string();
    let query = [("endpoint", build.endpoint_name.as_str()), ("event", event.as_str())];
    let subject = format!("{} {}", build.repository, build.subject());

    let buttons = html! {
        @match redelivery.advised {
            Some(Redelivery::OutOfOrder) => (ui::badge(Tone::Neutral, "Outdated")),
            Some(advised) => (deliveries::redelivery_button(visit, build.delivery_id, advised)),
            None => {},
        }
        (dismiss_button(visit, &links::with_query("builds/dismiss", query), &subject, &build.commit))
        @if let Some(updates) = &build.similar_updates {
            @let path = links::with_query("builds/dismiss", [query[0], query[1], ("remember", "true")]);
            @let question = format!("In {}, stop alerting about {updates}?", build.repository);
            (visit.danger_button(&path, "Silence similar updates", &question))
        }
    };
    Ok(html! {
        @if redelivery.is_pending {
            small { strong { "Redelivery queued." } }
        } @else if let Some(id) = redelivery.failed {
            small { strong { "The redelivery failed." } " " a href=(links::delivery(id)) { "See why, and replay it" } }
        } @else if let Some(at) = redelivery.redelivered_at {
            small { strong { "Redelivered " (ui::time(at)) "." } " The build stays missing until the CI reports." }
        }
        div.row.build-actions { (buttons) }
    })
}

/// Its question names the build, because the rows of a live list can move before the click.
pub(super) fn dismiss_button(visit: &Visit, path: &str, subject: &str, commit: &str) -> Html {
    let question = format!("Dismiss the missing build of {subject} at {commit:.7}?");
    visit.form(path, html! { button data-confirm=(question) { "Dismiss" } })
}

/// The updates of which an endpoint has learned to expect no build. They are ordered by repository.
pub(super) fn excused(visit: &Visit, endpoint: &str, updates: &[ExcusedUpdates]) -> Html {
    let rows = html! {
        @for group in updates.chunk_by(|one, other| one.repository == other.repository) {
            @let repository = group[0].repository.as_str();
            @let path = links::with_query("builds/forget", [("endpoint", endpoint), ("repository", repository)]);
            tr {
                td { (repository) }
                td { @for kind in group { p { (kind.description) } } }
                td { (visit.button(&path, "Forget")) }
            }
        }
    };
    ui::card("Not built", ui::table("Not built", &["Repository", "Updates that open no alert", "Action"], rows))
}
