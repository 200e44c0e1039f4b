//! Why an attempt got no HTTP response.

/// Stored in `outbox_attempts.cause`, and copied to the dead letter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum FailureCause {
    /// The connection could not be opened, or it broke.
    Unreachable,
    /// The host could not be resolved.
    Dns,
    /// The TLS handshake failed because of a certificate.
    Certificate,
    /// The host has an address that the endpoint does not allow.
    PrivateAddress,
    /// The request was sent in full, and no response arrived in time.
    Timeout,
    /// No request could be built.
    NotSent,
    /// For example, a response that is not HTTP, or the failure of a subscriber.
    #[default]
    Other,
}
