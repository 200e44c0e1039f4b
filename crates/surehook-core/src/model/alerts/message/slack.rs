//! The text of an alert for Slack, and for the chat servers that accept the same body.

use serde_json::Value;

use crate::model::alerts::runbook;
use crate::text::shortened;

const TITLE_BYTES_MAX: usize = 200;
/// With the steps that follow them, the details stay below the 2,000 characters that Discord accepts.
const DETAILS_BYTES_MAX: usize = 1_300;

/// Describes an alert, given its native payload.
pub fn text(alert: &Value) -> String {
    let field = |name: &str| alert[name].as_str().unwrap_or_default();
    let title = format!("surehook alert `{}`", field("kind"));
    if field("state") == "resolved" {
        return format!("[resolved] {title}{}", resolved_names(alert));
    }
    let mut lines = vec![format!("[{}] {title}: {}", field("severity"), excerpt(field("details"), DETAILS_BYTES_MAX))];
    let steps = alert["what_to_do"].as_array().into_iter().flatten().filter_map(Value::as_str);
    lines.extend(steps.map(|step| format!("• {step}")));
    lines.extend(alert["dashboard_url"].as_str().map(|url| format!("Dashboard: {url}")));
    // The default link is a path in the source code, which a reader of the chat cannot open.
    let link = alert["runbook"].as_str().filter(|link| *link != runbook::link_to("", field("kind")));
    lines.extend(link.map(|link| format!("Runbook: {link}")));
    lines.join("\n")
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

fn excerpt(text: &str, bytes_max: usize) -> String {
    let (start, is_cut) = shortened(text, bytes_max);
    format!("{start}{}", if is_cut { "…" } else { "" })
}
