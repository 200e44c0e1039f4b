//! Follows a remote, and shows and changes the upstream of a followed repository.

use maud::{Markup, Render as _, html};
use surehook_app::forges::remotes::{
    self, FetchRemote, FollowRemote, RemoteAccess, RemoteHealth, RemoteQuery, RemoteView, SavedRemote, UpdateRemote,
};
use surehook_app::wording::count;
use surehook_app::{AppError, PageRequest, WithWarnings};

use super::ui::{self, Field, Tone};
use super::{PageResult, Params, Reply, Routes, Screen, Visit, action, links, page};

const FAILURES_LISTED_MAX: u32 = 10;

pub(super) fn routes() -> Routes {
    Routes::new()
        .route("/-/remotes/new", page(new).merge(action(follow)))
        .route("/-/remotes/edit/{*name}", page(edit).merge(action(update)))
        .route("/-/remotes/fetch/{*name}", action(fetch))
        .route("/-/remotes/prune/{*name}", action(prune))
        .route("/-/remotes/unfollow/{*name}", action(unfollow))
}

/// The failing remotes, for the list of repositories.
pub(super) async fn failures(visit: &Visit) -> Result<Markup, AppError> {
    let failing =
        remotes::list(visit.admin()?, RemoteQuery { failing: true }, PageRequest::first(FAILURES_LISTED_MAX)).await?;
    let rows = html! {
        @for remote in &failing.items {
            tr data-key=(remote.repository_id) {
                td { a.row-link href=(links::repository(&remote.name)) { (remote.name) } }
                td { (status_badge(remote)) }
                td { (ui::time(remote.last_success_at)) }
            }
        }
    };
    let content = html! {
        (ui::table("Failing remotes", &["Repository", "Status", "Last success"], rows))
        @if failing.next_cursor.is_some() { (ui::prose("List the others with: surehook repo remotes --failing")) }
    };
    Ok(html! { @if !failing.items.is_empty() { (ui::card("Remotes that need attention", content)) } })
}

/// The upstream, for the page of a followed repository.
pub(super) async fn upstream(visit: &Visit, name: &str) -> Result<Markup, AppError> {
    let remote = remotes::show(visit.admin()?, name).await?;
    let facts = ui::facts([
        ("Polls", status_badge(&remote)),
        ("Forge", html! { @if let Some(forge) = &remote.forge { a href=(links::forge(forge)) { (forge) } } }),
        ("Interval", ui::duration(i64::from(remote.interval_s) * 1000).render()),
        ("Last success", ui::time(remote.last_success_at)),
        ("Last webhook", ui::time_or(remote.last_hook_at, "Never")),
    ]);
    let hook_error = remote.hook_error.as_ref().map(|error| format!("Inbound webhooks are rejected: {error}."));
    let path = |verb: &str| format!("remotes/{verb}/{name}");
    let content = html! {
        (ui::warnings(remote.last_error.as_slice()))
        (ui::warnings(remote.set_aside.as_slice()))
        (ui::warnings(hook_error.as_slice()))
        (facts)
        p.muted { "A signed webhook to this URL triggers a fetch:" }
        (ui::code(&remote.hook_url))
        div.row {
            (visit.button(&path("fetch"), "Fetch now"))
            @if remote.forge.is_none() { a.button href=(path("edit")) { "Edit" } }
            @if remote.status == RemoteHealth::RefsMissing {
                (visit.danger_button(&path("prune"), "Confirm deletions", "Delete the missing refs and send webhooks?"))
            }
            (visit.danger_button(&path("unfollow"), "Unfollow", "Stop following for good? The mirror will accept pushes."))
        }
    };
    Ok(ui::card("Upstream", content))
}

async fn new(visit: Visit) -> PageResult {
    visit.admin()?;
    let fields = html! {
        (shared_fields(None))
        (Field::new("name", "Name").hint("Defaults to the URL's path.").input(""))
        (Field::new("send_existing", "Send webhooks for existing branches and tags").checkbox(false))
        div.row { button.primary { "Follow" } a.button.quiet href="repositories" { "Cancel" } }
    };
    let screen = Screen::new("Follow a remote").parent("repositories", "Repositories");
    let screen =
        screen.subtitle("Mirror a repository on GitHub, GitLab or any Git server. The first fetch may take a while.");
    Ok(screen.show(html! { div.card.narrow { (visit.form("remotes/new", fields)) } }))
}

async fn follow(visit: Visit) -> PageResult {
    let app = visit.admin()?;
    let form = visit.params();
    let request = FollowRemote {
        url: form.text("url").into(),
        name: form.optional("name"),
        interval_s: Some(form.parse("interval")?),
        send_existing: form.has("send_existing"),
        access: access(form),
    };
    Ok(saved(remotes::follow(app, request).await.map_err(ui::or_at("url"))?))
}

async fn edit(visit: Visit) -> PageResult {
    let remote = remotes::show(visit.admin()?, visit.params().text("name")).await?;
    let fields = html! {
        (shared_fields(Some(&remote)))
        (Field::new("paused", "Pause polling").checkbox(remote.paused))
        (Field::new("rotate", "Replace the secret of the inbound hook").checkbox(false))
        div.row { button.primary { "Save" } a.button.quiet href=(links::repository(&remote.name)) { "Cancel" } }
    };
    let screen = Screen::new(format!("Upstream of {}", remote.name)).parent("repositories", "Repositories");
    let screen = screen.subtitle("Credentials that you leave blank are kept, unless the URL names another server.");
    Ok(screen.show(html! { div.card.narrow { (visit.form(&format!("remotes/edit/{}", remote.name), fields)) } }))
}

async fn update(visit: Visit) -> PageResult {
    let app = visit.admin()?;
    let form = visit.params();
    let current = remotes::show(app, form.text("name")).await?;
    // Unchanged access settings are omitted, so that a remote can be paused while it is down.
    let url = form.optional("url").filter(|url| *url != current.remote_url);
    let mut access = access(form);
    access.allow_private.take_if(|allowed| url.is_none() && *allowed == current.allow_private);
    let interval_s = Some(form.parse("interval")?);
    let paused = Some(form.has("paused"));
    let request = UpdateRemote { url, interval_s, paused, rotate_hook_secret: form.has("rotate"), access };
    Ok(saved(remotes::update(app, &current.name, request).await.map_err(ui::or_at("url"))?))
}

async fn fetch(visit: Visit) -> PageResult {
    run_fetch(visit, FetchRemote { prune: false }).await
}

async fn prune(visit: Visit) -> PageResult {
    run_fetch(visit, FetchRemote { prune: true }).await
}

async fn run_fetch(visit: Visit, request: FetchRemote) -> PageResult {
    let fetched = remotes::fetch(visit.admin()?, visit.params().text("name"), request).await?;
    Ok(visit.done(format!("Fetched: {} updated, {} deleted.", count(fetched.updated, "ref", "refs"), fetched.deleted)))
}

async fn unfollow(visit: Visit) -> PageResult {
    let WithWarnings { value, warnings } = remotes::unfollow(visit.admin()?, visit.params().text("name")).await?;
    let name = value.summary.name;
    Ok(Reply::done(links::repository(&name), format!("{name} is now a hosted repository."), warnings))
}

fn saved(WithWarnings { value: SavedRemote { remote, hook_secret }, warnings }: WithWarnings<SavedRemote>) -> Reply {
    let next = links::repository(&remote.name);
    let Some(secret) = hook_secret else {
        return Reply::done(next, format!("Updated the remote of {}.", remote.name), warnings);
    };
    let instructions = format!("To fetch right after each push, add a webhook to {} in the forge.", remote.hook_url);
    Screen::new(format!("Following {}", remote.name)).show(html! {
        (ui::warnings(&ui::spelled(&warnings)))
        (ui::secret("Webhook secret", &secret, &instructions, &next))
    })
}

pub(super) fn shared_fields(current: Option<&RemoteView>) -> Markup {
    let url = current.map_or("", |remote| remote.remote_url.as_str());
    let interval_s = current.map_or(remotes::DEFAULT_INTERVAL_S, |remote| remote.interval_s).to_string();
    let allows_private = current.is_some_and(|remote| remote.allow_private);
    html! {
        (Field::new("url", "Clone URL").example("https://github.com/team/app.git").required().input(url))
        div.fields {
            (Field::new("token", "Access token").hint("For a private repository over HTTPS.").password())
            (Field::new("interval", "Seconds between polls").required().number(&interval_s))
        }
        (Field::new("allow_private", "Allow private addresses").checkbox(allows_private))
        (ui::collapsed("SSH and other credentials", html! {
            (Field::new("ssh_key", "SSH private key").hint("Without a passphrase.").textarea(""))
            (Field::new("known_hosts", "SSH host keys").hint("The output of ssh-keyscan HOST.").textarea(""))
            (Field::new("username", "User name for the token").input(""))
            (Field::new("ca_certificates", "CA certificates").hint("In PEM format.").textarea(""))
        }))
    }
}

fn access(form: &Params) -> RemoteAccess {
    RemoteAccess {
        token: form.optional("token"),
        username: form.optional("username"),
        ca_certificates: form.optional("ca_certificates"),
        ssh_key: form.optional("ssh_key"),
        known_hosts: form.optional("known_hosts"),
        allow_private: Some(form.has("allow_private")),
    }
}

fn status_badge(remote: &RemoteView) -> Markup {
    let tone = match remote.status.known() {
        Some(RemoteHealth::Healthy) => Tone::Good,
        Some(RemoteHealth::Paused) => Tone::Neutral,
        Some(
            RemoteHealth::Unpolled | RemoteHealth::Overdue | RemoteHealth::RefsSetAside | RemoteHealth::HooksRejected,
        ) => Tone::Warning,
        _ => Tone::Bad,
    };
    ui::badge(tone, ui::label(&remote.status.to_string()))
}
