//! The reasons for an [`InvalidSetting`] of which the product needs more than the text and the column.

use super::endpoint::{InvalidSetting, invalid};

/// A reason for an [`InvalidSetting`] that a program can recognize.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidReason {
    /// The URL has this host, which is not public and not allowed.
    PrivateAddress(String),
    /// The endpoint has a client certificate, but its URL does not use TLS.
    CertificateWithoutTls,
    /// A client certificate has no key.
    MissingClientKey,
    /// A custom header is invalid.
    Header {
        /// The header's name.
        name: String,
        /// Why it is invalid.
        problem: String,
    },
}

impl From<InvalidReason> for InvalidSetting {
    fn from(reason: InvalidReason) -> Self {
        let error = match &reason {
            InvalidReason::PrivateAddress(host) => invalid(
                "url",
                format!(
                    "{host} is not a public address; use --allow-private to allow loopback and private addresses, or \
                     --allow-range for one network"
                ),
            ),
            InvalidReason::CertificateWithoutTls => {
                invalid("url", "a client certificate needs an https:// URL; --no-client-cert removes it")
            }
            InvalidReason::MissingClientKey => {
                invalid("client_key", "the certificate needs its private key; pass --client-key-file")
            }
            InvalidReason::Header { name, problem } => invalid("headers", format!("{name:?}: {problem}")),
        };
        Self { reason: Some(reason), ..error }
    }
}
