//! Messages for Slack's incoming webhooks and for the chat servers that accept the same body.

use serde_json::json;
use surehook_core::model::chat;
use surehook_core::text::shortened;
use surehook_outbox::model::routing::Webhook;

use super::Push;

/// The name of the webhook.
pub(crate) const NAME: &str = "message";
const COMMITS_MAX: usize = 5;
const TITLE_BYTES_MAX: usize = 200;

/// Describes a push and lists its newest commits.
pub(crate) fn push(push: &Push) -> Webhook {
    let event = &push.event;
    let action = match event.total_commits {
        _ if event.deleted => "deleted".to_owned(),
        _ if event.created => "created".to_owned(),
        _ if event.forced => "force-pushed".to_owned(),
        0 => "updated".to_owned(),
        1 => "pushed 1 commit to".to_owned(),
        count => format!("pushed {count} commits to"),
    };
    let repository = &push.repository.name;
    let kind = event.ref_type().unwrap_or("ref");
    let mut lines = vec![format!("[{repository}] {} {action} {kind} `{}`", push.pusher().0, event.short_name())];
    let listed = &event.commits[event.commits.len().saturating_sub(COMMITS_MAX)..];
    for commit in listed.iter().rev() {
        let title = excerpt(commit.title(), TITLE_BYTES_MAX);
        let author = excerpt(&commit.author.name, TITLE_BYTES_MAX);
        lines.push(format!("`{:.8}` {title} ({author})", commit.id));
    }
    match event.total_commits.saturating_sub(listed.len() as u64) {
        0 => {}
        more => lines.push(format!("and {more} more")),
    }
    message(&lines.join("\n"))
}

/// A message with this plain text.
pub(crate) fn message(text: &str) -> Webhook {
    with_markup(&chat::escape(text))
}

/// A message with a text that is already escaped.
pub(crate) fn with_markup(text: &str) -> Webhook {
    Webhook::new(NAME, json!({ "text": text }).to_string())
}

fn excerpt(text: &str, bytes_max: usize) -> String {
    let (start, is_cut) = shortened(text, bytes_max);
    format!("{start}{}", if is_cut { "…" } else { "" })
}
