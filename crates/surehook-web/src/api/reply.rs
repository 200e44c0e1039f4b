//! Successful responses. Credentials are masked here, by field name, so that no handler can forget it.

use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::{Map, Value};
use surehook_app::views::mask::Mask;
use surehook_core::model::outline::Outline;

use super::{Problem, REVEAL_HEADER};

/// Event contents, manifests, secrets that are shown once, and URLs that cannot hold credentials.
const UNMASKED_FIELDS: [&str; 14] = [
    "manifest",
    "payload",
    "body",
    "aggregate_id",
    "aggregate_name",
    "ordering_key",
    "secret",
    "token",
    "web_url",
    "clone_url",
    "ssh_url",
    "remote_url",
    "hook_url",
    "runbook",
];

tokio::task_local! {
    static MASK: Mask;
}

/// A view that is sent as JSON.
pub(super) struct View<T>(pub(super) T);

pub(super) type Reply<T> = Result<View<T>, Problem>;
pub(super) type Created<T> = Result<(StatusCode, View<T>), Problem>;

pub(super) fn ok<T>(view: T) -> Reply<T> {
    Ok(View(view))
}

pub(super) fn created<T>(view: T) -> Created<T> {
    Ok((StatusCode::CREATED, View(view)))
}

/// Applies the reveal header. It needs no permission, because only an administrator's views contain credentials.
pub(super) async fn select_mask(request: Request, next: Next) -> Response {
    let reveals = request.headers().get(REVEAL_HEADER).is_some_and(|value| value == "true");
    MASK.scope(if reveals { Mask::Reveal } else { Mask::Hide }, next.run(request)).await
}

/// The mask of the current request.
pub(super) fn mask() -> Mask {
    MASK.try_with(|mask| *mask).unwrap_or(Mask::Hide)
}

impl<T: Serialize> IntoResponse for View<T> {
    fn into_response(self) -> Response {
        respond(encode(self.0))
    }
}

fn respond(body: serde_json::Result<Vec<u8>>) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/json"),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    match body {
        Ok(body) => (headers, body).into_response(),
        Err(error) => Problem::new(StatusCode::INTERNAL_SERVER_ERROR, format!("Cannot encode the response: {error}."))
            .into_response(),
    }
}

/// Holds at most two copies of the view at a time.
fn encode(view: impl Serialize) -> serde_json::Result<Vec<u8>> {
    let mut outline = Outline::of(&view)?;
    drop(view);
    if mask() == Mask::Hide {
        hide(&mut outline.tree);
    }
    outline.to_bytes()
}

fn hide(value: &mut Value) {
    match value {
        Value::String(text) if text.contains("://") => *text = Mask::Hide.text(text),
        Value::Array(items) => items.iter_mut().for_each(hide),
        Value::Object(fields) => hide_fields(fields),
        _ => {}
    }
}

fn hide_fields(fields: &mut Map<String, Value>) {
    let url = fields.get("url").and_then(Value::as_str).unwrap_or_default().to_owned();
    for (name, value) in fields.iter_mut().filter(|(name, _)| !UNMASKED_FIELDS.contains(&name.as_str())) {
        match (name.as_str(), value) {
            ("url" | "webhook_url" | "location", Value::String(text)) => *text = Mask::Hide.url(text),
            ("headers", Value::Object(headers)) => {
                for (name, value) in headers {
                    *value = Mask::Hide.header(name, value.as_str().unwrap_or_default()).into();
                }
            }
            ("template", Value::Object(template)) => {
                if let Some(Value::String(path)) = template.get_mut("path") {
                    *path = Mask::Hide.path_at(&url, path);
                }
            }
            (_, other) => hide(other),
        }
    }
}
