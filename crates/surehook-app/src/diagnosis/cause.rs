//! The view of a failed attempt, and what its response suggests. Pure.

use serde::{Deserialize, Serialize};
use surehook_core::model::outcome::failure::{CauseKind, Failure};
use surehook_core::model::outcome::text;
use url::Url;
use utoipa::ToSchema;

use crate::views::mask::{HIDDEN, Mask};

/// The reason why an attempt failed.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct Cause {
    pub(crate) kind: CauseKind,
    /// The failure in plain words.
    pub message: String,
    /// How to correct it.
    pub fix: String,
    /// The recorded error, in full.
    pub(crate) error: String,
    pub(crate) status_code: Option<i32>,
    /// The target of a redirect. Its query is not stored.
    pub(crate) location: Option<String>,
}

/// Whether a 403 with this body may reject the signature or credentials. A firewall's page can name "your browser's
/// signature", so no markup counts.
pub(crate) fn may_reject_signature(body: &str) -> bool {
    let text = body.trim().to_lowercase();
    let has_word = ["signature", "secret", "hmac", "credential"].iter().any(|word| text.contains(word));
    text.is_empty() || (has_word && !text.starts_with('<'))
}

impl Cause {
    pub(crate) fn new(failure: Failure) -> Self {
        let kind = failure.kind();
        let (message, fix) = text::failure::explain(&failure);
        let Failure { error, status_code, location, .. } = failure;
        Self { kind, message: message.into(), fix: fix.into(), error, status_code, location }
    }

    /// The target of a permanent redirect, unless switching to it would give up TLS, or drop or display a credential.
    /// Temporary redirects often lead to a sign-in page, which would accept webhooks and discard them.
    pub(crate) fn new_url(&self, current: &str) -> Option<String> {
        let old = Url::parse(current).ok()?;
        let new = old.join(self.location.as_deref()?).ok()?;
        let is_public = |url: &Url| {
            url.query().is_none() && !url.path().contains(HIDDEN) && Mask::Hide.url(url.as_str()) == url.as_str()
        };
        let is_safe = is_public(&old) && is_public(&new) && ["https", old.scheme()].contains(&new.scheme());
        (matches!(self.status_code, Some(301 | 308)) && is_safe && new != old).then(|| new.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_safe_permanent_redirect_is_offered_as_the_new_url() {
        for (status, current, location, offered) in [
            (301, "http://ci.test/hook", "https://ci.test/hook", Some("https://ci.test/hook")),
            (308, "https://ci.test/hook", "/hook(2)/", Some("https://ci.test/hook(2)/")),
            (302, "https://ci.test/hook", "/login", None),
            (301, "https://ci.test/hook", "http://ci.test/hook/", None),
            (301, "https://ci.test/hook", "/new?***", None),
            (301, "https://ci.test/hook?token=t", "/new", None),
            (301, "https://ci.test/new", "/new", None),
        ] {
            let cause = Cause::new(Failure {
                cause: format!("http_{status}"),
                code: None,
                status_code: Some(status),
                error: String::new(),
                location: Some(location.into()),
            });
            assert_eq!(cause.new_url(current).as_deref(), offered, "{current} to {location}");
        }
    }
}
