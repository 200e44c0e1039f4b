//! The form that adds a forge connection, and the steps that complete it.

use maud::{Html, html};
use surehook_app::forges::steps::{self, HookSetup};
use surehook_app::forges::{self, AddForge, ForgeView, SavedForge};
use surehook_app::wording::count;
use surehook_app::{AppError, ErrorKind, WithWarnings};

use super::ui::{self, Field, Tone};
use super::{PageResult, Params, Screen, Visit, links};

pub(super) async fn form(visit: Visit) -> PageResult {
    visit.admin()?;
    let url = Field::new("url", "URL").hint("Leave empty for github.com or gitlab.com.");
    let org = Field::new("org", "Organization").hint("A GitLab group or a user name also works.");
    let token_hint = format!("It needs these scopes. {} It is never shown again.", steps::token_scopes());
    let token = Field::new("token", "Access token").hint(&token_hint);
    let private = Field::new("allow_private", "Allow private addresses")
        .hint("For a forge on this machine or on your own network.");
    let includes =
        Field::new("includes", "Only these repositories").hint("One name or glob per line. Leave empty for all.");
    let kinds = steps::kinds();
    let fields = html! {
        div.fields {
            (Field::new("kind", "Kind").select(kinds[0].0, &kinds))
            (url.example("https://git.example.com").input(""))
            (org.example("acme").required().input(""))
            (Field::new("name", "Name").hint("A name for this connection. Default: the organization.").input(""))
        }
        (includes.textarea(""))
        (token.password())
        (ui::collapsed("Use a GitHub App instead of a token", app_fields(None)))
        (private.checkbox(false))
        (ui::collapsed("More settings", html! {
            (Field::new("excludes", "Excluded repositories").hint("One glob per line.").example("archive-*").textarea(""))
            (Field::new("ca_certificates", "CA certificates").hint("PEM, for a private authority.").textarea(""))
        }))
        div.row { button.primary { "Add forge" } a.button.quiet href="forges" { "Cancel" } }
    };
    let screen = Screen::new("Add a forge").parent("forges", "Forges");
    let screen = screen.subtitle("Follow every repository of an organization, including those that are added later.");
    Ok(screen.show(html! { div.card.narrow { (visit.form("add-forge", fields)) } }))
}

/// The hook's secret is shown in the response itself, because the notices of a redirect are stored.
pub(super) async fn create(visit: Visit) -> PageResult {
    let app = visit.admin()?;
    let form = visit.params();
    let org = form.text("org");
    let request = AddForge {
        name: form.optional("name").unwrap_or_else(|| default_name(org)),
        kind: form.parse("kind")?,
        url: form.optional("url"),
        org: org.into(),
        token: form.optional("token"),
        app_id: app_id(form)?,
        app_key: form.optional("app_key"),
        interval_s: None,
        includes: form.lines("includes"),
        excludes: form.lines("excludes"),
        allow_private: Some(form.has("allow_private")),
        ca_certificates: form.optional("ca_certificates"),
        clone_url_from: None,
        paused: false,
    };
    let WithWarnings { value: SavedForge { forge, hook_secret }, warnings } =
        Box::pin(forges::add(app, request)).await.map_err(|error| {
            let field = if error.kind == ErrorKind::Unavailable { "url" } else { "org" };
            error.at(field)
        })?;
    let secret = hook_secret.as_deref().unwrap_or_default();
    let hook = HookSetup { kind: forge.kind, url: &forge.hook_url, secret, is_for_app: forge.app_id.is_some() };
    let connect_ci = html! {
        p { "Choose whether surehook only alerts or also sends webhooks. It then checks your existing builds." }
        div.row {
            a.button.primary href=(add_endpoint_path(&forge)) { "Add endpoint" }
            a.button href=(links::forge(&forge.name)) { "Done" }
        }
    };
    let followed = count(forge.repositories, "repository", "repositories");
    let screen =
        Screen::new("Forge added").subtitle(format!("Following {followed} of {} at {}.", forge.org, forge.url));
    Ok(screen.show(html! {
        div.stack.narrow {
            (ui::warnings(&ui::spelled(&warnings)))
            (ui::card("Add a webhook in the forge", webhook(&forge.org, &hook)))
            (ui::card("Connect your CI", connect_ci))
        }
    }))
}

fn webhook(org: &str, hook: &HookSetup<'_>) -> Html {
    let local_url = "This URL works only on surehook's machine. If the forge runs elsewhere, set public_url in \
        surehook's configuration and restart it. The connection's page then shows the new URL.";
    html! {
        p { "A webhook is optional. It reduces the delay to seconds, and relays pull requests." }
        p { (hook.instruction(org)) }
        strong { "URL" }
        (ui::code(hook.url))
        @if hook.is_local() { (ui::notice(Tone::Warning, ui::prose(local_url))) }
        p { strong { "Secret" } " (shown only once)" }
        (ui::code(hook.secret))
        @for field in hook.other_fields() { p { (field) } }
        @if let Some(text) = hook.private_host_step() { (step(&text)) }
    }
}

/// The fields for the id and the private key of a GitHub App.
pub(super) fn app_fields(app_id: Option<i64>) -> Html {
    let app_id = app_id.map(|id| id.to_string()).unwrap_or_default();
    html! {
        (Field::new("app_id", "App ID").hint("The app must be installed in the organization.").input(&app_id))
        (Field::new("app_key", "Private key").hint("The contents of its .pem file. It is never shown again.").textarea(""))
    }
}

/// Reads the id from [`app_fields`].
pub(super) fn app_id(form: &Params) -> Result<Option<i64>, AppError> {
    let invalid = |_| AppError::invalid("The app's id must be a number, and not its client ID.").at("app_id");
    form.optional("app_id").map(|text| text.trim().parse().map_err(invalid)).transpose()
}

/// Has only valid characters, so that a mistake in the organization is reported there, and not at the empty name.
fn default_name(org: &str) -> String {
    let words = org.split(|character: char| !character.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let name = Vec::from_iter(words).join("-");
    if name.is_empty() { "forge".to_owned() } else { name }
}

/// Sets the indented lines as code.
fn step(text: &str) -> Html {
    let is_code = |line: &str| line.starts_with("  ");
    let lines = Vec::from_iter(text.lines());
    let block = |lines: &[&str]| {
        let trimmed = Vec::from_iter(lines.iter().map(|line| line.trim_start()));
        if is_code(lines[0]) { ui::code(&trimmed.join("\n")) } else { ui::prose(&trimmed.join(" ")) }
    };
    html! { @for same in lines.chunk_by(|one, next| is_code(one) == is_code(next)) { (block(same)) } }
}

/// The link to the endpoint form, filled in for all repositories of a connection.
pub(super) fn add_endpoint_path(forge: &ForgeView) -> String {
    let scope = format!("{}/*", forge.org);
    links::with_query("add-endpoint", [("repository", scope.as_str()), ("format", forge.kind.as_str())])
}
