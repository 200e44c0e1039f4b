//! Renders followed repositories as text.

use surehook_app::forges::remotes::{FetchedRemote, RemoteView, SavedRemote};
use surehook_app::repositories::RepositoryDetails;
use surehook_app::wording::count;

use crate::cli::output::{Row, cell, properties, when, when_or};

pub(super) fn followed(saved: &SavedRemote) -> String {
    let RemoteView { name, remote_url, interval_s, .. } = &saved.remote;
    format!(
        "Following {remote_url} as {name}. The server polls it every {interval_s} s.\n\
         Send its webhooks with: surehook endpoint add ci --repo {name} --url URL{}",
        hook(saved)
    )
}

pub(super) fn updated(saved: &SavedRemote) -> String {
    let effect = if saved.remote.paused { "Polling is paused" } else { "A poll is due now" };
    format!("Updated the remote of {}. {effect}.{}", saved.remote.name, hook(saved))
}

pub(super) fn fetched(FetchedRemote { name, updated, deleted, set_aside }: &FetchedRemote) -> String {
    let changes = format!("Fetched {name}: {} updated, {deleted} deleted", count(*updated, "ref", "refs"));
    match set_aside {
        Some(set_aside) => format!("{changes}; {set_aside}."),
        None if updated + deleted == 0 => format!("{name} is up to date."),
        None => format!("{changes}."),
    }
}

pub(super) fn unfollowed(details: &RepositoryDetails) -> String {
    let name = &details.summary.name;
    format!(
        "Stopped following. {name} is now a hosted repository and accepts pushes.\n\
         Remove it with: surehook repo delete {name}"
    )
}

pub(super) fn empty_list(only_failing: bool) -> &'static str {
    if only_failing {
        "No followed repository is failing."
    } else {
        "There are no followed repositories. Add one with: surehook repo follow URL"
    }
}

pub(super) fn list_row(remote: &RemoteView) -> Row {
    let error = remote.last_error.as_ref().or(remote.set_aside.as_ref()).or(remote.hook_error.as_ref());
    vec![
        ("NAME", remote.name.clone()),
        ("STATUS", remote.status.to_string()),
        ("URL", cell(&remote.remote_url, 70)),
        ("INTERVAL", format!("{} s", remote.interval_s)),
        ("LAST SUCCESS", when(remote.last_success_at, remote.as_of)),
        ("LAST ERROR", cell(error.map_or("-", String::as_str), 60)),
    ]
}

pub(super) fn details(remote: &RemoteView) -> String {
    let now = remote.as_of;
    let mut rows = vec![
        ("name", remote.name.clone()),
        ("status", remote.status.to_string()),
        ("URL", remote.remote_url.clone()),
        ("private addresses", if remote.allow_private { "allowed" } else { "blocked" }.into()),
        ("interval", format!("{} s", remote.interval_s)),
        ("last success", when(remote.last_success_at, now)),
        ("next poll", when_or(remote.next_poll_at, now, "-")),
        ("hook URL", remote.hook_url.clone()),
        ("last inbound webhook", when_or(remote.last_hook_at, now, "never")),
    ];
    rows.extend(remote.forge.clone().map(|forge| ("forge connection", forge)));
    rows.extend(remote.hook_error.clone().map(|error| ("inbound webhooks rejected", error)));
    rows.extend(remote.set_aside.clone().map(|refs| ("set aside", refs)));
    if let Some(error) = &remote.last_error {
        rows.extend([("failed polls", remote.failures.to_string()), ("last error", error.clone())]);
    }
    properties(&rows)
}

fn hook(saved: &SavedRemote) -> String {
    let Some(secret) = &saved.hook_secret else { return String::new() };
    format!(
        "\n\nTo fetch right after each push, add this webhook in the forge. The secret is not shown again.\n  \
         URL:    {}\n  Secret: {secret}",
        saved.remote.hook_url
    )
}
