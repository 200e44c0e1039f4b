//! Classifies a failed attempt and suggests a fix. Pure.

use serde::{Deserialize, Serialize};
use surehook_core::model::alerts::problem::Cause as Code;
use surehook_core::model::alerts::problem::advice::PROXY_FIX;
use url::Url;
use utoipa::ToSchema;

use super::Action;
use super::sql::causes::Failure;
use crate::views::mask::{HIDDEN, Mask};

/// The fix for a signature that the receiver rejects.
pub(crate) const SIGNATURE_FIX: &str = "Check that the receiver has the same secret, that it verifies the raw body \
    instead of re-encoded JSON, and that it gets any credentials it requires.";
/// The fix for 403, which often does not come from the receiver.
pub(crate) const FORBIDDEN_FIX: &str = "Read the response. If a firewall, bot protection, an IP allow list or a CSRF \
    check sent it, make an exception for the endpoint's URL.";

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

/// The classes of failure that need different fixes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CauseKind {
    Unreachable,
    Dns,
    Certificate,
    PrivateAddress,
    Timeout,
    Redirect,
    Unauthorized,
    WrongUrl,
    Conflict,
    Gone,
    Unavailable,
    ServerError,
    Rejected,
    NotSent,
    #[serde(other)]
    Other,
}

/// Explains a value of `outbox_dlq.cause`.
pub(crate) fn message_and_fix(cause: &str) -> (&'static str, &'static str) {
    if Code::parse(cause) == Code::Http(403) {
        return ("The receiver, or a firewall in front of it, refused the request.", FORBIDDEN_FIX);
    }
    let kind = CauseKind::parse(cause).unwrap_or(CauseKind::Other);
    (kind.message(), kind.fix())
}

/// Whether a 403 with this body may reject the signature or credentials. A firewall's page can name "your browser's
/// signature", so no markup counts.
pub(crate) fn may_reject_signature(body: &str) -> bool {
    let text = body.trim().to_lowercase();
    let has_word = ["signature", "secret", "hmac", "credential"].iter().any(|word| text.contains(word));
    text.is_empty() || (has_word && !text.starts_with('<'))
}

impl Cause {
    pub(crate) fn new(Failure { cause, code, status_code, error, location }: Failure) -> Self {
        let kind = CauseKind::parse(&cause).unwrap_or(CauseKind::Other);
        let (message, fix) = match code.as_deref().map(Code::parse) {
            Some(Code::Proxy) => ("The outbound proxy refused the connection, or is unavailable.", PROXY_FIX),
            _ => message_and_fix(&cause),
        };
        Self { kind, message: message.into(), fix: fix.into(), error, status_code, location }
    }

    /// The steps that may fix an endpoint with this name and current URL.
    pub(crate) fn actions(&self, name: &str, url: &str) -> Vec<Action> {
        let endpoint = name.to_owned();
        let change = match self.kind {
            CauseKind::Redirect => self.new_url(url).map(|url| Action::SetUrl { endpoint, url }),
            CauseKind::Unauthorized => Some(Action::SetSecret { endpoint }),
            CauseKind::PrivateAddress => Some(Action::AllowPrivate { endpoint }),
            CauseKind::Conflict => Some(Action::AcceptConflicts { endpoint }),
            CauseKind::Unreachable | CauseKind::Unavailable | CauseKind::ServerError => None,
            _ => Some(Action::ShowEndpoint { endpoint }),
        };
        // A subscriber runs inside an application and takes no test requests. A receiver whose rules refuse with 403,
        // such as adnanh/webhook, still refuses a ping after it has been corrected.
        let can_test = url.contains("://") && self.status_code != Some(403);
        let test = can_test.then(|| Action::TestEndpoint { endpoint: name.into() });
        change.into_iter().chain(test).collect()
    }

    /// The target of a permanent redirect, unless switching to it would give up TLS, or drop or display a credential.
    /// Temporary redirects often lead to a sign-in page, which would accept webhooks and discard them.
    fn new_url(&self, current: &str) -> Option<String> {
        let old = Url::parse(current).ok()?;
        let new = old.join(self.location.as_deref()?).ok()?;
        let is_public = |url: &Url| {
            url.query().is_none() && !url.path().contains(HIDDEN) && Mask::Hide.url(url.as_str()) == url.as_str()
        };
        let is_safe = is_public(&old) && is_public(&new) && ["https", old.scheme()].contains(&new.scheme());
        (matches!(self.status_code, Some(301 | 308)) && is_safe && new != old).then(|| new.into())
    }
}

impl CauseKind {
    /// Classifies a value of `outbox_dlq.cause`. `None` if there is no such cause.
    pub(crate) fn parse(cause: &str) -> Option<Self> {
        Some(match cause {
            "unreachable" => Self::Unreachable,
            "dns" => Self::Dns,
            "certificate" => Self::Certificate,
            "private_address" => Self::PrivateAddress,
            "timeout" => Self::Timeout,
            "not_sent" | "row_missing" => Self::NotSent,
            "other" | "crashed_worker" => Self::Other,
            _ => Self::of_status(cause.strip_prefix("http_")?.parse().ok()?),
        })
    }

    fn of_status(status: i32) -> Self {
        match status {
            300..=399 => Self::Redirect,
            401 | 403 => Self::Unauthorized,
            404 | 405 => Self::WrongUrl,
            409 => Self::Conflict,
            410 => Self::Gone,
            408 | 429 | 502..=504 => Self::Unavailable,
            500.. => Self::ServerError,
            _ => Self::Rejected,
        }
    }

    fn message(self) -> &'static str {
        match self {
            Self::Unreachable => "The connection to the receiver failed.",
            Self::Dns => "The receiver's host name could not be resolved.",
            Self::Certificate => "The receiver's TLS certificate could not be verified.",
            Self::PrivateAddress => "The URL leads to a private address, which this endpoint does not allow.",
            Self::Timeout => {
                "A request was sent in full but timed out. The receiver may have processed it, and each retry too."
            }
            Self::Redirect => "The receiver responded with a redirect. Webhooks do not follow redirects.",
            Self::Unauthorized => "The receiver did not accept the request's signature or credentials.",
            Self::WrongUrl => "The receiver does not accept POST requests at this URL.",
            Self::Conflict => "The receiver reported a conflict, which counts as a rejection.",
            Self::Gone => "The receiver reported that this URL is permanently gone.",
            Self::Unavailable => "The receiver is overloaded or unavailable.",
            Self::ServerError => "The receiver failed while handling the request.",
            Self::Rejected => "The receiver rejected the request.",
            Self::NotSent => "The request could not be sent.",
            Self::Other => "The attempt failed without an HTTP response.",
        }
    }

    fn fix(self) -> &'static str {
        match self {
            Self::Unreachable => "Check that the receiver is running, and that the URL has the right host and port.",
            Self::Dns => "Check the host name in the URL, and DNS on the machines that run workers.",
            Self::Certificate => "Renew or correct the certificate, or add its CA to the endpoint.",
            Self::PrivateAddress => "If the receiver is on your own network, allow private addresses.",
            Self::Timeout => "Make the receiver respond before it starts its work, or raise the endpoint's timeout.",
            Self::Redirect => {
                "If the receiver has moved, change the URL. A redirect to a sign-in page means missing credentials."
            }
            Self::Unauthorized => SIGNATURE_FIX,
            Self::WrongUrl => "Check the path in the endpoint's URL.",
            Self::Conflict => "If this receiver uses 409 only for duplicates, treat 409 as delivered.",
            Self::Gone => "Change the endpoint's URL and resume it, or remove the endpoint.",
            Self::Unavailable => "Check the receiver, its rate limit, and any proxy in front of it.",
            Self::ServerError => "Check the receiver's log.",
            Self::Rejected => {
                "Read the response. Check that the receiver expects the endpoint's payload format, and that it verifies \
                 the raw body."
            }
            Self::NotSent | Self::Other => "Read the error, and check the endpoint's settings.",
        }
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
