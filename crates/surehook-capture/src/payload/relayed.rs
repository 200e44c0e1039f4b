//! The webhooks that surehook relays from a forge: their names, their event types and their headers. Pure.
//!
//! An event's payload is the forge's body. Its headers follow from that, its type and its connection, so a backfill
//! sends the same request.

use bytes::Bytes;
use surehook_core::model::forges::ForgeKind;
use surehook_core::model::forges::comparison::PullAction;
use surehook_forge::Profile;
use surehook_forge::hooks::{FORM_PREFIX, pull_subtype};
use surehook_outbox::model::routing::Webhook;

use super::formats::{ForgeEvent, ForgeFormat as _};

/// The SQL function `outbox_subscribes_to` knows it too.
pub const TYPE_PREFIX: &str = "surehook.relay.";
/// The last part of the type of an event that surehook has built. It follows a subtype.
const RECONSTRUCTED: &str = "reconstructed";
const SUBTYPE_BYTES_MAX: usize = 64;

/// The events of a repository that an endpoint in this format can select, other than ref updates.
pub(crate) fn names(forge: ForgeKind) -> impl Iterator<Item = &'static str> {
    Profile::of(forge).hooks.relayed_events()
}

/// The kind of a relayed webhook.
#[derive(Clone, Copy)]
pub struct Relayed<'a> {
    forge: ForgeKind,
    pub name: &'a str,
    /// `X-Gitea-Event-Type`, if it differs from the name.
    subtype: Option<&'a str>,
    /// The forge's webhook was missing, and surehook has built the body from the API.
    is_reconstructed: bool,
}

impl<'a> Relayed<'a> {
    /// `None` for an event that is not relayed.
    pub fn new(forge: ForgeKind, name: &'a str, subtype: Option<&'a str>) -> Option<Self> {
        let is_word = |text: &&str| {
            (1..=SUBTYPE_BYTES_MAX).contains(&text.len())
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        let subtype = subtype.filter(|subtype| *subtype != name).filter(is_word);
        names(forge).any(|known| known == name).then_some(Self { forge, name, subtype, is_reconstructed: false })
    }

    /// The events that an endpoint can select, other than pushes.
    pub fn selectable(forge: ForgeKind) -> impl Iterator<Item = Self> {
        let all = names(forge).chain(["create", "delete"]);
        all.map(move |name| Self { forge, name, subtype: None, is_reconstructed: false })
    }

    /// The forge's own webhook for a ref update.
    pub(crate) fn ref_update(forge: ForgeKind, kind: ForgeEvent) -> Self {
        Self { forge, name: kind.as_str(), subtype: None, is_reconstructed: false }
    }

    /// The forge's event for pull requests.
    pub fn pull_request(forge: ForgeKind) -> Self {
        let name = Profile::of(forge).hooks.pull_request_event;
        Self { forge, name, subtype: None, is_reconstructed: false }
    }

    /// The event that replaces a missing webhook of a pull request.
    pub fn reconstructed(forge: ForgeKind, action: PullAction) -> Self {
        let event = Self::pull_request(forge);
        Self { subtype: Some(pull_subtype(forge, action).unwrap_or(event.name)), is_reconstructed: true, ..event }
    }

    pub fn is_reconstructed(self) -> bool {
        self.is_reconstructed
    }

    /// `None` unless this is the type of an event that was relayed from such a forge.
    pub(crate) fn parse(forge: ForgeKind, event_type: &'a str) -> Option<Self> {
        let mut parts = event_type.strip_prefix(TYPE_PREFIX)?.split('.');
        parts.next().filter(|format| *format == forge.as_str())?;
        Some(Self {
            forge,
            name: parts.next()?,
            subtype: parts.next(),
            is_reconstructed: parts.next() == Some(RECONSTRUCTED),
        })
    }

    /// The forge's name for an event of this type, if it is a relayed one.
    pub fn name_in(event_type: &str) -> Option<&str> {
        event_type.strip_prefix(TYPE_PREFIX)?.split('.').nth(1)
    }

    pub(crate) fn is_event_type(event_type: &str) -> bool {
        event_type.starts_with(TYPE_PREFIX)
    }

    pub fn event_type(self) -> String {
        let subtype = self.subtype.map(|subtype| format!(".{subtype}")).unwrap_or_default();
        let mark = if self.is_reconstructed { format!(".{RECONSTRUCTED}") } else { String::new() };
        format!("{TYPE_PREFIX}{}.{}{subtype}{mark}", self.forge.as_str(), self.name)
    }

    /// The request that the forge made, without its signature and delivery id.
    pub(crate) fn render(self, body: Bytes) -> Webhook {
        let mut webhook = Webhook::new(self.name, body.clone());
        if body.starts_with(FORM_PREFIX) {
            webhook = webhook.with_header("Content-Type", "application/x-www-form-urlencoded");
        }
        if self.is_reconstructed {
            webhook = webhook.with_header("X-Event-Reconstructed", "true");
        }
        self.forge.with_event(webhook, self.name, self.subtype)
    }
}
