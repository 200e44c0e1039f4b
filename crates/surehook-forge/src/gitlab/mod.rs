//! GitLab's REST API.

mod children;
mod forks;
mod hooks;
mod pipelines;
mod pull_requests;
mod start_failures;

use serde_json::Value;
use surehook_core::model::builds::status::{Caveat, StartFailure, StatusOrigin, StatusState};
use surehook_core::model::forges::{ForgeRepository, ForgeStatus, ForgeUrl, JobStart};

use super::api::{Paging, escaped};
use super::dialect::{ForgeCommit, ReadFuture, ResultsFuture};
use super::{ChangeSet, Client, CommitResults, Dialect, ForkBuild, Profile, line, size, text, time};

const PROFILE: Profile = Profile {
    label: "GitLab",
    default_url: Some("https://gitlab.com"),
    has_subgroups: true,
    redelivers_hooks: false,
    has_advisory_forks: false,
    redirects_former_names: false,
    has_token_route: true,
    has_apps: false,
    limits_git_with_api: true,
    // Comparisons must leave most of the connection's request budget to the polls.
    compared_repositories_per_interval: 15,
    token_scopes: "read_api and read_repository",
    visibility_advice: "the token's account needs the role Reporter",
    results_permission: "The token needs the scope read_api, and its account the role Reporter.",
    pull_request_path: "-/merge_requests",
    hooks: hooks::PROFILE,
};

pub(super) struct Gitlab;

impl Dialect for Gitlab {
    fn profile(&self) -> &'static Profile {
        &PROFILE
    }

    fn api_url(&self, url: &ForgeUrl) -> String {
        format!("{}/api/v4", url.as_str())
    }

    fn paging(&self) -> Paging {
        Paging { parameter: "per_page", size: 100 }
    }

    /// By default, GitLab adds the projects that other groups share with this one.
    fn organization_route(&self, org: &str) -> String {
        format!("/groups/{}/projects?include_subgroups=true&with_shared=false&order_by=id&sort=asc", escaped(org))
    }

    fn user_routes(&self, user: &str) -> Vec<String> {
        vec![format!("/users/{}/projects?statistics=true&order_by=id&sort=asc", escaped(user))]
    }

    fn repository_route(&self, id: i64) -> String {
        format!("/projects/{id}?statistics=true")
    }

    /// Versions before 17.8 ignore `sort`, and list the oldest first.
    fn statuses_route(&self, id: i64, _full_name: &str, sha: &str) -> String {
        format!("/projects/{id}/repository/commits/{sha}/statuses?sort=desc")
    }

    fn commits_route(&self, id: i64, _full_name: &str, start: &str) -> String {
        format!("/projects/{id}/repository/commits?ref_name={start}&first_parent=true")
    }

    fn pushes_route(&self, id: i64, _full_name: &str, _branch: &str) -> String {
        format!("/projects/{id}/events?action=pushed")
    }

    fn files_route(&self, id: i64, _full_name: &str, change: ChangeSet<'_>) -> String {
        match change {
            ChangeSet::Commit(sha) => format!("/projects/{id}/repository/commits/{sha}/diff"),
            ChangeSet::PullRequest(number) => format!("/projects/{id}/merge_requests/{number}/diffs"),
        }
    }

    fn repository(&self, url: &ForgeUrl, fields: &Value) -> Option<ForgeRepository> {
        let import = fields["import_status"].as_str().unwrap_or("none");
        Some(ForgeRepository {
            is_copy: fields["forked_from_project"].is_object() || fields["mirror"] == true || import != "none",
            parent: line(&fields["forked_from_project"]["path_with_namespace"]),
            activity_at: time(&fields["last_activity_at"]),
            // A pull mirror passes through these states at each update.
            is_importing: matches!(import, "scheduled" | "started")
                && (fields["mirror"] != true || fields["empty_repo"] == true),
            is_private: fields["visibility"] != "public",
            has_code: fields["repository_access_level"] != "disabled",
            size_bytes: size(&fields["statistics"]["repository_size"]),
            ..super::repository(url, fields, ["path_with_namespace", "http_url_to_repo", "web_url", "ssh_url_to_repo"])?
        })
    }

    /// GitLab changes a status in place. The jobs of its own pipelines are statuses too.
    fn status(&self, fields: &Value) -> Option<ForgeStatus> {
        let status = fields["status"].as_str()?;
        let is_tolerated = fields["allow_failure"] == true && matches!(status, "failed" | "canceled");
        let state = match status {
            _ if is_tolerated => StatusState::Success,
            "success" => StatusState::Success,
            "failed" => StatusState::Failure,
            "canceled" => StatusState::Error,
            _ => StatusState::Pending,
        };
        let description = match status {
            _ if is_tolerated => Some(format!("{status}, which is allowed")),
            "canceled" => text(&fields["description"]).or_else(|| Some(status.to_owned())),
            _ => text(&fields["description"]),
        };
        let start = match status {
            "created" | "skipped" | "manual" if fields["allow_failure"] == true => JobStart::Optional,
            "created" | "skipped" => JobStart::Behind,
            "manual" => JobStart::Manual,
            _ => JobStart::Started,
        };
        // `pipelines::combine` keeps this only if it holds for the whole pipeline.
        let start_failure = start_failures::has_failed_unstarted(fields).then_some(StartFailure::NoSteps);
        let caveat = is_tolerated.then_some(Caveat::AllowedFailure);
        Some(ForgeStatus {
            id: fields["id"].as_i64().unwrap_or_default(),
            state,
            context: text(&fields["name"]).unwrap_or_else(|| "default".into()),
            description,
            target_url: line(&fields["target_url"]),
            creator: text(&fields["author"]["username"]),
            reported_at: ["finished_at", "started_at", "created_at"].iter().find_map(|name| time(&fields[*name]))?,
            start,
            origin: StatusOrigin { start_failure, caveat, ..origin(fields) },
        })
    }

    fn add_runs<'a>(&self, client: &'a Client, commit: ForgeCommit<'a>, statuses: CommitResults) -> ResultsFuture<'a> {
        Box::pin(pipelines::add(client, commit.repository_id, commit.sha, statuses))
    }

    fn fork_build<'a>(&self, client: &'a Client, id: i64, number: i64) -> ReadFuture<'a, Option<ForkBuild>> {
        Box::pin(forks::read(client, id, number))
    }

    /// GitLab renames a deleted project or group. The projects of such a group have no other mark.
    fn is_deleted(&self, fields: &Value) -> bool {
        let is_renamed =
            |name: &str| name.rsplit_once("-deletion_scheduled-").is_some_and(|(_, id)| id.parse::<u64>().is_ok());
        ["marked_for_deletion_on", "marked_for_deletion_at"].iter().any(|name| fields[*name].is_string())
            || fields["path_with_namespace"].as_str().is_some_and(|path| path.split('/').any(is_renamed))
    }
}

/// The pipeline of a merge request names no branch, because many projects run it instead of the branch's pipeline.
fn origin(fields: &Value) -> StatusOrigin {
    let name = line(&fields["ref"]).unwrap_or_default();
    let name = name.strip_prefix("refs/heads/").or(name.strip_prefix("refs/tags/")).unwrap_or(&name);
    let is_branch = !name.is_empty() && !name.starts_with("refs/");
    StatusOrigin {
        source: if is_branch { String::new() } else { name.to_owned() },
        suite_id: fields["pipeline_id"].as_i64(),
        run_id: fields["id"].as_i64(),
        branch: is_branch.then(|| name.to_owned()),
        started_at: time(&fields["created_at"]),
        ..StatusOrigin::default()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_project_that_awaits_deletion_is_absent() {
        assert!(!Gitlab.is_deleted(&json!({ "marked_for_deletion_on": null })));
        assert!(Gitlab.is_deleted(&json!({ "marked_for_deletion_on": "2026-01-31" })));
        assert!(Gitlab.is_deleted(&json!({ "path_with_namespace": "acme/sub-deletion_scheduled-7/app" })));
    }
}
