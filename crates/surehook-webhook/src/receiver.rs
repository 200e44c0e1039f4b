//! Verifies the headers, signatures and timestamp of an incoming webhook.

use crate::envelope::{WEBHOOK_ID, WEBHOOK_SIGNATURE, WEBHOOK_TIMESTAMP, X_SIGNATURE, X_WEBHOOK_ID};
use crate::secret::Secrets;
use crate::signature::{verify_standard_signature, verify_x_signature};

/// How far the timestamp of a delivery may be from the receiver's clock, by the Standard Webhooks specification.
pub const TOLERANCE_S: u32 = 300;
/// The longest id of a delivery.
pub const ID_BYTES_MAX: usize = 200;

/// The identity of a verified delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verified {
    /// The idempotency key: up to [`ID_BYTES_MAX`] visible ASCII characters other than `.`. surehook sends a UUID.
    pub webhook_id: String,
    /// The Unix time of the attempt by the sender's clock, or `None` if it had no timestamp.
    pub timestamp_s: Option<i64>,
}

/// Why verification failed. Respond with 401.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refused {
    /// A required header is missing.
    #[error("the header {0} is missing")]
    MissingHeader(&'static str),
    /// A header appears more than once.
    #[error("the header {0} appears more than once")]
    DuplicatedHeader(&'static str),
    /// The id or the timestamp is malformed.
    #[error("the header {0} is malformed")]
    MalformedHeader(&'static str),
    /// `X-Webhook-Id` and `webhook-id` differ.
    #[error("the headers x-webhook-id and webhook-id differ")]
    IdsDiffer,
    /// A signature is malformed, or does not match the secret and the body.
    #[error("the signature in {0} is invalid")]
    BadSignature(&'static str),
    /// The timestamp is older than the tolerance, which may indicate a replay attack.
    #[error("the delivery is {age_s} s old")]
    TooOld {
        /// How old, in seconds.
        age_s: i64,
    },
    /// Further in the future than the tolerance: one of the clocks is wrong.
    #[error("the delivery is {ahead_s} s ahead of the clock")]
    TooNew {
        /// How far ahead, in seconds.
        ahead_s: i64,
    },
}

/// Verifies deliveries with the secrets of one endpoint.
///
/// `X-Signature` covers only the body, so an eavesdropper could replay it under a new id. The verifier therefore also
/// requires the three Standard Webhooks headers, whose signature covers the id and the timestamp.
#[derive(Clone, Debug)]
pub struct Verifier {
    secrets: Secrets,
    tolerance_s: u32,
    accept_untimed: bool,
}

impl Verifier {
    /// Creates a verifier that requires both signatures, with a tolerance of [`TOLERANCE_S`].
    pub fn new(secrets: Secrets) -> Self {
        Self { secrets, tolerance_s: TOLERANCE_S, accept_untimed: false }
    }

    /// Sets how far clocks may differ, in seconds.
    #[must_use]
    pub fn tolerance_s(mut self, tolerance_s: u32) -> Self {
        self.tolerance_s = tolerance_s;
        self
    }

    /// Accepts deliveries that have only `X-Signature` and `X-Webhook-Id`, for senders without Standard Webhooks
    /// support. If any Standard Webhooks header is present, all three must still be valid.
    #[must_use]
    pub fn accept_untimed(mut self, accept_untimed: bool) -> Self {
        self.accept_untimed = accept_untimed;
        self
    }

    /// Verifies a delivery against its raw, unparsed body. Header names are case-insensitive.
    ///
    /// Success means that the sender knows a secret and that the timestamp is within the tolerance of `now_s`, the
    /// current Unix time. Use a [`SeenStore`](crate::SeenStore) to detect duplicates.
    pub fn verify<'h>(
        &self,
        headers: impl IntoIterator<Item = (&'h str, &'h [u8])>,
        body: &[u8],
        now_s: i64,
    ) -> Result<Verified, Refused> {
        let found = Found::collect(headers)?;
        let untimed = self.accept_untimed
            && found.webhook_id.is_none()
            && found.webhook_timestamp.is_none()
            && found.webhook_signature.is_none();

        let x_id = parse_id(X_WEBHOOK_ID, found.x_webhook_id)?;
        let x_signature = found.x_signature.ok_or(Refused::MissingHeader(X_SIGNATURE))?;
        let standard = if untimed {
            None
        } else {
            let id = parse_id(WEBHOOK_ID, found.webhook_id)?;
            let timestamp_s = parse_timestamp(found.webhook_timestamp)?;
            let signature = found.webhook_signature.ok_or(Refused::MissingHeader(WEBHOOK_SIGNATURE))?;
            if id != x_id {
                return Err(Refused::IdsDiffer);
            }
            Some((timestamp_s, signature))
        };

        if !self.secrets.iter().any(|secret| verify_x_signature(secret, body, x_signature).is_ok()) {
            return Err(Refused::BadSignature(X_SIGNATURE));
        }
        if let Some((timestamp_s, signature)) = standard {
            let is_valid = |secret| verify_standard_signature(secret, x_id, timestamp_s, body, signature).is_ok();
            if !self.secrets.iter().any(is_valid) {
                return Err(Refused::BadSignature(WEBHOOK_SIGNATURE));
            }
            self.check_age(timestamp_s, now_s)?;
        }
        Ok(Verified { webhook_id: x_id.into(), timestamp_s: standard.map(|(timestamp_s, _)| timestamp_s) })
    }

    fn check_age(&self, timestamp_s: i64, now_s: i64) -> Result<(), Refused> {
        let age_s = now_s.saturating_sub(timestamp_s);
        if age_s > i64::from(self.tolerance_s) {
            return Err(Refused::TooOld { age_s });
        }
        if age_s < -i64::from(self.tolerance_s) {
            return Err(Refused::TooNew { ahead_s: age_s.saturating_neg() });
        }
        Ok(())
    }
}

/// The five headers that matter, each at most once.
#[derive(Default)]
struct Found<'h> {
    x_signature: Option<&'h [u8]>,
    x_webhook_id: Option<&'h [u8]>,
    webhook_id: Option<&'h [u8]>,
    webhook_timestamp: Option<&'h [u8]>,
    webhook_signature: Option<&'h [u8]>,
}

impl<'h> Found<'h> {
    fn collect(headers: impl IntoIterator<Item = (&'h str, &'h [u8])>) -> Result<Self, Refused> {
        let mut found = Self::default();
        for (name, value) in headers {
            for (known, slot) in [
                (X_SIGNATURE, &mut found.x_signature),
                (X_WEBHOOK_ID, &mut found.x_webhook_id),
                (WEBHOOK_ID, &mut found.webhook_id),
                (WEBHOOK_TIMESTAMP, &mut found.webhook_timestamp),
                (WEBHOOK_SIGNATURE, &mut found.webhook_signature),
            ] {
                if name.eq_ignore_ascii_case(known) && slot.replace(value).is_some() {
                    return Err(Refused::DuplicatedHeader(known));
                }
            }
        }
        Ok(found)
    }
}

/// A `.` in an id would make the signed text `id.timestamp.body` ambiguous.
fn parse_id<'h>(name: &'static str, value: Option<&'h [u8]>) -> Result<&'h str, Refused> {
    let value = value.ok_or(Refused::MissingHeader(name))?;
    let plain = value.iter().all(|byte| byte.is_ascii_graphic() && *byte != b'.');
    if value.is_empty() || value.len() > ID_BYTES_MAX || !plain {
        return Err(Refused::MalformedHeader(name));
    }
    std::str::from_utf8(value).map_err(|_| Refused::MalformedHeader(name))
}

/// Accepts only the canonical decimal form that the sender signed: no sign and no leading zeros.
fn parse_timestamp(value: Option<&[u8]>) -> Result<i64, Refused> {
    let value = value.ok_or(Refused::MissingHeader(WEBHOOK_TIMESTAMP))?;
    let malformed = Refused::MalformedHeader(WEBHOOK_TIMESTAMP);
    let canonical = matches!(value, [b'0'] | [b'1'..=b'9', ..]) && value.iter().all(u8::is_ascii_digit);
    if !canonical {
        return Err(malformed);
    }
    std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()).ok_or(malformed)
}
