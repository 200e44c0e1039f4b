//! The list of pushes and pull requests with their results. Repository tokens can use it.

use jiff::Timestamp;
use maud::{Html, Output, ToHtml, html};
use surehook_app::outcomes::PushOutcome;
use surehook_app::pushes::changes::ChangeView;
use surehook_app::pushes::events::{EventQuery, EventView};
use surehook_app::pushes::progress::PushResult;
use surehook_app::{AppError, OpenEnum};
use uuid::Uuid;

use super::ui::{self, Field, Icon, Tone};
use super::{PageResult, Screen, Visit, links, push_tabs};

/// One push or pull request in a table.
pub(super) struct PushRow<'a> {
    pub(super) event_id: Uuid,
    pub(super) repository: &'a str,
    pub(super) pushed_at: Timestamp,
    pub(super) change: &'a ChangeView,
    pub(super) outcome: &'a PushOutcome,
    /// Shown below the result.
    pub(super) extra: Html,
}

pub(super) async fn list(visit: Visit) -> PageResult {
    let found = async { visit.caller().changes(query(&visit)?, visit.page()).await }.await;
    let fields = filter_fields(&visit);
    visit.list(screen(&visit, "", html! {}), fields, found, |changes| html! {
        @if !changes.is_empty() {
            (table(changes))
        } @else if visit.is_filtered() {
            (ui::empty("No matching pushes", html! { p { "Change the filters, or wait here for a matching push." } }))
        } @else {
            (ui::empty("No pushes yet", html! {
                p { "Push to a repository, and it appears here. An application's events are under " a href="events" { "Events" } "." }
            }))
        }
    })
}

/// The heading of the list, with the tabs that filter it by the result of a build. `state` is the applied filter.
pub(super) fn screen(visit: &Visit, state: &str, actions: Html) -> Screen {
    let params = visit.params();
    // A repository token lists the builds of one repository at a time.
    let has_tabs = visit.is_admin() || params.has("repository");
    Screen::new("Pushes")
        .section("pushes")
        .subtitle(push_tabs::explanation(state))
        .actions(html! { @if has_tabs { (push_tabs::render(params, state)) (actions) } })
}

pub(super) fn table(events: &[EventView]) -> Html {
    table_of_rows(html! { @for row in events.iter().filter_map(PushRow::of) { (row) } })
}

pub(super) fn table_of_rows(rows: Html) -> Html {
    ui::table("Pushes", &["Push", "Result", "Pushed"], rows)
}

pub(super) fn badges(outcome: &PushOutcome) -> Html {
    html! {
        (ui::badge(style(&outcome.result).0, ui::label(&outcome.result.to_string())))
        @if outcome.is_rescued {
            span.badge.warning title="The build started only after surehook sent the webhook" { "Rescued" }
        }
        @if outcome.has_missed_mark() {
            span.badge.warning title="The build did not report in time" { "Missed" }
        }
    }
}

/// The repository, ref, commit and author.
pub(super) fn origin(repository: &str, change: &ChangeView) -> Html {
    html! {
        bdi { (repository) } " "
        bdi.chip { (change.short_ref()) } " "
        @if let Some(commit) = &change.commit { code { (format!("{commit:.7}")) } " " }
        @if let Some(author) = &change.author { span { "by " bdi { (author) } } " " }
        @if let Some(total) = change.total_commits.filter(|total| *total > 1) { span { (total) " commits" } " " }
        @if change.is_forced { span { "forced" } }
    }
}

impl<'a> PushRow<'a> {
    /// `None` for another kind of event.
    pub(super) fn of(event: &'a EventView) -> Option<Self> {
        Some(Self {
            event_id: event.event_id,
            repository: &event.aggregate_name,
            pushed_at: event.created_at,
            change: event.change.as_ref()?,
            outcome: event.outcome.as_ref()?,
            extra: html! {},
        })
    }
}

impl ToHtml for PushRow<'_> {
    fn append_html_to(&self, output: &mut Output) {
        let outcome = self.outcome;
        let (tone, icon) = style(&outcome.result);
        // The reasons for the other results are about the change, or name the build.
        let is_about_endpoint = matches!(
            outcome.result.known(),
            Some(
                PushResult::Missing
                    | PushResult::Dismissed
                    | PushResult::Undelivered
                    | PushResult::Delayed
                    | PushResult::Waiting
                    | PushResult::Delivered
            )
        );
        let endpoint = outcome.endpoint.as_ref().filter(|_| is_about_endpoint);
        let own_build = outcome.target_url.as_ref().filter(|_| outcome.result != PushResult::Covered);
        output.push(html! {
            tr.push data-key=(self.event_id) {
                td {
                    div.change {
                        (ui::symbol(tone, icon))
                        div {
                            a.row-link href=(links::event(self.event_id)) { (self.change.title) }
                            small { (origin(self.repository, self.change)) }
                        }
                    }
                }
                td {
                    div.row {
                        (badges(outcome))
                        @if let Some(url) = own_build { a href=(url) rel="noreferrer" { "Open build" } }
                    }
                    small { @if let Some(name) = endpoint { (name) ": " } bdi { (ui::with_code(&outcome.detail)) } }
                    @for deployment in &outcome.deployments { small { bdi { (deployment) } } }
                    (self.extra)
                }
                td { (ui::time(self.pushed_at)) }
            }
        });
    }
}

/// Results that share a color differ in their icons.
fn style(result: &OpenEnum<PushResult>) -> (Tone, Icon) {
    match result.known() {
        Some(PushResult::Passed) => (Tone::Good, Icon::Check),
        Some(PushResult::Delivered) => (Tone::Good, Icon::Send),
        Some(PushResult::Failed) => (Tone::Bad, Icon::Cross),
        Some(PushResult::Missing) => (Tone::Bad, Icon::Alert),
        Some(PushResult::Undelivered) => (Tone::Bad, Icon::Tray),
        Some(PushResult::Running) => (Tone::Busy, Icon::Repeat),
        Some(PushResult::Waiting) => (Tone::Busy, Icon::Clock),
        Some(PushResult::Delayed) => (Tone::Warning, Icon::Clock),
        Some(PushResult::Superseded) => (Tone::Warning, Icon::Dash),
        Some(PushResult::Cancelled) => (Tone::Neutral, Icon::Cross),
        Some(PushResult::Unconfirmed) | None => (Tone::Neutral, Icon::Info),
        Some(PushResult::NotSent | PushResult::NoBuild | PushResult::Covered | PushResult::Dismissed) => {
            (Tone::Neutral, Icon::Dash)
        }
    }
}

pub(super) fn filter_fields(visit: &Visit) -> Html {
    let params = visit.params();
    html! {
        (Field::new("repository", "Repository").input(params.text("repository")))
        (Field::new("ref", "Branch or tag").input(params.text("ref")))
        (Field::new("commit", "Commit").input(params.text("commit")))
    }
}

pub(super) fn query(visit: &Visit) -> Result<EventQuery, AppError> {
    let [repository, ref_name] = ["repository", "ref"].map(|name| visit.params().optional(name));
    let commit = visit.params().commit("commit")?;
    let since = visit.params().time("since")?;
    let until = visit.params().time("until")?;
    Ok(EventQuery { repository, ref_name, commit, since, until, ..EventQuery::default() })
}
