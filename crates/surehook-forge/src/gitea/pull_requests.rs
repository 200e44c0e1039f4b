//! Gitea's pull requests. They have the shape of GitHub's, but a prefix of the title marks a draft.

use std::future::ready;

use serde_json::{Value, json};
use surehook_core::model::builds::pull_request::PullRequestEvent;
use surehook_core::model::forges::comparison::PullAction;

use super::{Gitea, use_public_urls};
use crate::Client;
use crate::dialect::pulls::{MissedChange, without_prefix};
use crate::dialect::{EventFuture, PullDialect};
use crate::github::pull_requests as github;

/// The default prefixes of a draft's title.
const DRAFT_PREFIXES: &[&str] = &["WIP:", "[WIP]"];

impl PullDialect for Gitea {
    fn search_route(&self, org: &str, since: Option<&str>, is_open_only: bool) -> String {
        let state = if is_open_only { "open" } else { "all" };
        let since = since.map(|since| format!("&since={since}")).unwrap_or_default();
        format!("/repos/issues/search?type=pulls&owner={org}&state={state}{since}")
    }

    fn pulls_query(&self, is_open_only: bool) -> String {
        format!("state={}&sort=recentupdate", if is_open_only { "open" } else { "all" })
    }

    /// Older versions have only the title.
    fn is_draft(&self, fields: &Value) -> bool {
        fields["draft"].as_bool().unwrap_or_else(|| fields["title"].as_str().is_some_and(is_draft_title))
    }

    fn was_draft(&self, body: &Value) -> Option<bool> {
        body["changes"]["title"]["from"].as_str().map(is_draft_title)
    }

    fn action(&self, body: &Value) -> Option<PullAction> {
        github::action(body)
    }

    fn build_change(&self, body: &Value) -> Option<PullRequestEvent> {
        github::build_change(self, body)
    }

    fn missed_event<'a>(&self, _client: &'a Client, change: MissedChange<'a>) -> EventFuture<'a> {
        Box::pin(ready(Ok(missed_event(change))))
    }
}

fn missed_event(change: MissedChange<'_>) -> Result<Value, &'static str> {
    let mut body = github::event_body(change)?;
    for pointer in ["/repository", "/pull_request/base/repo", "/pull_request/head/repo"] {
        if let Some(repository) = body.pointer_mut(pointer) {
            use_public_urls(repository);
        }
    }
    body["requested_reviewer"] = Value::Null;
    body["commit_id"] = "".into();
    body["review"] = Value::Null;
    // Gitea reports a change of the draft mark as one of the title.
    if let Some(title) = change.previous_title(DRAFT_PREFIXES) {
        body["action"] = "edited".into();
        body["changes"] = json!({ "title": { "from": title }, "added_labels": null, "removed_labels": null });
    }
    Ok(body)
}

fn is_draft_title(title: &str) -> bool {
    without_prefix(title, DRAFT_PREFIXES).is_some()
}
