//! Renders the results of `surehook repo` as text.

use jiff::Timestamp;
use surehook_app::repositories::lifecycle::{ConfirmedRepository, ConfirmedState, DeletedRepository};
use surehook_app::repositories::{RepositoryDetails, RepositorySummary, TrashedRepository};
use surehook_app::wording::count;
use surehook_capture::repository::hosted::TRASH_DAYS;

use crate::cli::output::{Row, cell, properties, when, when_or};

pub(super) fn created(details: &RepositoryDetails) -> String {
    let RepositorySummary { name, repository_id, .. } = &details.summary;
    format!(
        "Created repository {name} ({repository_id}).\nPush to: {}\n\
         Create a token for it with: surehook token create --push {name}",
        details.clone_url
    )
}

pub(super) fn renamed(old_name: &str, details: &RepositoryDetails) -> String {
    format!("Renamed repository {old_name} to {}.\nClone URL: {}", details.summary.name, details.clone_url)
}

pub(super) fn confirmed(ConfirmedRepository { name, state, events, skipped_refs }: &ConfirmedRepository) -> String {
    if *state == ConfirmedState::Gone {
        return format!("Marked {name} as gone. Its mirror remains, and resumes if the forge lists it again.");
    }
    if *skipped_refs > 0 {
        return format!(
            "Skipped {} in {name}; later updates send webhooks.",
            count(*skipped_refs, "held ref", "held refs")
        );
    }
    format!("Repository {name} is active again; {} recorded.", count(*events, "event was", "events were"))
}

pub(super) fn deleted(DeletedRepository { name, purge_after, .. }: &DeletedRepository) -> String {
    match purge_after {
        Some(_) => format!(
            "Deleted repository {name}.\nRestore it within {TRASH_DAYS} days with: surehook repo undelete {name}"
        ),
        None => format!("Deleted repository {name} permanently."),
    }
}

pub(super) fn list_row(repository: &RepositorySummary, now: Timestamp) -> Row {
    vec![
        ("NAME", repository.name.clone()),
        ("ORIGIN", repository.origin.to_string()),
        ("STATE", repository.state.to_string()),
        ("LAST PUSH", when_or(repository.last_pushed_at, now, "never")),
        ("LAST COMMIT", repository.last_commit_sha.as_deref().map_or("-".into(), |sha| cell(sha, 13))),
        ("EVENTS", repository.last_sequence.to_string()),
        ("CREATED", when(repository.created_at, now)),
    ]
}

pub(super) fn trash_row(repository: &TrashedRepository, now: Timestamp) -> Row {
    let TrashedRepository { name, repository_id, deleted_at, purge_after, .. } = repository;
    vec![
        ("NAME", name.clone()),
        ("ID", repository_id.to_string()),
        ("DELETED", when(*deleted_at, now)),
        ("KEPT UNTIL", when(*purge_after, now)),
    ]
}

pub(super) fn details(details: &RepositoryDetails, now: Timestamp) -> String {
    let summary = &details.summary;
    let mut rows = vec![
        ("name", summary.name.clone()),
        ("id", summary.repository_id.to_string()),
        ("state", summary.state.to_string()),
        ("origin", summary.origin.to_string()),
        ("path", cell(&summary.path, 300)),
        ("default branch", cell(details.default_branch.as_deref().unwrap_or("-"), 300)),
        ("public read", if details.public_read { "yes" } else { "no" }.into()),
        ("protected branches", details.protected_branches.join(", ")),
        ("web URL", details.web_url.clone()),
        ("clone URL", details.clone_url.clone()),
        ("SSH URL", details.ssh_url.clone().unwrap_or_else(|| "-".into())),
        ("forge id", details.forge_id.to_string()),
        ("object format", summary.object_format.clone()),
        ("last push", when_or(summary.last_pushed_at, now, "never")),
        ("last commit", summary.last_commit_sha.clone().unwrap_or_else(|| "-".into())),
        ("events", summary.last_sequence.to_string()),
        ("created", when(summary.created_at, now)),
    ];
    if let Some(reason) = &summary.state_reason {
        rows.insert(3, ("reason", reason.clone()));
    }
    properties(&rows)
}
