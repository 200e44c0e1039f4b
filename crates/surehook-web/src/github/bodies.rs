//! The JSON objects of GitHub's API, with the fields that status clients read.

use jiff::Timestamp;
use serde_json::{Value, json};
use surehook_app::builds::statuses::{CommitObject, CommitSignature, CommitStatus, StatusRepository, StatusState};
use surehook_core::model::builds::status::decisive;

/// There is no quota, but clients wait if little of it remains.
const REQUESTS_REMAINING: u32 = 1_000_000;

/// `url` is the repository's address in this API.
pub(super) fn status(url: &str, status: &CommitStatus) -> Value {
    let created_at = format!("{:.0}", status.created_at);
    json!({
        "id": status.status_id,
        "node_id": format!("SC_{}", status.status_id),
        "url": format!("{url}/statuses/{}", status.sha),
        "state": status.state,
        "context": status.context,
        "description": status.description,
        "target_url": status.target_url,
        "avatar_url": null,
        "creator": user(&status.creator),
        "created_at": created_at,
        "updated_at": created_at,
    })
}

/// `files` is empty, because a token for statuses may not read the repository's contents.
pub(super) fn commit(url: &str, repository: &StatusRepository, commit: &CommitObject) -> Value {
    let CommitObject { sha, tree, .. } = commit;
    let api_url = |sha: &str| format!("{url}/commits/{sha}");
    let html_url = |sha: &str| format!("{}/commit/{sha}", repository.identity.web_url);
    let parent = |sha: &String| json!({ "sha": sha, "url": api_url(sha), "html_url": html_url(sha) });
    let signature = |signature: &CommitSignature| json!({ "name": signature.name, "email": signature.email, "date": format!("{:.0}", signature.date) });
    json!({
        "sha": sha,
        "node_id": format!("C_{sha}"),
        "url": api_url(sha),
        "html_url": html_url(sha),
        "comments_url": format!("{}/comments", api_url(sha)),
        "commit": {
            "url": format!("{url}/git/commits/{sha}"),
            "author": signature(&commit.author),
            "committer": signature(&commit.committer),
            "message": commit.message,
            "tree": { "sha": tree, "url": format!("{url}/git/trees/{tree}") },
            "comment_count": 0,
        },
        "author": null,
        "committer": null,
        "parents": commit.parents.iter().map(parent).collect::<Value>(),
        "files": [],
    })
}

/// As at GitHub, a commit without statuses is pending, and an error is a failure.
pub(super) fn combined_state(latest: &[CommitStatus]) -> StatusState {
    match decisive(latest).map(|status| status.state) {
        None => StatusState::Pending,
        Some(StatusState::Error) => StatusState::Failure,
        Some(state) => state,
    }
}

/// The id, names and URLs are those of the repository's webhooks.
pub(super) fn repository(url: &str, repository: &StatusRepository) -> Value {
    let identity = &repository.identity;
    let (owner, name) = identity.owner_and_name();
    json!({
        "id": identity.forge_id,
        "node_id": format!("R_{}", repository.repository_id.simple()),
        "name": name,
        "full_name": identity.full_name(),
        "owner": user(owner),
        "private": true,
        "fork": false,
        "url": url,
        "statuses_url": format!("{url}/statuses/{{sha}}"),
        "html_url": identity.web_url,
        "clone_url": identity.clone_url,
        "created_at": format!("{:.0}", identity.created_at),
        "permissions": { "admin": false, "push": repository.can_report, "pull": true },
    })
}

pub(super) fn user(login: &str) -> Value {
    json!({ "login": login, "id": 0, "type": "User", "site_admin": false })
}

pub(super) fn rate_limit(now: Timestamp) -> Value {
    let rate = json!({
        "limit": REQUESTS_REMAINING,
        "remaining": REQUESTS_REMAINING,
        "used": 0,
        "reset": now.as_second() + 3600,
    });
    json!({ "resources": { "core": rate, "search": rate, "graphql": rate, "integration_manifest": rate }, "rate": rate })
}
