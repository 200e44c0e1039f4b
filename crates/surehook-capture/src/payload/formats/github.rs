//! GitHub's `push`, `create`, `delete` and `ping` webhooks. Octokit's schema forbids unknown fields, so add none.

use serde_json::{Value, json};
use surehook_core::model::pushes::payload::{Commit, Person};
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::model::routing::Webhook;

use super::forge_push::{ForgeEvent, Push, fill, rfc3339};
use super::url_encode;

pub(super) fn render(kind: ForgeEvent, push: &Push) -> Webhook {
    let mut body = match kind {
        ForgeEvent::Push | ForgeEvent::TagPush => push_body(push),
        ForgeEvent::Create | ForgeEvent::Delete => json!({
            "ref": push.event.short_name(),
            "ref_type": push.event.ref_type(),
            "pusher_type": "user",
            "repository": repository(push),
        }),
    };
    if kind == ForgeEvent::Create {
        body["master_branch"] = push.default_branch().into();
        body["description"] = Value::Null;
    }
    webhook(kind.as_str(), push, body)
}

/// The `ping` event for an endpoint. `push` supplies the repository.
pub(super) fn ping(endpoint: &Endpoint, push: &Push) -> Webhook {
    let hook_id = endpoint.endpoint_id.as_fields().1;
    let url = format!("{}/hooks/{hook_id}", api_url(push));
    let body = json!({
        "zen": super::sample::TEXT,
        "hook_id": hook_id,
        "hook": {
            "type": "Repository",
            "id": hook_id,
            "name": "web",
            "active": true,
            "events": endpoint.event_types.as_deref().unwrap_or_default(),
            "config": { "content_type": "json", "insecure_ssl": "0", "url": endpoint.url },
            "created_at": rfc3339(endpoint.created_at),
            "updated_at": rfc3339(endpoint.updated_at),
            "url": url,
            "ping_url": format!("{url}/pings"),
            "deliveries_url": format!("{url}/deliveries"),
        },
        "repository": repository(push),
    });
    webhook("ping", push, body)
}

fn webhook(name: &str, push: &Push, mut body: Value) -> Webhook {
    body["sender"] = user(push, push.pusher().0);
    body["sender"]["id"] = push.pusher_id().into();
    Webhook::new(name, body.to_string()).with_header("X-GitHub-Event", name)
}

fn push_body(push: &Push) -> Value {
    let event = &push.event;
    // GitHub describes the repository differently in a push than in any other event, and typed clients rely on it.
    let mut repository = repository(push);
    repository["url"] = push.repository.web_url.as_str().into();
    repository["created_at"] = push.repository.created_at.as_second().into();
    repository["pushed_at"] = push.recorded_at.as_second().into();
    repository["master_branch"] = push.default_branch().into();
    repository["stargazers"] = 0.into();
    repository["owner"]["name"] = push.owner_and_name().0.into();
    repository["owner"]["email"] = Value::Null;
    let (name, email) = push.pusher();
    // The schemas allow null, but some typed clients do not.
    let email = email.filter(|email| !email.is_empty()).unwrap_or("noreply@surehook.invalid");
    json!({
        "ref": event.name,
        "before": event.before,
        "after": event.after,
        "created": event.created,
        "deleted": event.deleted,
        "forced": event.forced,
        "base_ref": null,
        "compare": push.compare_url(),
        "commits": event.commits.iter().map(|listed| commit(push, listed)).collect::<Value>(),
        "head_commit": event.head_commit.as_ref().map(|head| commit(push, head)),
        "repository": repository,
        "pusher": { "name": name, "email": email },
    })
}

fn commit(push: &Push, commit: &Commit) -> Value {
    let person = |person: &Person| json!({ "name": person.name, "email": person.email });
    let mut body = push.commit(commit);
    body["message"] = commit.message.trim_end_matches('\n').into();
    body["tree_id"] = commit.tree_id.as_str().into();
    body["distinct"] = (!commit.pushed_before).into();
    body["author"] = person(&commit.author);
    body["committer"] = person(&commit.committer);
    body
}

fn api_url(push: &Push) -> String {
    format!("{}/api/v3/repos/{}", push.site_url(), push.full_name())
}

fn repository(push: &Push) -> Value {
    let identity = &push.repository;
    let url = api_url(push);
    let (owner, name) = push.owner_and_name();
    let mut body = json!({
        "id": identity.forge_id,
        "node_id": format!("R_{}", push.event.repository.id.simple()),
        "name": name,
        "full_name": push.full_name(),
        "owner": user(push, owner),
        "private": push.is_private(),
        "visibility": if push.is_private() { "private" } else { "public" },
        "fork": push.facts.is_fork.unwrap_or(false),
        "description": push.facts.description,
        "url": url,
        "html_url": identity.web_url,
        "svn_url": identity.web_url,
        "clone_url": identity.clone_url,
        "git_url": identity.clone_url,
        "ssh_url": push.ssh_url(),
        "default_branch": push.default_branch(),
        "created_at": rfc3339(identity.created_at),
        "updated_at": rfc3339(push.recorded_at),
        "pushed_at": rfc3339(push.recorded_at),
        "topics": [],
        "custom_properties": {},
    });
    body["owner"]["id"] = push.facts.owner_id.unwrap_or_default().into();
    fill(&mut body, Value::Null, "homepage language license mirror_url");
    fill(&mut body, 0, "size forks forks_count open_issues open_issues_count stargazers_count watchers watchers_count");
    fill(&mut body, false, "archived disabled is_template web_commit_signoff_required");
    fill(&mut body, false, "has_issues has_projects has_downloads has_wiki has_pages has_discussions");
    with_links(body, &url, &REPOSITORY_LINKS)
}

fn user(push: &Push, login: &str) -> Value {
    let site_url = push.site_url();
    let slug = url_encode(login);
    let url = format!("{site_url}/api/v3/users/{slug}");
    let body = json!({
        "login": login,
        "id": 0,
        "node_id": format!("U_{slug}"),
        "type": "User",
        "site_admin": false,
        "url": url,
        "html_url": format!("{site_url}/{slug}"),
        "avatar_url": format!("{site_url}/{slug}.png"),
        "gravatar_id": "",
    });
    with_links(body, &url, &USER_LINKS)
}

/// Adds the API links that the schemas require. surehook does not serve them.
fn with_links(mut body: Value, base_url: &str, links: &[(&str, &str)]) -> Value {
    for (field, path) in links {
        body[field] = format!("{base_url}/{path}").into();
    }
    body
}

const USER_LINKS: [(&str, &str); 9] = [
    ("events_url", "events{/privacy}"),
    ("followers_url", "followers"),
    ("following_url", "following{/other_user}"),
    ("gists_url", "gists{/gist_id}"),
    ("organizations_url", "orgs"),
    ("received_events_url", "received_events"),
    ("repos_url", "repos"),
    ("starred_url", "starred{/owner}{/repo}"),
    ("subscriptions_url", "subscriptions"),
];

const REPOSITORY_LINKS: [(&str, &str); 36] = [
    ("archive_url", "{archive_format}{/ref}"),
    ("assignees_url", "assignees{/user}"),
    ("blobs_url", "git/blobs{/sha}"),
    ("branches_url", "branches{/branch}"),
    ("collaborators_url", "collaborators{/collaborator}"),
    ("comments_url", "comments{/number}"),
    ("commits_url", "commits{/sha}"),
    ("compare_url", "compare/{base}...{head}"),
    ("contents_url", "contents/{+path}"),
    ("contributors_url", "contributors"),
    ("deployments_url", "deployments"),
    ("downloads_url", "downloads"),
    ("events_url", "events"),
    ("forks_url", "forks"),
    ("git_commits_url", "git/commits{/sha}"),
    ("git_refs_url", "git/refs{/sha}"),
    ("git_tags_url", "git/tags{/sha}"),
    ("hooks_url", "hooks"),
    ("issue_comment_url", "issues/comments{/number}"),
    ("issue_events_url", "issues/events{/number}"),
    ("issues_url", "issues{/number}"),
    ("keys_url", "keys{/key_id}"),
    ("labels_url", "labels{/name}"),
    ("languages_url", "languages"),
    ("merges_url", "merges"),
    ("milestones_url", "milestones{/number}"),
    ("notifications_url", "notifications{?since,all,participating}"),
    ("pulls_url", "pulls{/number}"),
    ("releases_url", "releases{/id}"),
    ("stargazers_url", "stargazers"),
    ("statuses_url", "statuses/{sha}"),
    ("subscribers_url", "subscribers"),
    ("subscription_url", "subscription"),
    ("tags_url", "tags"),
    ("teams_url", "teams"),
    ("trees_url", "git/trees{/sha}"),
];
