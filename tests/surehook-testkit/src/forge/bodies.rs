//! The JSON of each dialect. GitHub's has every field that its OpenAPI description requires.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::Dialect::{Gitea, Github, Gitlab};
use super::repositories::Report;
use super::{Delivery, Repository, State};

const REPOSITORY_LINKS: &str = "archive assignees blobs branches collaborators comments commits compare contents \
    contributors deployments downloads events forks git_commits git_refs git_tags hooks issue_comment issue_events \
    issues keys labels languages merges milestones notifications pulls releases stargazers statuses subscribers \
    subscription tags teams trees";
const REPOSITORY_COUNTS: &str = "forks forks_count network_count open_issues open_issues_count stargazers_count \
    subscribers_count watchers watchers_count";
const REPOSITORY_FLAGS: &str = "disabled has_discussions has_downloads has_issues has_pages has_projects has_wiki";
const USER_LINKS: &str =
    "avatar events followers following gists html organizations received_events repos starred subscriptions";
const ELSEWHERE: &str = "https://old.example.com/app.git";

pub(super) fn repository(state: &State, repository: &Repository) -> Value {
    let Repository { id, full_name, default_branch, parent, is_import, is_importing, is_private, .. } = repository;
    let (owner, name) = full_name.rsplit_once('/').expect("OWNER/NAME");
    let (web_url, ssh_url) = (format!("{}/{full_name}", state.url), format!("git@forge.example.com:{full_name}.git"));
    let clone_url = repository.clone_url.clone().unwrap_or_else(|| format!("{web_url}.git"));
    let created_at = repository.created_at.to_string();
    let activity_at = repository.activity_at.to_string();
    let mut body = json!({ "id": id, "name": name, "default_branch": default_branch, "created_at": created_at });
    body["archived"] = repository.is_archived.into();
    if state.dialect == Gitlab {
        let import = if *is_importing {
            "started"
        } else if *is_import || parent.is_some() {
            "finished"
        } else {
            "none"
        };
        if let Some(parent) = parent {
            body["forked_from_project"] = json!({ "path_with_namespace": parent });
        }
        let fields = json!({
            "path_with_namespace": full_name, "web_url": web_url, "http_url_to_repo": clone_url, "ssh_url_to_repo": ssh_url,
            "import_status": import, "empty_repo": is_importing,
            "repository_access_level": if repository.has_code { "enabled" } else { "disabled" },
            "visibility": if *is_private { "private" } else { "public" },
            "created_at": format!("{:.3}", repository.created_at), "last_activity_at": activity_at,
            "marked_for_deletion_on": repository.is_marked_for_deletion.then(|| state.now().strftime("%F").to_string()),
        });
        return merged(body, fields);
    }
    let fields = json!({
        "full_name": full_name, "html_url": web_url, "clone_url": clone_url, "ssh_url": ssh_url, "private": is_private,
        "fork": parent.is_some(), "owner": user(state, owner), "updated_at": activity_at, "size": repository.size_kib,
    });
    body = merged(body, fields);
    if let Some(parent) = parent {
        let source = Repository { full_name: parent.clone(), parent: None, ..repository.clone() };
        body["parent"] = self::repository(state, &source);
    }
    if state.dialect == Gitea {
        let original_url = if *is_import { ELSEWHERE } else { "" };
        body["has_code"] = repository.has_code.into();
        return merged(body, json!({ "mirror": false, "empty": is_importing, "original_url": original_url }));
    }
    let url = format!("{}/api/v3/repos/{full_name}", state.url);
    add_links(&mut body, &url, REPOSITORY_LINKS);
    REPOSITORY_COUNTS.split(' ').for_each(|count| body[count] = json!(0));
    REPOSITORY_FLAGS.split(' ').for_each(|flag| body[flag] = json!(false));
    let fields = json!({
        "node_id": format!("R_{id}"), "description": null, "homepage": null, "language": null, "license": null,
        "mirror_url": is_import.then_some(ELSEWHERE), "pushed_at": activity_at, "updated_at": created_at,
        "git_url": format!("{}.git", web_url.replacen("http", "git", 1)), "svn_url": web_url,
    });
    merged(body, fields)
}

/// The statuses or check runs of a commit, newest first. GitLab omits a job that was retried.
pub(super) fn reports(state: &State, repository: &Repository, sha: &str, are_check_runs: bool) -> Vec<Value> {
    let found =
        repository.reports.iter().rev().filter(|report| report.sha == sha && report.is_check_run == are_check_runs);
    let found =
        found.filter(|report| report.fields["retried"] != true && !super::runs::is_in_child(repository, report));
    found.map(|found| merged(report(state, found), found.fields.clone())).collect()
}

pub(super) fn report(forge: &State, report: &Report) -> Value {
    let Report { id, sha, context, state, .. } = report;
    let (time, is_pending) = (report.reported_at.to_string(), state == "pending");
    let (url, finished_at) = (format!("https://ci.example.com/builds/{id}"), (!is_pending).then_some(&time));
    let status = json!({ "id": id, "description": null, "target_url": url, "created_at": time });
    match forge.dialect {
        Github if report.is_check_run => {
            let (status, conclusion) = if is_pending { ("in_progress", None) } else { ("completed", Some(state)) };
            // A run of the mock has the id of its suite.
            let url = match report.fields["check_suite"]["id"].as_i64() {
                Some(run_id) if report.fields["app"]["slug"] == "github-actions" => {
                    format!("https://ci.example.com/actions/runs/{run_id}/job/{id}")
                }
                _ => url,
            };
            let output =
                json!({ "title": null, "summary": null, "text": null, "annotations_count": 0, "annotations_url": url });
            json!({
                "id": id, "node_id": "CR", "head_sha": sha, "name": context, "url": url, "html_url": url, "details_url": url,
                "status": status, "conclusion": conclusion, "started_at": time, "completed_at": finished_at, "external_id": null,
                "check_suite": null, "app": null, "pull_requests": [], "output": output,
            })
        }
        Github => merged(
            status,
            json!({
                "state": state, "context": context, "creator": user(forge, "ci"), "url": url, "avatar_url": null, "node_id": "SC",
                "updated_at": time,
            }),
        ),
        Gitea => merged(status, json!({ "status": state, "context": context, "creator": user(forge, "ci") })),
        Gitlab => {
            let state = match state.as_str() {
                "failure" => "failed",
                "error" => "canceled",
                state => state,
            };
            merged(
                status,
                json!({ "status": state, "name": context, "author": { "username": "ci" }, "finished_at": finished_at }),
            )
        }
    }
}

/// A push in the list of a repository's activity.
pub(super) fn activity(state: &State, (branch, at): &(String, Timestamp)) -> Value {
    let (ref_name, time) = (format!("refs/heads/{branch}"), at.to_string());
    match state.dialect {
        Github => json!({ "activity_type": "push", "ref": ref_name, "timestamp": time }),
        Gitea => json!({ "op_type": "commit_repo", "ref_name": ref_name, "created": time }),
        Gitlab => json!({ "push_data": { "ref_type": "branch", "ref": branch }, "created_at": time }),
    }
}

pub(super) fn hook(state: &State, org: &str, url: &str) -> Value {
    let (own_url, time) = (format!("{}/api/v3/orgs/{org}/hooks/1", state.url), "2020-01-01T00:00:00Z");
    json!({
        "id": 1, "type": "Organization", "name": "web", "active": true, "events": ["*"], "url": own_url,
        "ping_url": format!("{own_url}/pings"), "config": { "url": url, "content_type": "json" }, "created_at": time, "updated_at": time,
    })
}

pub(super) fn delivery(delivery: &Delivery) -> Value {
    let status = if (200..300).contains(&delivery.status) { "OK" } else { "failed" };
    json!({
        "id": delivery.id, "guid": delivery.guid, "delivered_at": delivery.delivered_at.to_string(), "event": delivery.event,
        "redelivery": delivery.is_redelivery, "duration": 0.1, "status": status, "status_code": delivery.status, "action": null,
        "installation_id": null, "repository_id": null,
    })
}

fn user(state: &State, login: &str) -> Value {
    let mut body =
        json!({ "id": 1, "node_id": "U", "login": login, "type": "User", "site_admin": false, "gravatar_id": "" });
    add_links(&mut body, &format!("{}/users/{login}", state.url), USER_LINKS);
    body
}

fn add_links(body: &mut Value, url: &str, names: &str) {
    body["url"] = json!(url);
    names.split(' ').for_each(|name| body[format!("{name}_url")] = json!(format!("{url}/{name}")));
}

pub(super) fn merged(mut body: Value, fields: Value) -> Value {
    if let (Some(body), Value::Object(fields)) = (body.as_object_mut(), fields) {
        body.extend(fields);
    }
    body
}
