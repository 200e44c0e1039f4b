//! The API of Gitea and Forgejo.

mod hooks;
mod pull_requests;

use serde_json::Value;
use surehook_core::model::builds::status::{StatusOrigin, StatusState};
use surehook_core::model::forges::{ForgeRepository, ForgeStatus, ForgeUrl, JobStart};

use super::api::Paging;
use super::{ChangeSet, Dialect, Profile, line, text, time};

const PROFILE: Profile = Profile {
    label: "Gitea or Forgejo",
    default_url: None,
    has_subgroups: false,
    redelivers_hooks: false,
    has_advisory_forks: false,
    redirects_former_names: true,
    has_token_route: false,
    has_apps: false,
    limits_git_with_api: true,
    compared_repositories_per_interval: 50,
    token_scopes: "read:organization, read:repository, read:issue and read:user",
    visibility_advice: "the token must not be limited to public ones, and its account must be able to read them",
    results_permission: "The token needs the scope read:repository, and its account must be able to read the code \
        and the pull requests.",
    pull_request_path: "pulls",
    hooks: hooks::PROFILE,
};

pub(super) struct Gitea;

impl Dialect for Gitea {
    fn profile(&self) -> &'static Profile {
        &PROFILE
    }

    fn api_url(&self, url: &ForgeUrl) -> String {
        format!("{}/api/v1", url.as_str())
    }

    fn paging(&self) -> Paging {
        Paging { parameter: "limit", size: 50 }
    }

    fn organization_route(&self, org: &str) -> String {
        format!("/orgs/{org}/repos")
    }

    fn user_routes(&self, user: &str) -> Vec<String> {
        vec![format!("/users/{user}/repos")]
    }

    fn repository_route(&self, id: i64) -> String {
        format!("/repositories/{id}")
    }

    /// By index, because the default order has ties. Despite its name, `leastindex` lists the newest first.
    fn statuses_route(&self, _id: i64, full_name: &str, sha: &str) -> String {
        format!("/repos/{full_name}/commits/{sha}/statuses?sort=leastindex")
    }

    fn commits_route(&self, _id: i64, full_name: &str, start: &str) -> String {
        format!("/repos/{full_name}/commits?sha={start}&stat=false&verification=false&files=false")
    }

    fn pushes_route(&self, _id: i64, full_name: &str, _branch: &str) -> String {
        format!("/repos/{full_name}/activities/feeds?page=1")
    }

    fn files_route(&self, _id: i64, full_name: &str, change: ChangeSet<'_>) -> String {
        match change {
            ChangeSet::Commit(sha) => format!("/repos/{full_name}/git/commits/{sha}"),
            ChangeSet::PullRequest(number) => format!("/repos/{full_name}/pulls/{number}/files"),
        }
    }

    fn repository(&self, url: &ForgeUrl, fields: &Value) -> Option<ForgeRepository> {
        let mut fields = fields.clone();
        use_public_urls(&mut fields);
        let is_migration = text(&fields["original_url"]).is_some();
        Some(ForgeRepository {
            is_copy: fields["fork"] == true || fields["mirror"] == true || is_migration,
            activity_at: time(&fields["updated_at"]),
            // The API has no state for a migration, but the repository is empty until its refs are copied.
            is_importing: is_migration && fields["empty"] == true,
            is_private: fields["private"] != false
                || matches!(fields["owner"]["visibility"].as_str(), Some("limited" | "private")),
            has_code: fields["has_code"] != false,
            ..super::repository(url, &fields, ["full_name", "clone_url", "html_url", "ssh_url"])?
        })
    }

    fn status(&self, fields: &Value) -> Option<ForgeStatus> {
        let state = match fields["status"].as_str()? {
            "skipped" => StatusState::Success,
            "warning" => StatusState::Failure,
            state => state.parse().ok()?,
        };
        Some(ForgeStatus {
            id: fields["id"].as_i64().unwrap_or_default(),
            state,
            context: text(&fields["context"]).unwrap_or_else(|| "default".into()),
            description: text(&fields["description"]),
            target_url: line(&fields["target_url"]),
            creator: text(&fields["creator"]["login"]),
            reported_at: time(&fields["created_at"])?,
            start: JobStart::Started,
            origin: StatusOrigin { is_skipped: is_skipped(fields), ..StatusOrigin::default() },
        })
    }
}

/// Older releases have no state for a skipped job of Actions, and report a success with a fixed description.
fn is_skipped(status: &Value) -> bool {
    status["status"] == "skipped" || (status["status"] == "success" && status["description"] == "Has been skipped")
}

/// Gives a repository from the API the addresses that it has in the webhook of a push.
///
/// With `PUBLIC_URL_DETECTION = auto`, the API repeats the caller's host, and only `url` has the forge's `ROOT_URL`.
fn use_public_urls(repository: &mut Value) {
    let Some(name) = repository["full_name"].as_str() else { return };
    let route = format!("/api/v1/repos/{name}");
    let Some(root_url) = repository["url"].as_str().and_then(|url| url.strip_suffix(&route)) else { return };
    let web_url = format!("{root_url}/{name}");
    repository["clone_url"] = format!("{web_url}.git").into();
    repository["html_url"] = web_url.into();
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_repository_is_fetched_at_the_internal_address_and_named_by_the_public_one() {
        let url = ForgeUrl::parse("http://gitea:3000").unwrap();
        for (api_url, web_url) in [
            ("https://example.com/git/api/v1/repos/acme/app", "https://example.com/git/acme/app"),
            ("", "http://gitea:3000/acme/app"),
        ] {
            let fields = json!({
                "id": 7, "full_name": "acme/app", "url": api_url,
                "html_url": "http://gitea:3000/acme/app", "clone_url": "http://gitea:3000/acme/app.git",
            });
            let repository = Gitea.repository(&url, &fields).unwrap();
            assert_eq!(repository.clone_url.as_str(), "http://gitea:3000/acme/app.git");
            assert_eq!(repository.web_url, web_url);
            assert_eq!(repository.public_clone_url, Some(format!("{web_url}.git")));
        }
    }
}
