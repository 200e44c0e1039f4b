//! Lists forge connections, and shows the state of one.

use maud::{Html, ToHtml as _, html};
use surehook_app::forges::{self, ForgeHealth, ForgeView, SyncForge, UpdateForge, steps};
use surehook_app::wording::count;

use super::add_forge::{app_fields, app_id};
use super::ui::{self, Field, Tone};
use super::{PageResult, Reply, Routes, Screen, Visit, action, links, page, remotes};

const PROBLEMS_SHOWN_MAX: usize = 20;

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/-/forges", page(list))
        .route("/-/forges/{name}", page(show))
        .route("/-/forges/{name}/sync", action(sync))
        .route("/-/forges/{name}/prune", action(prune))
        .route("/-/forges/{name}/token", action(replace_token))
        .route("/-/forges/{name}/app", action(replace_app))
}

async fn list(visit: Visit) -> PageResult {
    let forges = forges::list(visit.admin()?).await?;
    let screen = Screen::new("Forges").subtitle("Each connection follows every repository of an organization.");
    let screen = screen.actions(html! { a.button.primary href="add-forge" { "Add forge" } });
    if forges.is_empty() {
        let steps = html! { p { "Connect an organization on GitHub, GitLab or Gitea." } };
        return Ok(screen.show_live(ui::empty("No forges yet", steps)));
    }
    let rows = html! {
        @for forge in &forges {
            tr data-key=(forge.connection_id) {
                td {
                    a.row-link href=(links::forge(&forge.name)) { (forge.name) }
                    small { (forge.org) " on " (forge.url) }
                }
                td { (status_badge(forge)) }
                td { (forge.repositories) }
                td { (ui::time(forge.last_success_at)) }
                td { (ui::time_or(forge.last_hook_at, "Never")) }
                td { (rejected_hooks(forge)) }
            }
        }
    };
    let columns = ["Forge", "Status", "Repositories", "Last listing", "Last webhook", "Rejected webhooks"];
    Ok(screen.show_live(ui::table("Forges", &columns, rows)))
}

async fn show(visit: Visit) -> PageResult {
    let forge = forges::show(visit.admin()?, visit.params().text("name")).await?;
    let path = |verb: &str| format!("{}/{verb}", links::forge(&forge.name));
    let screen = Screen::new(&forge.name).parent("forges", "Forges").subtitle(status_badge(&forge)).actions(html! {
        (visit.button(&path("sync"), "List repositories now"))
        @if forge.missing > 0 {
            (visit.danger_button(&path("prune"), "Confirm missing repositories", "Stop polling the missing repositories?"))
        }
    });
    let token_fields = html! {
        (Field::new("token", "New access token").hint("It is saved only if it works.").required().password())
        div.row { button { @if forge.app_id.is_some() { "Use this token instead" } @else { "Replace token" } } }
    };
    let app_form = visit.form(&path("app"), html! { (app_fields(forge.app_id)) div.row { button { "Use this key" } } });
    Ok(screen.show_live(html! {
        (ui::warnings(&problems(&forge)))
        (skipped(&visit, &forge))
        div.split {
            div.stack { (ui::card("Repositories", repositories(&forge))) (ui::card("Inbound webhooks", hooks(&forge))) }
            div.stack {
                (ui::card("Settings", settings(&forge)))
                (ui::card("Access token", visit.form(&path("token"), token_fields)))
                @if steps::accepts_app(forge.kind) { (ui::card("GitHub App", app_form)) }
            }
        }
    }))
}

async fn sync(visit: Visit) -> PageResult {
    run_listing(visit, SyncForge { prune: false }).await
}

async fn prune(visit: Visit) -> PageResult {
    run_listing(visit, SyncForge { prune: true }).await
}

async fn run_listing(visit: Visit, request: SyncForge) -> PageResult {
    let forge = forges::sync(visit.admin()?, visit.params().text("name"), request).await?;
    Ok(visit.done(format!("Following {}.", count(forge.repositories, "repository", "repositories"))))
}

async fn replace_token(visit: Visit) -> PageResult {
    let name = visit.params().text("name");
    let token = visit.params().text("token").to_owned();
    let request = UpdateForge { token: Some(token), ..UpdateForge::default() };
    let saved = forges::update(visit.admin()?, name, request).await.map_err(ui::or_at("token"))?;
    Ok(Reply::done(links::forge(name), format!("Replaced the token of {name}."), saved.warnings))
}

async fn replace_app(visit: Visit) -> PageResult {
    let app = visit.admin()?;
    let form = visit.params();
    let name = form.text("name");
    let app_key = Some(form.text("app_key").to_owned());
    let request = UpdateForge { app_id: app_id(form)?, app_key, ..UpdateForge::default() };
    let saved = forges::update(app, name, request).await.map_err(ui::or_at("app_key"))?;
    Ok(Reply::done(links::forge(name), format!("{name} now uses this private key."), saved.warnings))
}

fn problems(forge: &ForgeView) -> Vec<String> {
    let mut problems = Vec::from_iter(forge.last_error.iter().map(|error| format!("The listing failed: {error}.")));
    problems.extend(forge.hook_error.iter().map(|error| format!("Inbound webhooks are rejected: {error}.")));
    problems.extend(forge.app_problems.iter().map(|problem| format!("{}: {problem}.", forge.name)));
    let silent = forge.silent.iter().take(PROBLEMS_SHOWN_MAX);
    problems.extend(silent.map(|name| format!("{name}: the forge's webhook has not reported its latest changes.")));
    if forge.missing > 0 {
        problems.push(format!("The forge no longer lists {} of the repositories.", forge.missing));
    }
    problems
}

fn skipped(visit: &Visit, forge: &ForgeView) -> Html {
    html! {
        @for skipped in forge.skipped.iter().take(PROBLEMS_SHOWN_MAX) {
            (ui::notice(Tone::Warning, html! {
                (ui::prose(&format!("{}: {}.", skipped.name, skipped.reason)))
                @if skipped.awaits_confirmation { div.row { (remotes::confirm_gone_button(visit, &skipped.name)) } }
            }))
        }
        @if forge.skipped.len() > PROBLEMS_SHOWN_MAX {
            (ui::warnings(&[format!("List the others with: surehook forge show {}", forge.name)]))
        }
    }
}

fn repositories(forge: &ForgeView) -> Html {
    let unless_zero = |number: usize| html! { @if number > 0 { (number) } };
    let facts = ui::facts([
        ("Followed", forge.repositories.to_html()),
        ("Awaiting the first fetch", unless_zero(forge.pending)),
        ("Being imported", unless_zero(forge.importing)),
        ("Excluded", unless_zero(forge.excluded)),
        ("Gone from the forge", unless_zero(forge.gone.len())),
        ("Last listing", ui::time(forge.last_success_at)),
    ]);
    let all = links::with_query("repositories", [("forge", forge.name.as_str())]);
    html! { (facts) div.row { a.button href=(all) { "Show repositories" } } }
}

fn hooks(forge: &ForgeView) -> Html {
    html! {
        (ui::facts([("Last webhook", ui::time_or(forge.last_hook_at, "Never")), ("Rejected webhooks", rejected_hooks(forge))]))
        p.muted {
            @if forge.app_id.is_some() { "Set this URL in the app's webhook:" }
            @else { "Add a webhook to this URL in the organization's settings:" }
        }
        (ui::code(&forge.hook_url))
    }
}

fn settings(forge: &ForgeView) -> Html {
    ui::facts([
        ("Kind", forge.kind.as_str().to_html()),
        ("URL", forge.url.to_html()),
        ("Organization", forge.org.to_html()),
        ("GitHub App", html! { @if let Some(id) = forge.app_id { (id) } }),
        ("Poll interval", ui::duration(i64::from(forge.budget.sweep_s) * 1000).to_html()),
        ("Longest delay", ui::duration(i64::from(forge.budget.longest_delay_s) * 1000).to_html()),
        ("Clone URL from", forge.clone_url_from.as_str().to_html()),
        ("Included names", forge.includes.join(", ").to_html()),
        ("Excluded names", forge.excludes.join(", ").to_html()),
    ])
}

/// Counting stops when the rejections become a problem.
fn rejected_hooks(forge: &ForgeView) -> Html {
    match (forge.hooks_rejected, &forge.hook_error) {
        (0, _) => html! { span.muted { "None" } },
        (rejected, None) => ui::badge(Tone::Warning, rejected),
        (rejected, Some(_)) => ui::badge(Tone::Bad, format!("{rejected} or more")),
    }
}

fn status_badge(forge: &ForgeView) -> Html {
    let tone = match forge.status.known() {
        Some(ForgeHealth::Healthy) => Tone::Good,
        Some(ForgeHealth::Paused) => Tone::Neutral,
        Some(ForgeHealth::Rejected | ForgeHealth::Unreachable) => Tone::Bad,
        _ => Tone::Warning,
    };
    ui::badge(tone, ui::label(&forge.status.to_string()))
}
