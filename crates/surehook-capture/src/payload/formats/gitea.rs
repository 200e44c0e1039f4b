//! Gitea's `push`, `create` and `delete` webhooks, with the fields of Gitea 1.25.

use jiff::Timestamp;
use serde_json::{Value, json};
use surehook_core::model::pushes::payload::{Commit, Person};
use surehook_outbox::model::routing::Webhook;

use super::forge_push::{ForgeEvent, Push, fill, rfc3339};
use super::url_encode;

/// Go's zero time, which Gitea sends for "never".
const NEVER: &str = "0001-01-01T00:00:00Z";

pub(super) fn render(kind: ForgeEvent, push: &Push) -> Webhook {
    let event = &push.event;
    let (login, email) = push.pusher();
    let mut sender = user(push, login, email);
    sender["id"] = push.pusher_id().into();
    let mut body = match kind {
        ForgeEvent::Push | ForgeEvent::TagPush => json!({
            "ref": event.name,
            "before": event.before,
            "after": event.after,
            "compare_url": push.compare_url(),
            "commits": event.commits.iter().rev().map(|listed| commit(push, listed)).collect::<Value>(),
            "total_commits": event.total_commits,
            "head_commit": event.head_commit.as_ref().map(|head| commit(push, head)),
            "pusher": sender,
        }),
        ForgeEvent::Create => json!({ "ref": event.short_name(), "ref_type": event.ref_type(), "sha": event.after }),
        ForgeEvent::Delete => json!({ "ref": event.short_name(), "ref_type": event.ref_type(), "pusher_type": "user" }),
    };
    body["repository"] = repository(push);
    body["sender"] = sender;
    with_event(Webhook::new(kind.as_str(), format!("{body:#}")), kind.as_str(), kind.as_str())
}

/// Adds the headers that name an event.
pub(super) fn with_event(webhook: Webhook, name: &str, subtype: &str) -> Webhook {
    let mut webhook = webhook
        .with_header("X-Gitea-Hook-Installation-Target-Type", "repository")
        .with_header("X-GitHub-Hook-Installation-Target-Type", "repository");
    for family in ["Gitea", "Forgejo", "Gogs", "GitHub"] {
        webhook = webhook
            .with_header(format!("X-{family}-Event"), name)
            .with_header(format!("X-{family}-Event-Type"), subtype);
    }
    webhook
}

fn commit(push: &Push, commit: &Commit) -> Value {
    let mut body = push.commit(commit);
    body["author"] = person(&commit.author);
    body["committer"] = person(&commit.committer);
    body["verification"] = Value::Null;
    body
}

fn person(person: &Person) -> Value {
    json!({ "name": person.name, "email": person.email.as_deref().unwrap_or_default(), "username": "" })
}

fn repository(push: &Push) -> Value {
    let identity = &push.repository;
    let (owner, name) = push.owner_and_name();
    let url = format!("{}/api/v1/repos/{}", push.site_url(), push.full_name());
    let mut body = json!({
        "id": identity.forge_id,
        "owner": user(push, owner, None),
        "name": name,
        "full_name": push.full_name(),
        "url": url,
        "languages_url": format!("{url}/languages"),
        "html_url": identity.web_url,
        "clone_url": identity.clone_url,
        "ssh_url": push.ssh_url(),
        "default_branch": push.default_branch(),
        "object_format_name": if push.event.after.len() == 64 { "sha256" } else { "sha1" },
        "created_at": rfc3339(identity.created_at),
        "updated_at": rfc3339(push.recorded_at),
        "archived_at": rfc3339(Timestamp::UNIX_EPOCH),
        "mirror_updated": NEVER,
        "permissions": { "admin": false, "push": true, "pull": true },
        "projects_mode": "all",
        "default_merge_style": "merge",
        "topics": [],
        "licenses": [],
        "has_code": true,
        "private": push.is_private(),
        "fork": push.facts.is_fork.unwrap_or(false),
        "description": push.facts.description.as_deref().unwrap_or_default(),
    });
    // Woodpecker copies `has_pull_requests` to its own record, and hides pull requests if it is false.
    body["has_pull_requests"] = push.facts.has_pull_requests.unwrap_or(true).into();
    body["owner"]["id"] = push.facts.owner_id.unwrap_or_default().into();
    fill(&mut body, "", "language link original_url website avatar_url mirror_interval");
    fill(&mut body, 0, "size stars_count forks_count watchers_count open_issues_count open_pr_counter release_counter");
    fill(
        &mut body,
        false,
        "empty template mirror archived internal has_issues has_wiki has_projects has_releases
         has_packages has_actions ignore_whitespace_conflicts allow_merge_commits allow_rebase allow_rebase_explicit
         allow_squash_merge allow_fast_forward_only_merge allow_rebase_update allow_manual_merge
         autodetect_manual_merge default_delete_branch_after_merge default_allow_maintainer_edit",
    );
    let tracker = &mut body["internal_tracker"];
    fill(tracker, false, "enable_time_tracker allow_only_contributors_to_track_time enable_issue_dependencies");
    body
}

fn user(push: &Push, login: &str, email: Option<&str>) -> Value {
    let html_url = format!("{}/{}", push.site_url(), url_encode(login));
    let mut body = json!({
        "login": login,
        "username": login,
        "email": email.unwrap_or_default(),
        "html_url": html_url,
        "avatar_url": format!("{html_url}.png"),
        "created": rfc3339(push.repository.created_at),
        "last_login": NEVER,
        "visibility": "public",
    });
    fill(&mut body, "", "login_name full_name language location website description");
    fill(&mut body, 0, "id source_id followers_count following_count starred_repos_count");
    fill(&mut body, false, "is_admin restricted active prohibit_login");
    body
}
