//! When a token expires. GitHub says so in each response, GitLab on request, and Gitea's tokens do not expire.

use std::time::{Duration, Instant};

use http::HeaderMap;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use secrecy::ExposeSecret as _;
use serde_json::Value;
use surehook_core::model::forges::ForgeError;

use super::Client;

const GITLAB_READ_EVERY: Duration = Duration::from_secs(3600);
/// For some fine-grained tokens, GitHub has sent the time of the response instead of the expiry.
const VALIDITY_MIN: SignedDuration = SignedDuration::from_mins(1);
/// The tokens of a GitHub App last for hours, so a program renews them.
const APP_TOKEN_PREFIXES: [&str; 2] = ["ghs_", "ghu_"];

/// The forge's latest statement about one token.
#[derive(Default)]
pub(super) struct TokenExpiry(Mutex<Option<Statement>>);

#[derive(Clone, Copy)]
struct Statement {
    expires_at: Option<Timestamp>,
    received_at: Instant,
}

impl TokenExpiry {
    /// Reads GitHub's header from a response with this `date`.
    pub(super) fn observe(&self, headers: &HeaderMap, date: Option<Timestamp>) {
        let header = headers.get("github-authentication-token-expiration").and_then(|value| value.to_str().ok());
        if let Some(expires_at) = header.and_then(|text| parse_github(text, date)) {
            self.set(Some(expires_at));
        }
    }

    fn set(&self, expires_at: Option<Timestamp>) {
        *self.0.lock() = Some(Statement { expires_at, received_at: Instant::now() });
    }
}

impl Client {
    /// `None` if the token does not expire, or the forge does not say. Call it after another request. On GitLab it
    /// makes at most one successful request an hour.
    pub async fn token_expiry(&self) -> Result<Option<Timestamp>, ForgeError> {
        let known = *self.api.token_expiry.0.lock();
        let is_current = known.is_some_and(|known| known.received_at.elapsed() < GITLAB_READ_EVERY);
        if self.dialect().profile().has_token_route && !is_current {
            let expires_at = match self.api.get("/personal_access_tokens/self", |body| Some(parse_gitlab(body))).await {
                Ok(page) => page.body,
                // It is another kind of token, or an old GitLab.
                Err(ForgeError::NotFound(_) | ForgeError::Rejected(_)) => None,
                Err(error) => return Err(error),
            };
            self.api.token_expiry.set(expires_at);
            return Ok(expires_at);
        }
        let secret = self.api.credential.secret().expose_secret();
        let is_of_app = APP_TOKEN_PREFIXES.iter().any(|prefix| secret.starts_with(prefix));
        Ok(known.and_then(|known| known.expires_at).filter(|_| !is_of_app))
    }
}

fn parse_github(text: &str, now: Option<Timestamp>) -> Option<Timestamp> {
    let expires_at = Timestamp::strptime("%Y-%m-%d %H:%M:%S %z", text.trim().replace("UTC", "+0000")).ok()?;
    now.is_none_or(|now| expires_at.duration_since(now) > VALIDITY_MIN).then_some(expires_at)
}

/// A token expires when its date begins in UTC.
fn parse_gitlab(body: &Value) -> Option<Timestamp> {
    let text = body["expires_at"].as_str()?;
    text.parse().or_else(|_| format!("{text}T00:00:00Z").parse()).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_spelling_of_an_expiry_is_read() {
        let now = "2027-01-01T12:00:00Z".parse().ok();
        let midnight: Option<Timestamp> = "2027-01-05T00:00:00Z".parse().ok();
        for (text, expected) in [
            ("2027-01-05 00:00:00 UTC", midnight),
            ("2027-01-04 17:00:00 -0700", midnight),
            ("2027-01-01 17:00:01 +0500", None),
            ("soon", None),
        ] {
            assert_eq!(parse_github(text, now), expected, "{text}");
        }
        for (value, expected) in
            [(json!("2027-01-05"), midnight), (json!("2027-01-05T00:00:00.000Z"), midnight), (json!(null), None)]
        {
            assert_eq!(parse_gitlab(&json!({ "expires_at": value })), expected, "{value}");
        }
    }
}
