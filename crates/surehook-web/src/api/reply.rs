//! Successful responses. Credentials are masked here, by field name, so that no handler can forget it.

use std::sync::Arc;

use axum::Extension;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::{Map, Value};
use surehook_app::mask::Mask;
use surehook_core::model::json::{self, Document};
use surehook_outbox::internal::memory::Reservation;
use uuid::Uuid;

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

/// Fields that hold an application's JSON.
const DOCUMENT_FIELDS: [&str; 2] = ["payload", "body"];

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

/// Sends a view whose `document` may have many megabytes. It bypasses [`encode`], which would copy it several times.
pub(super) fn with_document<T: Serialize>(
    mut view: T,
    document: impl FnOnce(&mut T) -> Option<&mut Document>,
    memory: Arc<Reservation>,
) -> Response {
    let marker = Document::or_base64(format!("\"{}\"", Uuid::new_v4()).as_bytes());
    let document = document(&mut view).map(|document| std::mem::replace(document, marker.clone()));
    let body = encode(&view).map(|outline| match (outline.split_once(marker.as_str()), &document) {
        (Some((before, after)), Some(document)) => [before, document.as_str(), after].concat(),
        _ => outline.clone(),
    });
    (Extension(memory), respond(body)).into_response()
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
        respond(encode(&self.0))
    }
}

fn respond(body: serde_json::Result<String>) -> Response {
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

/// Masking needs a [`Value`], which would round the numbers in documents, so an index stands for each meanwhile.
fn encode(view: &impl Serialize) -> serde_json::Result<String> {
    let mut documents = Vec::new();
    let outline = json::replace_fields(&serde_json::to_string(view)?, &DOCUMENT_FIELDS, |value| {
        if value.starts_with('"') {
            return value.to_owned();
        }
        documents.push(value.to_owned());
        (documents.len() - 1).to_string()
    });
    let mut outline: Value = serde_json::from_str(&outline)?;
    if mask() == Mask::Hide {
        hide(&mut outline);
    }
    Ok(json::replace_fields(&outline.to_string(), &DOCUMENT_FIELDS, |value| {
        let document = value.parse().ok().and_then(|index: usize| documents.get_mut(index));
        document.map_or_else(|| value.to_owned(), std::mem::take)
    }))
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
