//! The webhook of a pull request in each forge's shape: reads one, and builds one that is missing.

use serde_json::{Value, json};
use surehook_core::model::build::pull_request::{is_draft, was_draft, without_draft_prefix};
use surehook_core::model::comparison::{PullAction, PullState};
use surehook_core::model::forge::{ForgeError, ForgeKind};

use super::{PullDetails, number_of, state_of, whole_seconds};
use crate::Client;

/// The fields that GitLab's API and its webhook have in common.
const GITLAB_ATTRIBUTES: &str = "id iid title description state source_branch source_project_id target_branch \
    target_project_id merge_status detailed_merge_status merge_commit_sha merge_when_pipeline_succeeds draft \
    work_in_progress blocking_discussions_resolved";

/// A webhook on which a CI acts.
#[derive(Debug, PartialEq, Eq)]
pub struct PullHook {
    /// The number of the pull request in its repository.
    pub number: i64,
    /// The change that it reports.
    pub action: PullAction,
    /// The state after that change.
    pub state: PullState,
}

impl PullHook {
    /// `None` for other actions, such as a label. Those show the head too, but no CI builds it because of them.
    pub fn read(kind: ForgeKind, body: &Value) -> Option<Self> {
        let (fields, action) = match kind {
            ForgeKind::Github | ForgeKind::Gitea => (&body["pull_request"], &body["action"]),
            ForgeKind::Gitlab => (&body["object_attributes"], &body["object_attributes"]["action"]),
        };
        let action = match action.as_str()? {
            "opened" | "open" => PullAction::Opened,
            "reopened" | "reopen" => PullAction::Reopened,
            "synchronize" | "synchronized" => PullAction::Synchronized,
            "update" if fields["oldrev"].is_string() => PullAction::Synchronized,
            "closed" | "close" | "merge" | "deleted" => PullAction::Closed,
            _ => match (was_draft(kind, body)?, is_draft(kind, fields)) {
                (false, true) => PullAction::ConvertedToDraft,
                (true, false) => PullAction::ReadyForReview,
                _ => return None,
            },
        };
        let state = state_of(kind, fields)?;
        let state = PullState { is_open: state.is_open && action != PullAction::Closed, ..state };
        Some(Self { number: number_of(kind, fields)?, action, state })
    }
}

impl Client {
    /// The body that the forge would have sent. The inner error says why it cannot be built.
    ///
    /// The API does not say who made a change, so the sender is the account that merged it, or else its author.
    pub async fn pull_request_event(
        &self,
        pull: &PullDetails,
        action: PullAction,
        previous_head: Option<&str>,
    ) -> Result<Result<Value, &'static str>, ForgeError> {
        if pull.state.head.is_empty() && action != PullAction::Closed {
            return Ok(Err("it has no head commit"));
        }
        let fields = &pull.fields;
        let repository = &fields["base"]["repo"];
        let sender =
            [&fields["merged_by"], &fields["user"], &fields["author"]].into_iter().find(|user| user.is_object());
        let Some(sender) = sender else { return Ok(Err("the forge names no author")) };
        let mut body = json!({
            "action": action.to_string(),
            "number": pull.number,
            "pull_request": fields,
            "repository": repository,
            "sender": sender,
        });
        match self.settings.kind {
            ForgeKind::Gitlab => return self.merge_request_event(pull, action, previous_head, sender).await,
            _ if !repository.is_object() => return Ok(Err("the forge names no base repository")),
            ForgeKind::Gitea => {
                body["requested_reviewer"] = Value::Null;
                body["commit_id"] = "".into();
                body["review"] = Value::Null;
                if let Some(title) = previous_title(fields, action) {
                    body["action"] = "edited".into();
                    body["changes"] =
                        json!({ "title": { "from": title }, "added_labels": null, "removed_labels": null });
                }
            }
            ForgeKind::Github => {
                // Typed clients require it, and the API omits it here.
                body["repository"]["custom_properties"] =
                    repository.get("custom_properties").cloned().unwrap_or(json!({}));
                if action == PullAction::Synchronized {
                    body["action"] = "synchronize".into();
                    body["before"] = previous_head.into();
                    body["after"] = pull.state.head.as_str().into();
                }
            }
        }
        Ok(Ok(body))
    }

    /// GitLab's webhook embeds both projects and the head commit, which its API returns separately.
    async fn merge_request_event(
        &self,
        pull: &PullDetails,
        action: PullAction,
        previous_head: Option<&str>,
        sender: &Value,
    ) -> Result<Result<Value, &'static str>, ForgeError> {
        let fields = &pull.fields;
        let Some(target_id) = fields["target_project_id"].as_i64() else { return Ok(Err("it has no target project")) };
        let Some(target) = self.read_object(&format!("/projects/{target_id}")).await? else {
            return Ok(Err("the token cannot read its target project"));
        };
        let source = match fields["source_project_id"].as_i64() {
            Some(id) if id == target_id => Some(target.clone()),
            Some(id) => self.read_object(&format!("/projects/{id}")).await?,
            None => None,
        };
        let commit = match pull.state.head.as_str() {
            "" => None,
            head => self.read_object(&format!("/projects/{target_id}/repository/commits/{head}")).await?,
        };
        // Nothing is built for a close, and GitLab itself sends none of these after the deletion of a fork.
        if action != PullAction::Closed && (source.is_none() || commit.is_none()) {
            return Ok(Err("the token cannot read its source project or its head commit"));
        }
        let changes = match action {
            PullAction::ConvertedToDraft | PullAction::ReadyForReview => {
                json!({ "draft": { "previous": !pull.state.is_draft, "current": pull.state.is_draft } })
            }
            _ => json!({}),
        };
        let project = gitlab_project(&target);
        let mut attributes = gitlab_attributes(fields, action, previous_head);
        attributes["source"] = source.as_ref().map(gitlab_project).into();
        attributes["target"] = project.clone();
        attributes["last_commit"] = commit.as_ref().map(gitlab_commit).into();
        Ok(Ok(json!({
            "object_kind": "merge_request",
            "event_type": "merge_request",
            "user": {
                "id": sender["id"], "name": sender["name"], "username": sender["username"],
                "avatar_url": sender["avatar_url"], "email": "[REDACTED]",
            },
            "repository": {
                "name": project["name"], "url": project["url"], "description": project["description"],
                "homepage": project["homepage"],
            },
            "project": project,
            "labels": attributes["labels"],
            "object_attributes": attributes,
            "changes": changes,
        })))
    }
}

/// Gitea reports a change of the draft mark as one of the title. The API lacks the old title, so this is a likely one.
fn previous_title(fields: &Value, action: PullAction) -> Option<String> {
    let title = fields["title"].as_str().unwrap_or_default();
    match action {
        PullAction::ConvertedToDraft => Some(without_draft_prefix(title).unwrap_or(title).to_owned()),
        PullAction::ReadyForReview => Some(format!("WIP: {title}")),
        _ => None,
    }
}

fn gitlab_attributes(fields: &Value, action: PullAction, previous_head: Option<&str>) -> Value {
    let mut attributes: Value = GITLAB_ATTRIBUTES.split_whitespace().map(|name| (name, fields[name].clone())).collect();
    for name in ["created_at", "updated_at"] {
        attributes[name] = whole_seconds(&fields[name]).map(|time| time.strftime("%F %T UTC").to_string()).into();
    }
    let labels = fields["labels"].as_array().into_iter().flatten();
    attributes["labels"] = labels.map(|title| json!({ "title": title })).collect();
    attributes["author_id"] = fields["author"]["id"].clone();
    attributes["url"] = fields["web_url"].clone();
    attributes["action"] = match action {
        PullAction::Opened => "open",
        PullAction::Reopened => "reopen",
        PullAction::Synchronized | PullAction::ConvertedToDraft | PullAction::ReadyForReview => "update",
        PullAction::Closed if fields["state"] == "merged" => "merge",
        PullAction::Closed => "close",
    }
    .into();
    if action == PullAction::Synchronized {
        attributes["oldrev"] = previous_head.into();
    }
    attributes
}

fn gitlab_project(project: &Value) -> Value {
    let visibility_level = match project["visibility"].as_str() {
        Some("public") => 20,
        Some("internal") => 10,
        _ => 0,
    };
    json!({
        "id": project["id"],
        "name": project["name"],
        "description": project["description"],
        "avatar_url": project["avatar_url"],
        "namespace": project["namespace"]["name"],
        "visibility_level": visibility_level,
        "path_with_namespace": project["path_with_namespace"],
        "default_branch": project["default_branch"],
        "ci_config_path": project["ci_config_path"],
        "web_url": project["web_url"],
        "homepage": project["web_url"],
        "url": project["ssh_url_to_repo"],
        "ssh_url": project["ssh_url_to_repo"],
        "git_ssh_url": project["ssh_url_to_repo"],
        "http_url": project["http_url_to_repo"],
        "git_http_url": project["http_url_to_repo"],
    })
}

fn gitlab_commit(commit: &Value) -> Value {
    json!({
        "id": commit["id"],
        "message": commit["message"],
        "title": commit["title"],
        "timestamp": whole_seconds(&commit["committed_date"]).map(|time| time.to_string()),
        "url": commit["web_url"],
        "author": { "name": commit["author_name"], "email": commit["author_email"] },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_actions_on_which_a_ci_acts_are_read() {
        use PullAction::{Closed, Opened, ReadyForReview, Synchronized};
        let head = "a".repeat(40);
        let pull =
            json!({ "number": 7, "state": "open", "head": { "sha": head }, "updated_at": "2026-01-31T13:00:00+01:00" });
        let hook = |action: &str| json!({ "action": action, "pull_request": pull });
        let renamed = |title: &str| json!({ "action": "edited", "pull_request": pull, "changes": { "title": { "from": title } } });
        let merge_request = |action: &str, oldrev: Option<&str>, time: &str| {
            json!({ "object_attributes": {
                "iid": 7, "state": "opened", "action": action, "oldrev": oldrev, "last_commit": { "id": head },
                "updated_at": time,
            } })
        };
        for (kind, body, expected) in [
            (ForgeKind::Github, hook("synchronize"), Some(Synchronized)),
            (ForgeKind::Github, hook("labeled"), None),
            (ForgeKind::Gitea, hook("synchronized"), Some(Synchronized)),
            (ForgeKind::Github, hook("ready_for_review"), Some(ReadyForReview)),
            (ForgeKind::Gitea, renamed("[wip] Add"), Some(ReadyForReview)),
            (ForgeKind::Gitea, renamed("Ad"), None),
            (ForgeKind::Gitea, hook("deleted"), Some(Closed)),
            (ForgeKind::Gitea, json!({ "action": "opened", "pull_request": 7 }), None),
            (ForgeKind::Gitlab, merge_request("open", None, "2026-01-31 12:00:00 UTC"), Some(Opened)),
            (ForgeKind::Gitlab, merge_request("merge", None, "2026-01-31 13:00:00 +0100"), Some(Closed)),
            (ForgeKind::Gitlab, merge_request("update", Some("b"), "2026-01-31T12:00:00.250Z"), Some(Synchronized)),
            (ForgeKind::Gitlab, merge_request("update", None, "2026-01-31 12:00:00 UTC"), None),
        ] {
            let expected = expected.map(|action| {
                let updated_at = "2026-01-31T12:00:00Z".parse().unwrap();
                let state = PullState { head: head.clone(), is_open: action != Closed, is_draft: false, updated_at };
                PullHook { number: 7, action, state }
            });
            assert_eq!(PullHook::read(kind, &body), expected, "{body}");
        }
    }
}
