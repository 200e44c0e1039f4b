//! Renders native payloads in the formats that other receivers expect. Pure.
//!
//! Signatures, tokens and delivery ids depend on the endpoint, so the outbox adds them when it sends.

mod forge;
mod forge_push;
mod gitea;
mod github;
mod gitlab;
pub(crate) mod sample;
pub(crate) mod slack;
pub mod template;

use surehook_core::model::forges::ForgeKind;

pub(crate) use self::forge::ForgeFormat;
pub use self::forge_push::{ForgeEvent, Push};

/// The kind of request that an endpoint receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Native,
    Forge(ForgeKind),
    Slack,
    Template,
    PagerDuty,
}

impl Format {
    pub const ALL: [Self; 7] = [
        Self::Native,
        Self::Forge(ForgeKind::Github),
        Self::Forge(ForgeKind::Gitea),
        Self::Forge(ForgeKind::Gitlab),
        Self::Slack,
        Self::Template,
        Self::PagerDuty,
    ];

    /// The name on the command line and in the database.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Native => surehook_outbox::model::endpoint::NATIVE,
            Self::Forge(forge) => forge.as_str(),
            Self::Slack => "slack",
            Self::Template => "template",
            Self::PagerDuty => surehook_outbox::model::endpoint::PAGERDUTY,
        }
    }

    /// Whether this module renders it. The other formats are written together with the event.
    pub fn is_rendered(self) -> bool {
        match self {
            Self::Forge(_) | Self::Slack | Self::Template => true,
            Self::Native | Self::PagerDuty => false,
        }
    }

    /// Returns `None` for a format that another user of the outbox defined.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.as_str().eq_ignore_ascii_case(name))
    }
}

/// Percent-encodes everything but the unreserved characters of RFC 3986.
fn url_encode(text: &str) -> String {
    const RESERVED: &percent_encoding::AsciiSet =
        &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    percent_encoding::utf8_percent_encode(text, RESERVED).to_string()
}
