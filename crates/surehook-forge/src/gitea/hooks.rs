//! The webhooks of Gitea and Forgejo.

use http::HeaderMap;
use serde_json::Value;
use surehook_core::model::forges::comparison::PullAction;

use super::Gitea;
use crate::HookProfile;
use crate::dialect::HookDialect;
use crate::dialect::hooks::{Change, PusherFields, Subject, SubjectFields};
use crate::github::{self, Github};

pub(super) const PROFILE: HookProfile = HookProfile {
    event_headers: &["x-gitea-event", "x-forgejo-event"],
    subtype_headers: &["x-gitea-event-type", "x-forgejo-event-type"],
    delivery_id_headers: &["x-gitea-delivery", "x-forgejo-delivery"],
    event_id_headers: &[],
    listing_events: &["repository", "fork"],
    relayed_events: "fork issue_comment issues package pull_request pull_request_approved pull_request_comment \
        pull_request_rejected release repository status wiki workflow_job workflow_run",
    pull_request_event: "pull_request",
    replays_with_new_id: true,
    is_often_per_repository: false,
    has_site_headers: false,
    shares_commits_with_forks: false,
    settings_path: "settings/hooks",
    deliveries_page: "Recent Deliveries",
    place: |org| format!("{org}, with the type Gitea"),
    form_fields: &["Content type: application/json", "Events: All Events"],
    private_host_step: Some(private_host_step),
};

impl HookDialect for Gitea {
    /// Gitea calls the original the forkee, and the new fork the repository.
    fn subject(&self, name: &str, fields: SubjectFields<'_>) -> Option<Subject> {
        if name == "fork" { fields.forkee } else { fields.repository }
    }

    fn change(&self, name: &str, fields: &SubjectFields<'_>) -> Option<Change> {
        Github.change(name, fields)
    }

    fn built_commit_pointer(&self, name: &str) -> Option<String> {
        Github.built_commit_pointer(name)
    }

    fn pusher<'a>(&self, body: &'a Value) -> PusherFields<'a> {
        let account = github::hooks::account(body);
        PusherFields { login: &account["login"], id: &account["id"], email: &account["email"] }
    }

    fn level(&self, headers: &HeaderMap) -> Option<&'static str> {
        let level = headers.get("x-gitea-hook-installation-target-type")?;
        ["repository", "organization", "user", "system"].into_iter().find(|known| level == *known)
    }

    fn pull_subtype(&self, action: PullAction) -> Option<&'static str> {
        (action == PullAction::Synchronized).then_some("pull_request_sync")
    }
}

fn private_host_step(host: Option<&str>) -> String {
    format!(
        "Gitea sends webhooks only to public addresses. If surehook has none, add it in app.ini and restart Gitea:\n  \
         [webhook]\n  ALLOWED_HOST_LIST = external, {}",
        host.unwrap_or("loopback")
    )
}
