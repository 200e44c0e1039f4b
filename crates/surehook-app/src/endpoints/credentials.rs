//! Protects the credentials in endpoint settings from masked write-backs, and keeps them out of the audit log.

use serde_json::{Value, json};
use surehook_capture::routing::Routing;
use surehook_core::model::message::{Message, Warning};
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::model::owner::check_owner;
use url::Url;

use super::EndpointPatch;
use crate::views::mask::{HIDDEN, Mask};
use crate::views::warnings::dropped_header;
use crate::{App, AppError};

impl EndpointPatch {
    /// Makes a URL or header value that is written back as it was displayed keep its stored value.
    pub(super) async fn keep_displayed_values(&mut self, app: &App, stored: &Endpoint) -> Result<(), AppError> {
        for (name, value) in self.headers.iter_mut().flatten().filter(|(_, value)| *value == HIDDEN) {
            if let Some((_, real)) = stored.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) {
                value.clone_from(real);
            }
        }
        let Some(url) = self.url.as_ref().filter(|url| !self.replace_url || url.contains(HIDDEN)) else {
            return Ok(());
        };
        let routing = Routing::load(&app.database.session().await?, stored.endpoint_id).await?;
        let with_template = routing.template.path.map(|path| format!("{}{path}", stored.url.trim_end_matches('/')));
        if with_template.iter().chain([&stored.url]).any(|real| url == real || *url == Mask::Hide.url(real)) {
            self.url = None;
        }
        Ok(())
    }

    /// Warns about each stored header that the new ones replace. An empty list removes them on purpose.
    pub(super) fn dropped_headers(&self, stored: &Endpoint) -> Vec<Warning> {
        let Some(headers) = self.headers.as_ref().filter(|headers| !headers.is_empty()) else { return Vec::new() };
        let is_kept = |name: &str| headers.keys().any(|given| given.eq_ignore_ascii_case(name));
        stored.headers.keys().filter(|name| !is_kept(name)).map(|name| dropped_header(name)).collect()
    }

    pub(super) fn reject_masked_values(&self) -> Result<(), AppError> {
        let header_values = self.headers.iter().flatten().map(|(_, value)| value);
        let mut values = header_values.chain(&self.secret).chain(&self.secret_next);
        if values.any(|value| value == HIDDEN) || self.url.as_ref().is_some_and(|url| url.contains(HIDDEN)) {
            return Err(AppError::invalid(format!("The URL, a header or a secret contains the mask {HIDDEN}.")).hint(
                Message::either(
                    "Enter the real value, which --reveal shows, or omit the setting to keep it.",
                    "Enter the real value, or omit the setting to keep it.",
                ),
            ));
        }
        Ok(())
    }

    /// The names of the settings that are given.
    pub(crate) fn given_settings(&self) -> Vec<String> {
        let given = json!(Self { replace_url: false, ..self.clone() });
        let omitted = json!(Self::default());
        let given = given.as_object().into_iter().flatten().filter(|(name, value)| omitted[name] != **value);
        given.map(|(name, _)| name.clone()).collect()
    }

    /// Whether it replaces all custom headers, and keeps no stored value.
    pub(super) fn enters_all_headers(&self) -> bool {
        self.headers.as_ref().is_some_and(|headers| headers.values().all(|value| value != HIDDEN))
    }

    /// The names of the settings that are given, and the host that will receive the webhooks.
    pub(super) fn audit_details(&self) -> Value {
        let url = self.url.as_deref().and_then(|url| Url::parse(url).ok());
        json!({
            "settings": self.given_settings(),
            "owner": self.owner.as_ref().filter(|owner| check_owner(owner).is_ok()),
            "host": url.as_ref().and_then(Url::host_str),
            "repository": self.repository.clone().or_else(|| self.repositories.as_ref().map(|names| names.join(", "))),
        })
    }
}
