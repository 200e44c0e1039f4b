//! Finds the commands that a response advises, and performs a command through the API, as `--server` does.

use serde_json::{Value, json};

use super::json::{fields, strings};
use super::stage::Stage;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Actor {
    Administrator,
    /// A managing token of the customer that owns the endpoint.
    Owner,
}

/// How surehook has responded to a command or a button.
pub(super) struct ActionResponse {
    pub(super) is_accepted: bool,
    pub(super) text: String,
}

/// The commands in a normalized sentence, without the program's name.
pub(super) fn in_sentence(sentence: &str) -> Vec<String> {
    let mut commands = Vec::new();
    for rest in sentence.split("surehook ").skip(1) {
        let command = rest.split(['`', '\n']).next().unwrap().split(". ").next().unwrap().trim_end_matches(['.', ' ']);
        let noun = command.split(' ').next().unwrap();
        let has_placeholder = command.split(' ').any(|word| word == "ID");
        if ["delivery", "dlq", "endpoint", "build", "doctor"].contains(&noun) && !has_placeholder {
            commands.push(command.to_owned());
        }
    }
    commands
}

/// The commands in any text of a response.
pub(super) fn advised(stage: &Stage<'_>, response: &Value) -> Vec<String> {
    strings(response).iter().flat_map(|text| in_sentence(&stage.normalize(text))).collect()
}

/// Returns `None` for a command that only reads, or that changes a setting.
pub(super) async fn perform(stage: &Stage<'_>, actor: Actor, command: &str) -> Option<ActionResponse> {
    let names = stage.names();
    let id_of = |word| names.iter().find(|(name, _)| name == word && name != "hook").map_or(word, |(_, id)| *id);
    let words: Vec<&str> = command.split(' ').map(id_of).collect();
    let (method, route, body) = request(&words)?;

    let (status, response) = stage.call(actor, method, &route, body.as_ref()).await;
    let is_accepted = status < 300;
    let text = if is_accepted {
        format!("accepted  {}", summary(&words, &response))
    } else {
        let [detail, hint] = ["detail", "hint"].map(|field| response[field].as_str().unwrap_or_default());
        format!("refused {status}  {detail}\n{hint}")
    };
    let lines: Vec<String> = text.trim_end().lines().map(|line| stage.normalize(line)).collect();
    Some(ActionResponse { is_accepted, text: lines.join("\n") })
}

/// The method, the route and the body.
fn request(words: &[&str]) -> Option<(&'static str, String, Option<Value>)> {
    let post = |route: String, body: Value| Some(("POST", route, Some(body)));
    let force = words.contains(&"--force");
    let resend = json!({ "force": force, "new_id": words.contains(&"--new-id") });
    match words {
        ["delivery", "redeliver", id, ..] => post(format!("deliveries/{id}/redeliver"), resend),
        ["delivery", "retry", id] => post(format!("deliveries/{id}/retry"), json!({})),
        ["delivery", "skip", id, ..] => post(format!("deliveries/{id}/skip"), json!({ "force": force })),
        ["dlq", "replay", id, ..] if !id.starts_with("--") => post(format!("dead-letters/{id}/replay"), resend),
        ["dlq", "dismiss", id] => post(format!("dead-letters/{id}/dismiss"), json!({})),
        ["build", "dismiss", "--endpoint", name, "--event", id] => {
            post("builds/dismiss".into(), json!({ "endpoint": name, "event_id": id }))
        }
        ["endpoint", verb @ ("pause" | "resume" | "retry"), name] => {
            post(format!("endpoints/{name}/{verb}"), json!({}))
        }
        ["endpoint", "test", name, ..] => post(format!("endpoints/{name}/test"), json!({ "force": force })),
        ["endpoint", "remove", name] => Some(("DELETE", format!("endpoints/{name}"), None)),
        ["endpoint", "add", name, url] => post("endpoints".into(), json!({ "name": name, "settings": { "url": url } })),
        ["endpoint", "add", name, url, "--repo", repository, "--send", send] => {
            let settings = json!({ "url": url, "repository": repository, "send": send, "expect_status": "*" });
            post("endpoints".into(), json!({ "name": name, "settings": settings }))
        }
        _ => None,
    }
}

/// Some responses have all settings of the endpoint, of which only a few say what has happened.
fn summary(words: &[&str], response: &Value) -> String {
    match words {
        ["endpoint", "pause" | "resume" | "remove" | "add", ..] => {
            let shown = ["state", "state_reason", "cancelled", "warning", "warnings"];
            fields(response, |name| shown.contains(&name))
        }
        ["endpoint", "test", ..] => fields(response, |name| name != "hint"),
        _ => fields(response, |name| !["name", "endpoint", "redelivery_of"].contains(&name)),
    }
}
