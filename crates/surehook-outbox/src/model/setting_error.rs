//! Why an endpoint's settings are invalid, in more detail than the released [`InvalidSetting`] can hold.

use super::endpoint::{InvalidSetting, invalid};

/// An invalid setting. A problem has its own variant if the product needs more than its text and its column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingError {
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
    /// Any other problem.
    Other(InvalidSetting),
}

impl From<InvalidSetting> for SettingError {
    fn from(error: InvalidSetting) -> Self {
        Self::Other(error)
    }
}

impl From<SettingError> for InvalidSetting {
    fn from(error: SettingError) -> Self {
        match error {
            SettingError::PrivateAddress(host) => invalid(
                "url",
                format!(
                    "{host} is not a public address; use --allow-private to allow loopback and private addresses, or \
                     --allow-range for one network"
                ),
            ),
            SettingError::CertificateWithoutTls => {
                invalid("url", "a client certificate needs an https:// URL; --no-client-cert removes it")
            }
            SettingError::MissingClientKey => {
                invalid("client_key", "the certificate needs its private key; pass --client-key-file")
            }
            SettingError::Header { name, problem } => invalid("headers", format!("{name:?}: {problem}")),
            SettingError::Other(error) => error,
        }
    }
}
