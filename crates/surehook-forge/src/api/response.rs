//! Reads the body of a response within its limits, and explains a failed request.

use http::{HeaderMap, Response, header};
use jiff::Timestamp;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::Value;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::ForgeError;
use surehook_core::model::message::{Message, Part, Setting};
use surehook_outbox::http::api::{ApiBody, ApiError};
use surehook_runtime::memory::{Reservation, Share};

use super::{path_of, text};
use crate::Credential;
use crate::shorten::{KEPT_BYTES_MAX, STEP_BYTES, Shortened};

/// Once more than this is kept of a response, it takes its memory from the budget.
const UNRESERVED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The text, and the values that are parsed from it.
const COPIES: usize = 2;
const MESSAGE_CHARS_MAX: usize = 300;

/// The body of a response, as far as it was read.
pub(super) struct Content {
    pub(super) shortened: Shortened,
    /// The limit at which reading stopped.
    pub(super) excess: Option<String>,
    /// The request's token, which a forge may quote.
    bearer: SecretString,
    _memory: Reservation,
}

impl Content {
    /// Reads a body up to its end, or up to a limit.
    pub(super) async fn read(
        mut body: ApiBody<'_>,
        text_bytes_max: usize,
        bearer: &SecretString,
    ) -> Result<Self, ForgeError> {
        let mut shortened = Shortened::new(text_bytes_max);
        let mut memory = Reservation::default();
        while let Some(chunk) = body.next_chunk().await.map_err(request_failed)? {
            if shortened.json.len() > UNRESERVED_BYTES_MAX && memory.is_empty() {
                let reserved = Share::Forges.reserve_in_time(KEPT_BYTES_MAX * COPIES).await;
                memory = reserved.map_err(|busy| ForgeError::Unreachable(busy.to_string().into()))?;
                shortened.json.reserve_exact(KEPT_BYTES_MAX + STEP_BYTES - shortened.json.len());
            }
            if let Err(excess) = shortened.push(&chunk) {
                return Ok(Self { shortened, excess: Some(excess), bearer: bearer.clone(), _memory: memory });
            }
        }
        Ok(Self { shortened, excess: None, bearer: bearer.clone(), _memory: memory })
    }
}

/// Classifies a response that is neither a success nor a rate limit. `failure` describes it.
pub(super) fn status_error(status: u16, failure: String, credential: &Credential) -> ForgeError {
    let explained = |text: &str, cause| Message::from(text).then(Part::Evidence(failure.clone())).because(cause);
    let is_app = credential.app_id().is_some();
    let says = |words: &str| failure.to_lowercase().contains(words);
    ForgeError::Rejected(match status {
        403 if says("ip allow list") => {
            explained("the organization's IP allow list lacks this machine's address", Cause::Http(status))
        }
        403 if says("access blocked") || says("has been blocked") => {
            explained("the forge has blocked access", Cause::Http(status))
        }
        401 if is_app => explained("the forge rejected the app; check its installation", Cause::CredentialsRejected),
        403 if is_app => explained(
            "the forge refused the app; check its permissions and the organization's IP allow list",
            Cause::Http(status),
        ),
        401 => explained("the forge rejected the token", Cause::CredentialsRejected).about(Setting::Token),
        403 => explained("the token lacks a permission", Cause::Http(status)).about(Setting::Token),
        451 => explained("the forge has blocked access", Cause::Http(status)),
        300..=399 => explained("redirects are not followed; check the URL and the name", Cause::Http(status)),
        404 | 410 => return ForgeError::NotFound(failure.into()),
        _ => return ForgeError::Unreachable(explained("the forge responded with an error", Cause::Http(status))),
    })
}

pub(super) fn request_failed(error: ApiError) -> ForgeError {
    match error {
        ApiError::PrivateAddress(host) => {
            ForgeError::Rejected(Message::needs_allow_private(format!("{host} is not a public address"), "connection"))
        }
        ApiError::Certificate(message, code) => {
            ForgeError::Rejected(Message::from(message).because(Cause::parse(code)))
        }
        ApiError::Failed(message, code) => ForgeError::Unreachable(Message::from(message).because(Cause::parse(code))),
    }
}

/// The reason that a failed response gives, as a suffix that is safe to store and print.
pub(super) fn reason(response: &Response<Content>) -> String {
    let Content { shortened, bearer, .. } = response.body();
    let body: Value = serde_json::from_slice(&shortened.json).unwrap_or_default();
    let location = text(response.headers(), "location").map(path_of);
    let reason = location.or(["message", "error_description", "error"].iter().find_map(|name| body[*name].as_str()));
    let Some(reason) = reason.filter(|reason| !reason.is_empty()) else { return String::new() };
    let reason = reason.replace(bearer.expose_secret(), "***").replace(char::is_control, " ");
    format!(", {reason:.MESSAGE_CHARS_MAX$}")
}

pub(super) fn date_of(headers: &HeaderMap) -> Option<Timestamp> {
    jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text(headers, "date")?).ok()
}

pub(super) fn next_query(headers: &HeaderMap) -> Option<String> {
    let values = headers.get_all(header::LINK).into_iter().filter_map(|value| value.to_str().ok());
    let mut links = values.flat_map(|value| value.split('<')).filter_map(|link| link.split_once('>'));
    let next = links.find(|(_, parameters)| parameters.replace('"', "").contains("rel=next"));
    let query = next.map(|(url, _)| url.split_once('?').map_or("", |(_, query)| query).to_owned());
    query.or_else(|| text(headers, "x-next-page").filter(|page| !page.is_empty()).map(|page| format!("page={page}")))
}
