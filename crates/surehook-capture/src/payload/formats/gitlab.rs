//! GitLab's `Push Hook` and `Tag Push Hook`.

use serde_json::{Value, json};
use surehook_core::model::forges::ForgeKind;
use surehook_core::model::pushes::payload::Commit;
use surehook_forge::hooks::Subject;
use surehook_outbox::model::routing::Webhook;

use super::forge_push::{ForgeEvent, Push};

/// GitLab lists only the newest commits of a push.
pub(super) const COMMITS_MAX: usize = 20;
const VISIBILITY_PRIVATE: u8 = 0;
const VISIBILITY_PUBLIC: u8 = 20;

pub(super) fn render(kind: ForgeEvent, push: &Push) -> Webhook {
    let event = &push.event;
    let (name, email) = push.pusher();
    // The payload has no head commit. For a tag GitLab lists the tagged commit, and receivers build from that list.
    let (header, commits, total_commits) = if kind == ForgeEvent::TagPush {
        ("Tag Push Hook", event.head_commit.as_slice(), u64::from(event.head_commit.is_some()))
    } else {
        ("Push Hook", event.commits.as_slice(), event.total_commits)
    };
    let branch_tip = (event.branch().is_some() && !event.deleted).then_some(&event.after);
    let skips_ci = event.push_options.iter().any(|option| option == "ci.skip");
    let body = json!({
        "object_kind": kind.as_str(),
        "event_name": kind.as_str(),
        "ref": event.name,
        "ref_protected": false,
        "before": event.before,
        "after": event.after,
        "checkout_sha": event.head_commit.as_ref().map(|head| &head.id).or(branch_tip),
        "message": null,
        "user_id": push.pusher_id(),
        "user_name": name,
        "user_username": name,
        "user_email": email.unwrap_or_default(),
        "user_avatar": null,
        "project_id": push.repository.forge_id,
        "project": project(push),
        "repository": repository(push),
        "commits": commits.iter().map(|listed| commit(push, listed)).collect::<Value>(),
        "total_commits_count": total_commits,
        "push_options": if skips_ci { json!({ "ci": { "skip": true } }) } else { json!({}) },
    });
    Webhook::new(kind.as_str(), body.to_string())
        .with_header("X-Gitlab-Event", header)
        .with_header("X-Gitlab-Instance", push.site_url())
}

/// Adds the headers of a relayed event: `merge_request` is `Merge Request Hook`.
pub(super) fn with_event(webhook: Webhook, name: &str) -> Webhook {
    let capitalized = |word: &str| {
        let (first, rest) = word.split_at_checked(1).unwrap_or_default();
        format!("{}{rest} ", first.to_ascii_uppercase())
    };
    let words: String = name.split('_').map(capitalized).collect();
    let webhook = webhook.with_header("X-Gitlab-Event", format!("{words}Hook"));
    let project = Subject::read(ForgeKind::Gitlab, name, &webhook.body).ok().flatten();
    match project.as_ref().and_then(Subject::site_url) {
        Some(url) => webhook.with_header("X-Gitlab-Instance", url),
        None => webhook,
    }
}

fn commit(push: &Push, commit: &Commit) -> Value {
    let mut body = push.commit(commit);
    body["title"] = commit.title().into();
    body["author"] = json!({ "name": commit.author.name, "email": commit.author.email.as_deref().unwrap_or_default() });
    body
}

fn repository(push: &Push) -> Value {
    json!({
        "name": push.owner_and_name().1,
        "description": push.facts.description.as_deref().unwrap_or_default(),
        "homepage": push.repository.web_url,
        "url": push.ssh_url(),
        "git_http_url": push.repository.clone_url,
        "git_ssh_url": push.ssh_url(),
        "visibility_level": if push.is_private() { VISIBILITY_PRIVATE } else { VISIBILITY_PUBLIC },
    })
}

fn project(push: &Push) -> Value {
    let mut body = repository(push);
    body["id"] = push.repository.forge_id.into();
    body["namespace"] = push.owner_and_name().0.into();
    body["path_with_namespace"] = push.full_name().into();
    body["default_branch"] = push.default_branch().into();
    body["web_url"] = push.repository.web_url.as_str().into();
    body["http_url"] = push.repository.clone_url.as_str().into();
    body["ssh_url"] = push.ssh_url().into();
    body["avatar_url"] = Value::Null;
    body["ci_config_path"] = Value::Null;
    body
}
