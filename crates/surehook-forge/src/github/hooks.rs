//! GitHub's webhooks.

use http::HeaderMap;
use serde_json::Value;

use super::Github;
use crate::HookProfile;
use crate::dialect::HookDialect;
use crate::hooks::{NamedRepositories, PusherFields, Subject};

pub(super) const PROFILE: HookProfile = HookProfile {
    event_headers: &["x-github-event"],
    subtype_headers: &[],
    delivery_id_headers: &["x-github-delivery"],
    event_id_headers: &[],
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
    place: |org| format!("the organization {org}. A user's account needs one in each repository"),
    form_fields: &[
        "Content type: application/json",
        "Events: Pushes, Pull requests, Repositories, Statuses and Check runs",
    ],
    private_host_step: None,
};

impl HookDialect for Github {
    fn subject(&self, _name: &str, named: NamedRepositories) -> Option<Subject> {
        named.repository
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
}

/// The account that made a ref update, also on Gitea.
pub(crate) fn account(body: &Value) -> &Value {
    if body["pusher"]["login"].is_string() { &body["pusher"] } else { &body["sender"] }
}
