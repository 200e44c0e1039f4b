//! GitHub's webhooks.

use http::HeaderMap;
use serde_json::Value;
use url::Url;

use super::Github;
use crate::HookProfile;
use crate::dialect::HookDialect;
use crate::dialect::hooks::{Change, PusherFields, SiteHeaders, Subject, SubjectFields, raw_text};

const ENTERPRISE_HOST: &str = "X-GitHub-Enterprise-Host";
const ENTERPRISE_VERSION: &str = "X-GitHub-Enterprise-Version";
const VERSION_BYTES_MAX: usize = 64;
const HOST_BYTES_MAX: usize = 255;

pub(super) const PROFILE: HookProfile = HookProfile {
    event_headers: &["x-github-event"],
    subtype_headers: &[],
    delivery_id_headers: &["x-github-delivery"],
    event_id_headers: &[],
    listing_events: &["repository", "fork", "installation", "installation_repositories"],
    relayed_events: "branch_protection_configuration branch_protection_rule check_run check_suite \
        code_scanning_alert commit_comment custom_property_values dependabot_alert deploy_key deployment \
        deployment_status discussion discussion_comment fork gollum issue_comment issue_dependencies issues label \
        member merge_group milestone package page_build public pull_request pull_request_review \
        pull_request_review_comment pull_request_review_thread registry_package release repository \
        repository_advisory repository_import repository_ruleset secret_scanning_alert secret_scanning_alert_location \
        security_and_analysis star status sub_issues team_add watch workflow_job workflow_run",
    pull_request_event: "pull_request",
    replays_with_new_id: false,
    is_often_per_repository: false,
    has_site_headers: true,
    shares_commits_with_forks: true,
    settings_path: "settings/hooks",
    deliveries_page: "Recent Deliveries",
    place: |org| format!("the organization {org}. A user's account needs one in each repository"),
    form_fields: &[
        "Content type: application/json",
        "Events: Pushes, Pull requests, Repositories, Statuses and Check runs",
    ],
    private_host_step: None,
};

impl HookDialect for Github {
    fn subject(&self, _name: &str, fields: SubjectFields<'_>) -> Option<Subject> {
        fields.repository
    }

    fn change(&self, name: &str, fields: &SubjectFields<'_>) -> Option<Change> {
        match (name, raw_text(fields.action).as_deref()) {
            ("repository", Some("deleted")) => Some(Change::Deleted),
            ("repository", Some("transferred")) => {
                fields.repository.as_ref()?.full_name.clone().map(Change::Transferred)
            }
            _ => None,
        }
    }

    fn built_commit_pointer(&self, name: &str) -> Option<String> {
        match name {
            "status" => Some("/sha".to_owned()),
            "check_run" | "check_suite" | "workflow_run" | "workflow_job" => Some(format!("/{name}/head_sha")),
            _ => None,
        }
    }

    fn pusher<'a>(&self, body: &'a Value) -> PusherFields<'a> {
        let account = account(body);
        PusherFields { login: &account["login"], id: &account["id"], email: &body["pusher"]["email"] }
    }

    fn is_from_organization(&self, headers: &HeaderMap) -> Option<bool> {
        Some(headers.get("x-github-hook-installation-target-type").is_none_or(|source| source == "organization"))
    }

    fn is_from_app(&self, headers: &HeaderMap) -> bool {
        headers.get("x-github-hook-installation-target-type").is_some_and(|source| source == "integration")
    }

    /// Receivers send their credentials to this host, and no header is signed. Its value therefore comes from the body.
    fn site_headers(&self, headers: &HeaderMap, subject: &Subject) -> Option<SiteHeaders> {
        let html_url = Url::parse(&raw_text(subject.html_url.as_deref())?).ok()?;
        let host = html_url.host_str().filter(|host| host.len() <= HOST_BYTES_MAX)?;
        let mut found = SiteHeaders::new();
        if headers.contains_key(ENTERPRISE_HOST) {
            found.insert(ENTERPRISE_HOST.to_owned(), host.to_owned());
        }
        let version = headers.get(ENTERPRISE_VERSION).and_then(|value| value.to_str().ok());
        if let Some(version) = version.filter(|version| version.len() <= VERSION_BYTES_MAX) {
            found.insert(ENTERPRISE_VERSION.to_owned(), version.to_owned());
        }
        Some(found)
    }
}

/// The account that made a ref update, also on Gitea.
pub(crate) fn account(body: &Value) -> &Value {
    if body["pusher"]["login"].is_string() { &body["pusher"] } else { &body["sender"] }
}
