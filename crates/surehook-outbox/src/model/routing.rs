//! The types with which an application filters and renders events per endpoint.
//!
//! An endpoint is *routed* once it has routing settings ([`crate::store::publishing::routing::set`]). A [`Router`] decides what it
//! receives, either in the producer's transaction ([`crate::store::publishing::batch::enqueue_routed`]) or, for backfills and for
//! producers without a router, in the job service ([`crate::admin::jobs::run_routed`]).
//!
//! [`Router`]: crate::store::publishing::routing::Router

use std::collections::BTreeMap;

use bytes::Bytes;
use jiff::Timestamp;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use super::path_keys::PathKeys;
use super::send_mode::SendMode;
use super::settings_version::{SettingsVersion, URL_VERSION};
use super::target::route::PATH;

/// Replaces an encrypted URL template in the stored routing settings. Routers see it only if the template was discarded.
pub const HIDDEN_TEMPLATE: &str = "/***";

/// An event to route.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Event<'a> {
    /// Its type.
    pub event_type: &'a str,
    /// The aggregate that it belongs to.
    pub aggregate_id: &'a str,
    /// The native body.
    pub payload: &'a [u8],
    /// When it was recorded.
    pub created_at: Timestamp,
}

impl<'a> Event<'a> {
    /// An event with these fields.
    pub fn new(event_type: &'a str, aggregate_id: &'a str, payload: &'a [u8], created_at: Timestamp) -> Self {
        Self { event_type, aggregate_id, payload, created_at }
    }
}

/// The settings of an endpoint that a router needs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Subscription {
    /// The endpoint.
    pub endpoint_id: Uuid,
    /// Its format.
    pub format: String,
    /// Its event types; `None` means all.
    pub event_types: Option<Vec<String>>,
    /// When its webhooks are sent.
    pub send: SendMode,
    /// Its routing settings, a JSON object; `None` if it is not routed.
    pub routing: Option<String>,
    pub(crate) path_keys: PathKeys,
    pub(crate) version: SettingsVersion,
}

impl Subscription {
    /// A webhook name for a rendering that other endpoints of the format must not share.
    pub fn private_name(&self) -> String {
        private_name(&self.format, self.endpoint_id)
    }

    /// The headers to store. The path of a private rendering is encrypted if the endpoint's URL template is.
    pub(crate) fn stored_headers(&self, webhook: &Webhook) -> Result<String, String> {
        let Some(path) = webhook.headers.get(PATH).filter(|_| webhook.name == self.private_name()) else {
            return Ok(webhook.headers_json());
        };
        Ok(webhook.clone().with_path(self.path_keys.encrypt(path)?).headers_json())
    }

    /// Replaces or removes the path among stored headers, and records that they belong to this version of the URL.
    pub(crate) fn replace_path(&self, stored: &str, path: Option<&str>) -> Result<String, String> {
        let mut headers: Map<String, Value> =
            serde_json::from_str(stored).map_err(|error| format!("the stored headers are damaged: {error}"))?;
        match path {
            Some(path) => headers.insert(PATH.into(), self.path_keys.encrypt(path)?.into()),
            None => headers.remove(PATH),
        };
        headers.insert(URL_VERSION.into(), self.version.url_number().into());
        Ok(Value::Object(headers).to_string())
    }

    /// Records that `webhook` was rendered for this version of the URL, so that it is never sent to another.
    pub fn bind_to_url(&self, webhook: Webhook) -> Webhook {
        Webhook { url_number: Some(self.version.url_number()), ..webhook }
    }
}

pub fn private_name(format: &str, endpoint_id: Uuid) -> String {
    format!("{format}:{endpoint_id}")
}

/// The result of routing one event to one endpoint.
#[derive(Clone, Debug)]
pub enum Decision {
    /// These webhooks, in order.
    Send(Vec<Webhook>),
    /// Nothing, for this reason.
    Skip(String),
}

/// One rendered request. Endpoints of the native format receive the event's payload, whatever `headers` and `body` hold.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Webhook {
    /// Identifies the rendering within its event and format. Endpoints that use the same name share one stored body.
    pub name: String,
    /// Request headers, and the pseudo-headers `:path` and `:error`.
    pub headers: BTreeMap<String, String>,
    /// The exact bytes to sign and send.
    pub body: Bytes,
    url_number: Option<i64>,
}

impl Webhook {
    /// A webhook without headers of its own.
    pub fn new(name: impl Into<String>, body: impl Into<Bytes>) -> Self {
        Self { name: name.into(), headers: BTreeMap::new(), body: body.into(), url_number: None }
    }

    /// A webhook that could not be rendered. It becomes a dead letter with this message, and no request is made.
    pub fn failed(name: impl Into<String>, message: &str) -> Self {
        Self::new(name, Bytes::new()).with_header(":error", storable(message))
    }

    /// Adds a header.
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.insert(name.into(), value.into());
        self
    }

    /// Replaces the path and query of the endpoint's URL. `path` starts with `/` and is percent-encoded.
    pub fn with_path(self, path: String) -> Self {
        self.with_header(PATH, path)
    }

    /// Why rendering failed, if it did.
    pub fn error(&self) -> Option<&str> {
        self.headers.get(":error").map(String::as_str)
    }

    /// The headers as a JSON object.
    pub fn headers_json(&self) -> String {
        let mut headers = json!(self.headers);
        if let Some(number) = self.url_number {
            headers[URL_VERSION] = number.into();
        }
        headers.to_string()
    }
}

const MESSAGE_CHARS_MAX: usize = 2_000;

/// Bounds a message and removes NUL, which `jsonb` rejects.
pub(crate) fn storable(message: &str) -> String {
    message.chars().filter(|c| *c != '\0').take(MESSAGE_CHARS_MAX).collect()
}
