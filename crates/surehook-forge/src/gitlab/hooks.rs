//! GitLab's webhooks and system hooks.

use serde::Deserialize;
use serde_json::Value;

use super::Gitlab;
use crate::HookProfile;
use crate::dialect::HookDialect;
use crate::dialect::hooks::{Change, PusherFields, Subject, SubjectFields, raw_text};

const MERGE_REQUEST: &str = "merge_request";

pub(super) const PROFILE: HookProfile = HookProfile {
    event_headers: &["x-gitlab-event"],
    subtype_headers: &[],
    delivery_id_headers: &["idempotency-key"],
    event_id_headers: &["x-gitlab-event-uuid"],
    listing_events: &["project", "subgroup"],
    relayed_events: "confidential_issue confidential_note deployment emoji feature_flag issue job merge_request \
        milestone note pipeline release resource_access_token wiki_page",
    pull_request_event: MERGE_REQUEST,
    replays_with_new_id: false,
    // The webhook of a group needs a paid plan.
    is_often_per_repository: true,
    has_site_headers: false,
    shares_commits_with_forks: false,
    settings_path: "-/hooks",
    deliveries_page: "Recent events",
    place: |org| format!("the group {org}. On GitLab Free, and for a user, add it to each project"),
    form_fields: &["Events: Push (all branches), Tag push, Merge request and Pipeline; in a group, also Project"],
    private_host_step: None,
};

impl HookDialect for Gitlab {
    fn subject(&self, _name: &str, fields: SubjectFields<'_>) -> Option<Subject> {
        match fields.project {
            Some(project) => Some(Subject { id: project.id.or(fields.project_id), ..project }),
            None => fields.project_id.map(|id| Subject { id: Some(id), ..Subject::default() }),
        }
    }

    fn change(&self, name: &str, fields: &SubjectFields<'_>) -> Option<Change> {
        match (name, raw_text(fields.event_name).as_deref()) {
            ("project" | "system", Some("project_destroy")) => Some(Change::Deleted),
            ("project" | "system", Some("project_transfer")) => {
                raw_text(fields.path_with_namespace).map(Change::Transferred)
            }
            _ => None,
        }
    }

    fn built_commit_pointer(&self, name: &str) -> Option<String> {
        match name {
            "job" => Some("/sha".to_owned()),
            "pipeline" => Some("/object_attributes/sha".to_owned()),
            _ => None,
        }
    }

    fn pusher<'a>(&self, body: &'a Value) -> PusherFields<'a> {
        PusherFields { login: &body["user_username"], id: &body["user_id"], email: &body["user_email"] }
    }

    fn canonical_name(&self, name: String) -> String {
        match name.as_str() {
            "pull_request" => MERGE_REQUEST.to_owned(),
            name => name.strip_suffix("_hook").unwrap_or(name).to_owned(),
        }
    }

    /// A system hook names its event only in the body.
    fn name_in_body(&self, header_name: &str, body: &[u8]) -> Option<&'static str> {
        #[derive(Deserialize)]
        struct Fields {
            object_kind: String,
        }
        let is_merge_request = header_name == "system"
            && serde_json::from_slice(body).is_ok_and(|fields: Fields| fields.object_kind == MERGE_REQUEST);
        is_merge_request.then_some(MERGE_REQUEST)
    }
}
