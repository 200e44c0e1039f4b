//! The error for an invalid endpoint setting, with the reasons of which the product needs more than the text.

/// An invalid endpoint setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {problem}")]
pub struct InvalidSetting {
    /// The column.
    pub setting: &'static str,
    /// Why the value is invalid.
    pub problem: String,
    /// The same as a value, for the problems that have one.
    pub reason: Option<InvalidReason>,
}

/// The error for a column, without a reason that a program can recognize.
pub fn invalid(setting: &'static str, problem: impl Into<String>) -> InvalidSetting {
    InvalidSetting { setting, problem: problem.into(), reason: None }
}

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
