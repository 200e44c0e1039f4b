//! GitHub's pull requests. Gitea's have the same shape, and share the functions at the end.

use std::future::ready;

use serde_json::{Value, json};
use surehook_core::model::builds::pull_request::{PullRequestChange, PullRequestEvent};
use surehook_core::model::forges::comparison::PullAction;

use super::Github;
use crate::Client;
use crate::dialect::fields::{branch, head, is_marked, time};
use crate::dialect::pulls::{MissedChange, stack_base};
use crate::dialect::{EventFuture, PullDialect};

impl PullDialect for Github {
    fn search_route(&self, org: &str, since: Option<&str>, is_open_only: bool) -> String {
        let state = if is_open_only { "+is:open" } else { "" };
        let since = since.map(|since| format!("+updated:%3E%3D{since}")).unwrap_or_default();
        format!("/search/issues?q=is:pr+org:{org}{state}{since}&sort=created&order=asc")
    }

    fn pulls_query(&self, is_open_only: bool) -> String {
        format!("state={}&sort=updated&direction=desc", if is_open_only { "open" } else { "all" })
    }

    fn is_draft(&self, fields: &Value) -> bool {
        fields["draft"] == true
    }

    fn was_draft(&self, body: &Value) -> Option<bool> {
        match body["action"].as_str()? {
            "ready_for_review" => Some(true),
            "converted_to_draft" => Some(false),
            _ => None,
        }
    }

    fn action(&self, body: &Value) -> Option<PullAction> {
        action(body)
    }

    fn build_change(&self, body: &Value) -> Option<PullRequestEvent> {
        build_change(self, body)
    }

    fn missed_event<'a>(&self, _client: &'a Client, change: MissedChange<'a>) -> EventFuture<'a> {
        Box::pin(ready(Ok(missed_event(change))))
    }
}

fn missed_event(change: MissedChange<'_>) -> Result<Value, &'static str> {
    let mut body = event_body(change)?;
    // Typed clients require it, and the API omits it here.
    let properties = body["repository"].get("custom_properties").cloned().unwrap_or(json!({}));
    body["repository"]["custom_properties"] = properties;
    if change.action == PullAction::Synchronized {
        body["action"] = "synchronize".into();
        body["before"] = change.previous_head.into();
        body["after"] = change.pull.state.head.as_str().into();
    }
    Ok(body)
}

/// The fields that every webhook of a pull request has.
pub(crate) fn event_body(change: MissedChange<'_>) -> Result<Value, &'static str> {
    let MissedChange { pull, action, sender, .. } = change;
    let repository = &pull.fields["base"]["repo"];
    if !repository.is_object() {
        return Err("the forge names no base repository");
    }
    Ok(json!({
        "action": action.to_string(),
        "number": pull.number,
        "pull_request": pull.fields,
        "repository": repository,
        "sender": sender,
    }))
}

pub(crate) fn action(body: &Value) -> Option<PullAction> {
    match body["action"].as_str()? {
        "opened" => Some(PullAction::Opened),
        "reopened" => Some(PullAction::Reopened),
        "synchronize" | "synchronized" => Some(PullAction::Synchronized),
        "closed" | "deleted" => Some(PullAction::Closed),
        _ => None,
    }
}

pub(crate) fn build_change(dialect: &dyn PullDialect, body: &Value) -> Option<PullRequestEvent> {
    let fields = &body["pull_request"];
    let change = match body["action"].as_str()? {
        "closed" | "deleted" => PullRequestChange::Closed,
        _ if fields["state"] == "closed" => PullRequestChange::Closed,
        _ if dialect.is_draft(fields) => PullRequestChange::Draft,
        "opened" | "synchronize" | "synchronized" => PullRequestChange::Updated,
        "reopened" | "ready_for_review" => PullRequestChange::Resumed,
        "edited" if dialect.was_draft(body) == Some(true) => PullRequestChange::Resumed,
        // The target branch has changed. Gitea uses the second name.
        "edited" if body["changes"]["base"].is_object() || body["changes"]["ref"].is_object() => {
            PullRequestChange::Resumed
        }
        _ => return None,
    };
    let base_id = fields["base"]["repo"]["id"].as_i64().or(body["repository"]["id"].as_i64());
    // The repository of a deleted fork is null.
    let head_id = fields["head"].get("repo").map_or(base_id, |repository| repository["id"].as_i64());
    Some(PullRequestEvent {
        ref_name: format!("refs/pull/{}/head", fields["number"].as_u64().or(body["number"].as_u64())?),
        change,
        head_sha: head(change, &fields["head"]["sha"])?,
        branch: branch(&fields["head"]["ref"]),
        base_branch: branch(&fields["base"]["ref"]),
        stack_base: stack_base(fields),
        is_from_fork: head_id != base_id,
        has_skip_marker: is_marked(&fields["title"]),
        updated_at: time(&fields["updated_at"]),
    })
}
