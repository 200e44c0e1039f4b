//! Requests whose URL and body come from an endpoint's own templates.

mod data;
mod engine;
mod filters;
mod markup;
mod output;
pub mod sandbox;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::HashMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use surehook_outbox::model::routing::Webhook;

use self::engine::{Job, Task};
use self::filters::Syntax;
use self::output::check_json;
use super::Push;

/// The largest template.
pub const SOURCE_BYTES_MAX: usize = 64 * 1024;
const PATH_BYTES_MAX: usize = 8 * 1024;

/// The templates of an endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Template {
    /// The path and query of the URL. The scheme, host and port are never part of a template.
    pub path: Option<String>,
    /// The body; the native payload by default.
    pub body: Option<String>,
    /// The media type of the body; JSON by default.
    pub content_type: Option<String>,
}

/// The variables that a template can read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Context {
    /// JSON, kept as text so that its numbers stay exact.
    payload: String,
    /// Variables in addition to the payload's fields.
    extra: Map<String, Value>,
}

impl Context {
    /// The fields of a push, with the repository's current name and URLs, and short names for the ref.
    pub(crate) fn of_push(push: &Push) -> Self {
        let event = &push.event;
        let identity = &push.repository;
        let mut payload = json!(event);
        // Optional fields are null rather than undefined, so that using one does not fail on some pushes only.
        payload["repository"] = json!({
            "id": event.repository.id,
            "name": identity.name,
            "default_branch": event.repository.default_branch,
            "web_url": identity.web_url,
            "clone_url": identity.clone_url,
            "ssh_url": identity.ssh_url,
            "forge_id": identity.forge_id,
        });
        let (name, email) = push.pusher();
        let extra = json!({
            "branch": event.branch(),
            "tag": event.tag(),
            "ref_name": event.short_name(),
            "ref_base64": event.ref_base64,
            "pusher": { "name": name, "email": email },
            "pusher_id": event.pusher_id,
        });
        Self::new(payload.to_string(), extra)
    }

    /// The fields of a sample event.
    pub(crate) fn of_event(event_type: &str, payload: Value) -> Self {
        Self::new(payload.to_string(), json!({ "event_type": event_type }))
    }

    /// The fields of a stored event that is not a push.
    pub(crate) fn of_payload(event_type: &str, payload: &[u8]) -> Result<Self, String> {
        let not_json = |error: &dyn std::fmt::Display| format!("the payload is not JSON: {error}");
        let payload = str::from_utf8(payload).map_err(|error| not_json(&error))?;
        check_json(payload).map_err(|error| not_json(&error))?;
        Ok(Self::new(payload.to_owned(), json!({ "event_type": event_type })))
    }

    fn new(payload: String, extra: Value) -> Self {
        Self { payload, extra: extra.as_object().cloned().unwrap_or_default() }
    }

    fn defines(&self, variable: &str) -> bool {
        let fields: HashMap<String, IgnoredAny> = serde_json::from_str(&self.payload).unwrap_or_default();
        variable == "event" || self.extra.contains_key(variable) || fields.contains_key(variable)
    }
}

fn run(name: &str, source: &str, task: Task<'_>) -> Result<String, String> {
    sandbox::run(&Job { name: name.into(), source: source.into(), task })
}

impl Template {
    /// Renders the request as the webhook `name`.
    pub(crate) fn render(&self, name: &str, context: &Context) -> Result<Webhook, String> {
        let body = match self.body.as_deref() {
            Some(source) => run("body", source, Task::Render(self.body_syntax(), Cow::Borrowed(context)))?,
            None => data::compact(&context.payload).map_err(|error| format!("the payload is not JSON: {error}"))?,
        };
        if self.body.as_deref().is_some_and(|source| !source.is_empty()) {
            self.check_body(&body).map_err(|error| format!("the body is not valid JSON: {error}"))?;
        }
        let mut webhook = Webhook::new(name, body);
        if let Some(path) = self.render_path(context)? {
            webhook = webhook.with_path(path);
        }
        if let Some(content_type) = &self.content_type {
            webhook = webhook.with_header("Content-Type", content_type);
        }
        Ok(webhook)
    }

    /// Renders the path and query, if the URL has a template.
    pub(crate) fn render_path(&self, context: &Context) -> Result<Option<String>, String> {
        let Some(source) = &self.path else { return Ok(None) };
        let path = run("url", source, Task::Render(Syntax::Url, Cow::Borrowed(context)))?;
        check_path(path.as_bytes()).map(Some)
    }

    /// Checks the templates against described sample events, or only their syntax if there are none. Fails if no sample
    /// renders; otherwise returns a warning for each that does not.
    pub(crate) fn validate(&self, samples: &[(&str, Context)]) -> Result<Vec<String>, String> {
        self.check_content_type()?;
        for (name, source) in [("url", &self.path), ("body", &self.body)] {
            let Some(source) = source else { continue };
            if source.len() > SOURCE_BYTES_MAX || source.contains('\0') {
                return Err(format!("the {name} template must be text of at most {SOURCE_BYTES_MAX} bytes"));
            }
            let is_unknown = |variable: &&str| !samples.iter().any(|(_, context)| context.defines(variable));
            let variables = run(name, source, Task::ListVariables)?;
            if let Some(variable) = variables.lines().filter(is_unknown).min()
                && !samples.is_empty()
            {
                return Err(format!("unknown variable {variable} (in {name})"));
            }
        }
        let failures: Vec<_> =
            samples.iter().filter_map(|(sample, context)| Some((sample, self.render("", context).err()?))).collect();
        match failures.first() {
            Some((_, error)) if failures.len() == samples.len() => Err(error.clone()),
            _ => Ok(failures
                .iter()
                .map(|(sample, error)| {
                    format!("The template fails for {sample}, which would become a dead letter: {error}.")
                })
                .collect()),
        }
    }

    pub(crate) fn check_content_type(&self) -> Result<(), String> {
        let Some(content_type) = &self.content_type else { return Ok(()) };
        if !content_type.contains('/') || http::HeaderValue::from_str(content_type).is_err() {
            return Err(format!("{content_type:?} is not a media type such as text/plain"));
        }
        if self.body.is_none() && self.body_syntax() != Syntax::Json {
            return Err(format!("{content_type} needs a body template, because the default body is JSON"));
        }
        Ok(())
    }

    /// The content type in lower case, without its parameters.
    fn media_type(&self) -> String {
        let content_type = self.content_type.as_deref().unwrap_or("application/json");
        content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
    }

    fn body_syntax(&self) -> Syntax {
        match self.media_type().as_str() {
            "application/x-www-form-urlencoded" => Syntax::Url,
            media_type if media_type.contains("json") => Syntax::Json,
            media_type if media_type.ends_with("xml") || media_type == "text/html" => Syntax::Xml,
            _ => self.boundary().map_or(Syntax::Text, |boundary| Syntax::Multipart(format!("--{boundary}"))),
        }
    }

    fn boundary(&self) -> Option<&str> {
        let mut parameters = self.content_type.as_deref()?.split(';').filter_map(|part| part.trim().split_once('='));
        parameters.find(|(name, _)| name.eq_ignore_ascii_case("boundary")).map(|(_, value)| value.trim_matches('"'))
    }

    fn check_body(&self, body: &str) -> serde_json::Result<()> {
        match self.media_type() {
            lines if lines.contains("ndjson") || lines.contains("jsonl") => {
                serde_json::Deserializer::from_str(body).into_iter::<IgnoredAny>().try_for_each(|item| item.map(drop))
            }
            document if document.ends_with("json") => check_json(body),
            _ => Ok(()),
        }
    }
}

/// The offset of the first template tag in a URL.
fn first_tag(url: &str) -> Option<usize> {
    ["{{", "{%"].iter().filter_map(|tag| url.find(tag)).min()
}

/// Splits a URL into its fixed part and, if it contains template tags, the template for its path and query.
pub fn split_url(url: &str) -> Result<(&str, Option<String>), String> {
    let Some(tag) = first_tag(url) else { return Ok((url, None)) };
    if tag > 0 && !url.contains("://") {
        return Err("the URL must begin with http:// or https://".into());
    }
    let origin_end = url[..tag]
        .split_once("://")
        .and_then(|(scheme, rest)| Some(scheme.len() + "://".len() + rest.find(['/', '?'])?))
        .ok_or("only the path and query of a URL can be a template, not its scheme, host or port")?;
    let (origin, path) = url.split_at(origin_end);
    Ok((origin, Some(format!("/{}", path.strip_prefix('/').unwrap_or(path)))))
}

/// Errors do not quote the path, which often contains a token.
fn check_path(rendered: &[u8]) -> Result<String, String> {
    if rendered.len() > PATH_BYTES_MAX {
        return Err(format!("the URL is longer than {PATH_BYTES_MAX} bytes"));
    }
    let parsed = http::uri::PathAndQuery::try_from(rendered)
        .ok()
        .filter(|_| rendered.is_ascii() && !rendered.contains(&b'#'))
        .ok_or("the URL contains a space, # or another character that must be percent-encoded")?;
    // Servers resolve these segments, some after decoding, which would let a value select another route.
    let path = percent_encoding::percent_decode_str(parsed.path()).decode_utf8_lossy();
    if path.split('/').any(|segment| matches!(segment, "." | "..")) {
        return Err("the path of the URL contains a . or .. segment".into());
    }
    Ok(parsed.to_string())
}
