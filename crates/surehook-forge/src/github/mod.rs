//! GitHub's REST API, with the parts that only GitHub has: check runs, and the deliveries of a hook.

pub(crate) mod app_setup;
pub(crate) mod hooks;
pub(crate) mod pull_requests;
mod runs;
mod start_failures;
mod workflows;

use jiff::Timestamp;
use serde::Deserialize as _;
use serde_json::Value;
use surehook_core::model::builds::sample::ListedWorkflow;
use surehook_core::model::builds::status::StatusOrigin;
use surehook_core::model::forges::{
    DeliveryPage, ForgeError, ForgeRepository, ForgeStatus, ForgeUrl, Hook, HookDelivery, JobStart,
};

use super::api::{Paging, VersionHeader, escaped};
use super::dialect::{ForgeCommit, ReadFuture, ResultsFuture};
use super::{ChangeSet, Client, CommitResults, Dialect, LatestRuns, Profile, line, text, time};
use crate::api::visibility::if_found;

const PAGING: Paging = Paging { parameter: "per_page", size: 100 };

const PROFILE: Profile = Profile {
    label: "GitHub",
    default_url: Some("https://github.com"),
    has_subgroups: false,
    redelivers_hooks: true,
    has_advisory_forks: true,
    redirects_former_names: false,
    has_token_route: false,
    has_apps: true,
    limits_git_with_api: false,
    compared_repositories_per_interval: 50,
    token_scopes: "read access to Contents, Metadata, Pull requests, Commit statuses and Actions (fine-grained)",
    visibility_advice: "a fine-grained token needs this resource owner, all repositories and an owner's approval, and \
        a classic one the scope repo",
    results_permission: "Grant read access to Commit statuses, Actions and Pull requests.",
    pull_request_path: "pull",
    hooks: hooks::PROFILE,
};

pub(super) struct Github;

impl Dialect for Github {
    fn profile(&self) -> &'static Profile {
        &PROFILE
    }

    fn api_url(&self, url: &ForgeUrl) -> String {
        match url.github_cloud_host() {
            Some(host) => format!("https://api.{host}"),
            None => format!("{}/api/v3", url.as_str()),
        }
    }

    fn paging(&self) -> Paging {
        PAGING
    }

    fn version_header(&self) -> Option<VersionHeader> {
        Some(VersionHeader { name: "x-github-api-version", value: "2022-11-28" })
    }

    /// Oldest first, so that a new repository changes only the last page.
    fn organization_route(&self, org: &str) -> String {
        format!("/orgs/{org}/repos?type=all&sort=created&direction=asc")
    }

    /// The first route lists only public repositories, even for their owner.
    fn user_routes(&self, user: &str) -> Vec<String> {
        vec![
            format!("/users/{user}/repos?type=owner&sort=created&direction=asc"),
            "/user/repos?visibility=private&affiliation=owner,collaborator&sort=created&direction=asc".into(),
        ]
    }

    /// GitHub's description omits this route, but it is where GitHub redirects the requests for a renamed repository.
    fn repository_route(&self, id: i64) -> String {
        format!("/repositories/{id}")
    }

    fn statuses_route(&self, _id: i64, full_name: &str, sha: &str) -> String {
        format!("/repos/{full_name}/commits/{sha}/statuses")
    }

    fn commits_route(&self, _id: i64, full_name: &str, start: &str) -> String {
        format!("/repos/{full_name}/commits?sha={start}")
    }

    fn pushes_route(&self, _id: i64, full_name: &str, branch: &str) -> String {
        format!("/repos/{full_name}/activity?ref=refs%2Fheads%2F{branch}")
    }

    fn files_route(&self, _id: i64, full_name: &str, change: ChangeSet<'_>) -> String {
        match change {
            ChangeSet::Commit(sha) => format!("/repos/{full_name}/commits/{sha}"),
            ChangeSet::PullRequest(number) => format!("/repos/{full_name}/pulls/{number}/files"),
        }
    }

    fn repository(&self, url: &ForgeUrl, fields: &Value) -> Option<ForgeRepository> {
        let repository = super::repository(url, fields, ["full_name", "clone_url", "html_url", "ssh_url"])?;
        Some(ForgeRepository {
            is_copy: fields["fork"] == true || text(&fields["mirror_url"]).is_some(),
            may_be_import: true,
            activity_at: time(&fields["pushed_at"]),
            ..repository
        })
    }

    fn add_runs<'a>(&self, client: &'a Client, commit: ForgeCommit<'a>, statuses: CommitResults) -> ResultsFuture<'a> {
        Box::pin(runs::add(client, commit, statuses))
    }

    fn latest_runs<'a>(&self, client: &'a Client, full_name: &'a str) -> ReadFuture<'a, LatestRuns> {
        Box::pin(runs::latest(client, full_name))
    }

    fn has_release<'a>(&self, client: &'a Client, full_name: &'a str, tag: &'a str) -> ReadFuture<'a, bool> {
        Box::pin(runs::has_release(client, full_name, tag))
    }

    fn workflows<'a>(&self, client: &'a Client, full_name: &'a str) -> ReadFuture<'a, Vec<ListedWorkflow>> {
        Box::pin(workflows::list(client, full_name))
    }

    fn may_have_deleted_results<'a>(
        &self,
        client: &'a Client,
        full_name: &'a str,
        built_at: Timestamp,
        latest: &'a LatestRuns,
    ) -> ReadFuture<'a, bool> {
        Box::pin(workflows::may_have_deleted_results(client, full_name, built_at, latest))
    }

    fn status(&self, fields: &Value) -> Option<ForgeStatus> {
        Some(ForgeStatus {
            id: fields["id"].as_i64().unwrap_or_default(),
            state: fields["state"].as_str()?.parse().ok()?,
            context: text(&fields["context"]).unwrap_or_else(|| "default".into()),
            description: text(&fields["description"]),
            target_url: line(&fields["target_url"]),
            creator: text(&fields["creator"]["login"]),
            reported_at: time(&fields["created_at"])?,
            start: JobStart::Started,
            origin: StatusOrigin::default(),
        })
    }
}

impl Client {
    /// The webhook whose URL contains `marker`: the app's own, or else one of the organization. GitHub only.
    ///
    /// The error is [`ForgeError::NotFound`] for a user's token, and that or [`ForgeError::Rejected`] if the credential
    /// cannot manage hooks.
    pub async fn find_hook(&self, marker: &str) -> Result<Option<Hook>, ForgeError> {
        let Some(app_id) = self.api.credential.app_id() else { return self.organization_hook(marker).await };
        if let Some(url) = self.app_hook_url().await?.filter(|url| url.contains(marker)) {
            // GitHub gives it no id and no state. It is as old as the app, so it may have had another URL before.
            return Ok(Some(Hook { id: -app_id, url, is_active: true, created_at: Some(Timestamp::UNIX_EPOCH) }));
        }
        match self.organization_hook(marker).await {
            Err(ForgeError::NotFound(_) | ForgeError::Rejected(_)) => Err(ForgeError::Rejected(
                "the app's own webhook does not have the connection's hook URL; activate it with that URL, in place \
                 of any webhook of the organization"
                    .into(),
            )),
            found => found,
        }
    }

    /// `None` while the app's webhook is inactive.
    async fn app_hook_url(&self) -> Result<Option<String>, ForgeError> {
        let config = if_found(self.api.get("/app/hook/config", |fields| Some(text(&fields["url"]))).await)?;
        Ok(config.and_then(|config| config.body))
    }

    /// Prefers an active one.
    async fn organization_hook(&self, marker: &str) -> Result<Option<Hook>, ForgeError> {
        let parse = |fields: &Value| {
            let id = fields["id"].as_i64()?;
            let url = text(&fields["config"]["url"]).unwrap_or_default();
            Some(Some(Hook { id, url, is_active: fields["active"] != false, created_at: time(&fields["created_at"]) }))
        };
        let hooks = self.api.list(&format!("/orgs/{}/hooks", self.settings.org), PAGING, None, parse).await?;
        Ok(hooks.into_iter().filter(|hook| hook.url.contains(marker)).max_by_key(|hook| (hook.is_active, hook.id)))
    }

    /// Up to 100 deliveries of a hook: the newest, or those at the cursor of an earlier page. GitHub only.
    pub async fn deliveries(&self, hook_id: i64, cursor: Option<&str>) -> Result<DeliveryPage, ForgeError> {
        let cursor = cursor.map(|cursor| format!("&cursor={}", escaped(cursor))).unwrap_or_default();
        let route = format!("{}/deliveries?per_page={}{cursor}", self.hook_route(hook_id), PAGING.size);
        let page = self.api.get(&route, |body| Vec::<HookDelivery>::deserialize(body).ok()).await?;
        let cursor_in = |query: String| {
            let cursor = url::form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "cursor");
            let missing = || ForgeError::invalid("the link to the next page of deliveries has no cursor");
            cursor.map(|(_, cursor)| cursor.into_owned()).ok_or_else(missing)
        };
        Ok(DeliveryPage { deliveries: page.body, next: page.next_query.map(cursor_in).transpose()? })
    }

    /// Requests a delivery again. GitHub sends it later, with the same `guid`. GitHub only.
    pub async fn redeliver(&self, hook_id: i64, delivery_id: i64) -> Result<(), ForgeError> {
        self.api.post(&format!("{}/deliveries/{delivery_id}/attempts", self.hook_route(hook_id))).await
    }

    fn hook_route(&self, hook_id: i64) -> String {
        if hook_id < 0 { "/app/hook".to_owned() } else { format!("/orgs/{}/hooks/{hook_id}", self.settings.org) }
    }
}
