//! Why a problem exists, as a code. Decisions compare these codes, and never the text of a message.

use std::error::Error;
use std::fmt;

use surehook_outbox::http::connection_code;
use surehook_runtime::error::sources;
use surehook_runtime::postgres::error_code::database_code;

macro_rules! causes {
    ($($cause:ident = $phrase:literal,)+) => {
        /// The cause of a problem. A code is its variant's name in snake case. The codes are stored and sent, so they
        /// never change.
        #[derive(
            Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr, strum::EnumString,
        )]
        #[strum(serialize_all = "snake_case")]
        pub enum Cause {
            /// Nothing is known beyond the kind of the problem.
            #[default]
            Unspecified,
            /// The other side responded with this status.
            Http(u16),
            $(#[doc = $phrase] $cause,)+
        }

        impl Cause {
            /// A short phrase for people, such as `HTTP 413`. `None` if the cause is unspecified.
            pub fn describe(self) -> Option<String> {
                match self {
                    Self::Unspecified => None,
                    Self::Http(status) => Some(format!("HTTP {status}")),
                    $(Self::$cause => Some($phrase.to_owned()),)+
                }
            }
        }
    };
}

causes! {
    // The network
    ConnectionRefused = "connection refused",
    ConnectionLost = "connection lost",
    Unreachable = "host unreachable",
    Timeout = "timeout",
    Dns = "DNS lookup failed",
    Proxy = "outbound proxy refused or unavailable",
    PrivateAddress = "private address not allowed",
    CertificateExpired = "certificate expired",
    CertificateName = "certificate has the wrong name",
    CertificateIssuer = "certificate issuer not trusted",
    Certificate = "certificate not accepted",
    ClientCertificate = "client certificate rejected",
    Tls = "TLS handshake failed",
    HostKey = "SSH host key does not match",

    // The other side's response
    CredentialsRejected = "credentials rejected",
    CredentialsExpiring = "token about to expire",
    CredentialsExpired = "token expired",
    NotFound = "not found",
    Redirect = "redirected",
    RateLimited = "rate limit reached",
    InvalidResponse = "invalid response",

    // Deliveries
    NotSent = "request cannot be built",
    RowMissing = "stored webhook missing",
    CrashedWorker = "workers crashed while sending",
    Restored = "not sent after a restore",

    // Builds
    NoStatus = "no status",
    NoResult = "no result",

    // The database
    DatabasePassword = "database password rejected",
    DatabaseLogin = "database login rejected",
    DatabaseMissing = "database does not exist",
    DatabaseRestarting = "database starting or stopping",
    DatabaseCopy = "database may be a copy",
    TooManyConnections = "too many database connections",
    PoolExhausted = "all database connections busy",
    Locked = "blocked by a lock",

    // This machine, or the database's
    NoFileDescriptors = "no file descriptors left",
    NoSpace = "no space left",
    NoInodes = "no inodes left",
    NoMemory = "out of memory",
    PermissionDenied = "permission denied",
    ReadOnly = "read-only",
    InputOutput = "I/O error",

    // Repositories and processes
    Missing = "missing",
    Replaced = "replaced",
    Corrupt = "corrupt",
    InvalidName = "invalid name",
    NameConflict = "name already in use",
    NotVisible = "not visible to the token",
    SignatureMismatch = "wrong signature",
    TooLarge = "too large",
    Stopped = "stopped",
    Stalled = "stalled",
    Overdue = "overdue",
}

impl Cause {
    /// Reads a stored code, or the `cause` of an attempt or dead letter. An unknown one is `Unspecified`.
    pub fn parse(code: &str) -> Self {
        let status = code.strip_prefix("http_").and_then(|status| status.parse().ok());
        status.map(Self::Http).or_else(|| code.parse().ok()).unwrap_or_default()
    }

    /// Classifies an error by the types in its chain of sources: I/O, TLS, connection and database errors.
    pub fn of_error(error: &(dyn Error + 'static)) -> Self {
        let code = sources(error).find_map(|error| database_code(error).or_else(|| connection_code(error)));
        code.map_or(Self::Unspecified, Self::parse)
    }

    /// This cause, or `other` if it is unspecified.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        if self == Self::Unspecified { other } else { self }
    }

    /// One value for the causes that count as the same. A host that goes down and comes back passes through several.
    #[must_use]
    pub fn class(self) -> Self {
        match self {
            Self::ConnectionRefused
            | Self::ConnectionLost
            | Self::Timeout
            | Self::Proxy
            | Self::DatabaseRestarting
            | Self::Http(408 | 502..=504 | 520..=524 | 530) => Self::Unreachable,
            Self::Http(429) => Self::RateLimited,
            // A lost worker leaves its build without a result, and those in the queue without a status.
            Self::NoResult => Self::NoStatus,
            other => other,
        }
    }

    /// Whether the other side is down or busy, as opposed to rejecting the request.
    pub fn is_unavailable(self) -> bool {
        matches!(self.class(), Self::Unreachable | Self::RateLimited)
    }

    /// Whether a change from one cause to the other is a new fault. It is not if either leaves the other possible, as
    /// the less precise codes that earlier releases store do.
    pub fn differs_from(self, other: Self) -> bool {
        !self.includes(other) && !other.includes(self)
    }

    fn includes(self, other: Self) -> bool {
        match (self, other) {
            (Self::Unspecified, _)
            | (Self::Certificate, Self::CertificateExpired | Self::CertificateName | Self::CertificateIssuer) => true,
            _ => self.class() == other.class(),
        }
    }
}

/// Writes the code.
impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(status) => write!(formatter, "http_{status}"),
            other => formatter.write_str(other.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use rustix::io::Errno;
    use rustls::CertificateError;

    use super::*;

    #[test]
    fn the_released_causes_of_attempts_and_dead_letters_are_codes() {
        let released =
            "unreachable dns certificate private_address timeout not_sent row_missing crashed_worker http_413";
        for code in released.split(' ') {
            assert_eq!(Cause::parse(code).to_string(), code);
        }
        assert_eq!(Cause::parse("other"), Cause::Unspecified);
    }

    #[test]
    fn an_error_is_classified_by_its_type() {
        let tls = |error| io::Error::other(io::Error::other(rustls::Error::InvalidCertificate(error)));
        let alert = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired);
        for (error, expected) in [
            (Errno::CONNREFUSED.into(), Cause::ConnectionRefused),
            (Errno::CONNRESET.into(), Cause::ConnectionLost),
            (Errno::HOSTUNREACH.into(), Cause::Unreachable),
            (Errno::TIMEDOUT.into(), Cause::Timeout),
            (Errno::MFILE.into(), Cause::NoFileDescriptors),
            (Errno::NOSPC.into(), Cause::NoSpace),
            (Errno::DQUOT.into(), Cause::NoSpace),
            (Errno::NOMEM.into(), Cause::NoMemory),
            (Errno::ACCESS.into(), Cause::PermissionDenied),
            (Errno::ROFS.into(), Cause::ReadOnly),
            (Errno::IO.into(), Cause::InputOutput),
            (Errno::NOENT.into(), Cause::Missing),
            (tls(CertificateError::Expired), Cause::CertificateExpired),
            (tls(CertificateError::NotValidForName), Cause::CertificateName),
            (tls(CertificateError::UnknownIssuer), Cause::CertificateIssuer),
            (tls(CertificateError::Revoked), Cause::Certificate),
            (io::Error::other(alert), Cause::ClientCertificate),
            (io::Error::other(rustls::Error::DecryptError), Cause::Tls),
            (io::Error::other("certificate expired, connection refused"), Cause::Unspecified),
        ] {
            assert_eq!(Cause::of_error(&error), expected, "{error}");
        }
    }

    #[test]
    fn the_ways_in_which_a_host_is_down_are_one_cause() {
        use Cause::{Certificate, CertificateExpired, CertificateName, ConnectionRefused, Http, Timeout, Unspecified};
        for (one, other, differs) in [
            (ConnectionRefused, Timeout, false),
            (ConnectionRefused, Http(502), false),
            (Http(503), Http(502), false),
            (Unspecified, Http(413), false),
            (Certificate, CertificateExpired, false),
            (Http(413), Http(401), true),
            (Http(503), Http(500), true),
            (ConnectionRefused, CertificateExpired, true),
            (CertificateExpired, CertificateName, true),
        ] {
            assert_eq!((one.differs_from(other), other.differs_from(one)), (differs, differs), "{one}, {other}");
        }
    }
}
