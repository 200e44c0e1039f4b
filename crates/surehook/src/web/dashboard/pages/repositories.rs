//! Lists, creates and shows repositories.

use maud::{Markup, Render as _, html};

use super::ui::{self, Field, Tone};
use super::{PageResult, Reply, Routes, Screen, Visit, action, events, links, page, remotes};
use crate::app::events::EventQuery;
use crate::app::repositories::{self, CreateRepository, RepositoryDetails, RepositorySummary};
use crate::app::wording::shell_quote;

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/-/repositories", page(list).merge(action(create)))
        .route("/-/repositories/{*name}", page(show))
}

async fn list(visit: Visit) -> PageResult {
    let watches = super::watches::section(&visit).await?;
    let repositories = repositories::list(visit.admin()?, visit.page()).await?;
    let failures = remotes::failures(&visit).await?;
    let fields = html! {
        (Field::new("name", "Name").example("team/app").hint("Slashes separate groups.").required().input(""))
        div.row { button.primary { "Create repository" } }
    };
    Ok(Screen::new("Repositories").subtitle("Every push to these repositories becomes an event.").show_live(html! {
        div.split {
            div.stack {
                (watches)
                (failures)
                div.card { (table(&repositories.items)) }
                (visit.pager(&repositories))
            }
            div.stack {
                (ui::card("Host a new repository", visit.form("repositories", fields)))
                (ui::card("Follow a remote", html! {
                    p.muted { "For a repository on GitHub, GitLab or any other Git server." }
                    div.row { a.button href="remotes/new" { "Follow a remote" } }
                }))
                (ui::card("Connect an existing one", html! {
                    p.muted { "Run this on the server. The repository stays where it is." }
                    (ui::code("surehook repo watch DIR"))
                    (ui::code("surehook repo import PATH"))
                }))
            }
        }
    }))
}

async fn create(visit: Visit) -> PageResult {
    let request = CreateRepository { name: visit.params().text("name").into(), object_format: None };
    let created = repositories::create(visit.admin()?, request).await?;
    let name = created.value.summary.name;
    Ok(Reply::done(links::repository(&name), format!("Created repository {name}."), created.warnings))
}

async fn show(visit: Visit) -> PageResult {
    let repository = repositories::show(visit.admin()?, visit.params().text("name")).await?;
    let (summary, name) = (&repository.summary, repository.summary.name.as_str());
    let query = EventQuery { repository: Some(name.into()), ..EventQuery::default() };
    let events = visit.caller().events(query, visit.page()).await?;
    let screen =
        Screen::new(name).parent("repositories", "Repositories").subtitle(state_badge(summary)).actions(html! {
            a.button href=(links::with_query("tokens/new", [("push", name)])) { "Create token" }
            a.button.primary href=(links::with_query("add-endpoint", [("repository", name)])) { "Add endpoint" }
        });
    let upstream = if summary.origin == "followed" {
        remotes::upstream(&visit, name).await?
    } else {
        html! {}
    };
    let history = if events.items.is_empty() { push_instructions(&repository) } else { events::table(&events.items) };
    Ok(screen.show_live(html! {
        (ui::warnings(summary.state_reason.as_slice()))
        div.split {
            div.stack { (ui::card("Events", history)) (visit.pager(&events)) }
            div.stack { (upstream) (ui::card("Details", details(&repository))) }
        }
    }))
}

fn table(repositories: &[RepositorySummary]) -> Markup {
    if repositories.is_empty() {
        return ui::empty("No repositories yet", html! { p { "Host a new repository, or connect an existing one." } });
    }
    let rows = html! {
        @for repository in repositories {
            tr data-key=(repository.repository_id) {
                td { a.row-link href=(links::repository(&repository.name)) { (repository.name) } }
                td { (state_badge(repository)) }
                td { (ui::label(&repository.origin)) }
                td { (ui::time_or(repository.last_pushed_at, "Never")) }
            }
        }
    };
    ui::table("Repositories", &["Repository", "State", "Origin", "Last push"], rows)
}

fn state_badge(repository: &RepositorySummary) -> Markup {
    let tone = match repository.state.as_str() {
        "active" => Tone::Good,
        "held" | "unavailable" => Tone::Bad,
        _ => Tone::Neutral,
    };
    ui::badge(tone, ui::label(&repository.state))
}

fn push_instructions(repository: &RepositoryDetails) -> Markup {
    let steps = html! {
        @if repository.summary.origin == "hosted" {
            p { "Add an endpoint and create a token. Then push, with the token as the password:" }
            (ui::code(&format!("git push {} HEAD", shell_quote(&repository.clone_url))))
        } @else {
            p { "Add an endpoint, then push to the repository as you usually do." }
        }
    };
    ui::empty("Waiting for a push", steps)
}

fn details(RepositoryDetails { summary, clone_url, default_branch, .. }: &RepositoryDetails) -> Markup {
    let facts = ui::facts([
        ("Origin", ui::label(&summary.origin).render()),
        ("Default branch", default_branch.as_deref().unwrap_or_default().render()),
        ("Object format", summary.object_format.render()),
        ("Added", ui::time(summary.created_at)),
    ]);
    html! { (ui::code(clone_url)) (facts) }
}
