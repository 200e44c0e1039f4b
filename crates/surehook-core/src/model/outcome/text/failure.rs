//! The words for a failed attempt, and its fix.

use crate::model::alerts::problem::Cause as Code;
use crate::model::alerts::problem::advice::PROXY_FIX;
use crate::model::outcome::failure::{CauseKind, Failure};
use crate::model::wording::status_line;

/// The fix for a signature that the receiver rejects.
pub const SIGNATURE_FIX: &str = "Check that the receiver has the same secret, that it verifies the raw body \
    instead of re-encoded JSON, and that it gets any credentials it requires.";
/// The fix for 403, which often does not come from the receiver.
pub const FORBIDDEN_FIX: &str = "Read the response. If a firewall, bot protection, an IP allow list or a CSRF \
    check sent it, make an exception for the endpoint's URL.";

/// What has failed, and how to correct it.
pub fn explain(failure: &Failure) -> (&'static str, &'static str) {
    if failure.code.as_deref().map(Code::parse) == Some(Code::Proxy) {
        return ("The outbound proxy refused the connection, or is unavailable.", PROXY_FIX);
    }
    message_and_fix(&failure.cause)
}

/// Explains a value of `outbox_dlq.cause`.
pub fn message_and_fix(cause: &str) -> (&'static str, &'static str) {
    if Code::parse(cause) == Code::Http(403) {
        return ("The receiver, or a firewall in front of it, refused the request.", FORBIDDEN_FIX);
    }
    let kind = CauseKind::parse(cause).unwrap_or(CauseKind::Other);
    (message(kind), fix(kind))
}

/// The class of a failure in a few words. Its error is left out, because that can name the receiver's address.
pub(super) fn label(failure: Option<&Failure>) -> String {
    let Some(failure) = failure else { return "failure".into() };
    if let Some(code) = failure.status_code {
        return status_line(code);
    }
    let without_response = match failure.kind() {
        CauseKind::Unreachable => "connection failure",
        CauseKind::Dns => "DNS failure",
        CauseKind::Certificate => "untrusted TLS certificate",
        CauseKind::PrivateAddress => "private address not allowed",
        CauseKind::Timeout => "timeout",
        CauseKind::NotSent => "request not sent",
        _ => "no HTTP response",
    };
    without_response.into()
}

fn message(kind: CauseKind) -> &'static str {
    match kind {
        CauseKind::Unreachable => "The connection to the receiver failed.",
        CauseKind::Dns => "The receiver's host name could not be resolved.",
        CauseKind::Certificate => "The receiver's TLS certificate could not be verified.",
        CauseKind::PrivateAddress => "The URL leads to a private address, which this endpoint does not allow.",
        CauseKind::Timeout => {
            "A request was sent in full but timed out. The receiver may have processed it, and each retry too."
        }
        CauseKind::Redirect => "The receiver responded with a redirect. Webhooks do not follow redirects.",
        CauseKind::Unauthorized => "The receiver did not accept the request's signature or credentials.",
        CauseKind::WrongUrl => "The receiver does not accept POST requests at this URL.",
        CauseKind::Conflict => "The receiver reported a conflict, which counts as a rejection.",
        CauseKind::Gone => "The receiver reported that this URL is permanently gone.",
        CauseKind::Unavailable => "The receiver is overloaded or unavailable.",
        CauseKind::ServerError => "The receiver failed while handling the request.",
        CauseKind::Rejected => "The receiver rejected the request.",
        CauseKind::NotSent => "The request could not be sent.",
        CauseKind::Other => "The attempt failed without an HTTP response.",
    }
}

fn fix(kind: CauseKind) -> &'static str {
    match kind {
        CauseKind::Unreachable => "Check that the receiver is running, and that the URL has the right host and port.",
        CauseKind::Dns => "Check the host name in the URL, and DNS on the machines that run workers.",
        CauseKind::Certificate => "Renew or correct the certificate, or add its CA to the endpoint.",
        CauseKind::PrivateAddress => "If the receiver is on your own network, allow private addresses.",
        CauseKind::Timeout => "Make the receiver respond before it starts its work, or raise the endpoint's timeout.",
        CauseKind::Redirect => {
            "If the receiver has moved, change the URL. A redirect to a sign-in page means missing credentials."
        }
        CauseKind::Unauthorized => SIGNATURE_FIX,
        CauseKind::WrongUrl => "Check the path in the endpoint's URL.",
        CauseKind::Conflict => "If this receiver uses 409 only for duplicates, treat 409 as delivered.",
        CauseKind::Gone => "Change the endpoint's URL and resume it, or remove the endpoint.",
        CauseKind::Unavailable => "Check the receiver, its rate limit, and any proxy in front of it.",
        CauseKind::ServerError => "Check the receiver's log.",
        CauseKind::Rejected => {
            "Read the response. Check that the receiver expects the endpoint's payload format, and that it verifies \
             the raw body."
        }
        CauseKind::NotSent | CauseKind::Other => "Read the error, and check the endpoint's settings.",
    }
}
