//! Messages for Slack's incoming webhooks and for the chat servers that accept the same body.

use serde_json::{Value, json};
use surehook_core::model::alerts::runbook;
use surehook_core::telemetry::terminal;
use surehook_core::text::shortened;
use surehook_outbox::model::routing::Webhook;

use super::{Push, escape_markup};

/// The name of the webhook.
pub(crate) const NAME: &str = "message";
const COMMITS_MAX: usize = 5;
const TITLE_BYTES_MAX: usize = 200;
/// With the steps that follow them, the details stay below the 2,000 characters that Discord accepts.
const DETAILS_BYTES_MAX: usize = 1_300;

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

/// Describes an alert, given its native payload.
pub(crate) fn alert(alert: &Value) -> Webhook {
    let field = |name: &str| alert[name].as_str().unwrap_or_default();
    let title = format!("surehook alert `{}`", field("kind"));
    if field("state") == "resolved" {
        return message(&format!("[resolved] {title}{}", resolved_names(alert)));
    }
    let mut lines = vec![format!("[{}] {title}: {}", field("severity"), excerpt(field("details"), DETAILS_BYTES_MAX))];
    let steps = alert["what_to_do"].as_array().into_iter().flatten().filter_map(Value::as_str);
    lines.extend(steps.map(|step| format!("• {step}")));
    lines.extend(alert["dashboard_url"].as_str().map(|url| format!("Dashboard: {url}")));
    // The default link is a path in the source code, which a reader of the chat cannot open.
    let link = alert["runbook"].as_str().filter(|link| *link != runbook::link_to("", field("kind")));
    lines.extend(link.map(|link| format!("Runbook: {link}")));
    message(&lines.join("\n"))
}

/// The subject and the members of a resolved alert, on one line.
fn resolved_names(alert: &Value) -> String {
    let subject = alert["name"].as_str().unwrap_or_default();
    let members = alert["members"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let members = excerpt(&Vec::from_iter(members.filter(|name| *name != subject)).join(", "), TITLE_BYTES_MAX);
    let names = match (subject, members.as_str()) {
        ("", "") => String::new(),
        (one, "") | ("", one) => format!(": {one}"),
        _ => format!(": {subject} ({members})"),
    };
    names.replace(['\n', '\r'], " ")
}

/// A message with this text. Escaping keeps a commit message from mentioning `<!channel>` or disguising a link,
/// and control characters from reordering or hiding the text around them.
pub(crate) fn message(text: &str) -> Webhook {
    Webhook::new(NAME, json!({ "text": escape_markup(&terminal::escape(text)).replace('\r', "\\u000d") }).to_string())
}

fn excerpt(text: &str, bytes_max: usize) -> String {
    let (start, is_cut) = shortened(text, bytes_max);
    format!("{start}{}", if is_cut { "…" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_written_out() {
        let webhook = message("a\u{202e}b\x1b[2J\rc\r\n<d>");
        let body: Value = serde_json::from_slice(&webhook.body).unwrap();
        assert_eq!(body["text"], "a\\u202eb\\u001b[2J\\u000dc\\u000d\n&lt;d&gt;");
    }

    #[test]
    fn an_alert_names_a_runbook_that_its_reader_can_open() {
        let text = |link: &str| {
            let body = alert(&json!({ "kind": "drift", "state": "open", "runbook": link })).body;
            serde_json::from_slice::<Value>(&body).unwrap()["text"].as_str().unwrap().to_owned()
        };
        assert!(!text(&runbook::link_to("", "drift")).contains("Runbook"));
        assert!(text("https://wiki.example.com#drift").ends_with("Runbook: https://wiki.example.com#drift"));
    }
}
