//! Error reporting: text for people, and codes for decisions. The product's `Cause` lists the codes.

use std::error::Error;
use std::io::{self, ErrorKind};

use rustls::{AlertDescription, CertificateError};

/// `ENFILE` and `EMFILE`, which have no [`ErrorKind`].
const NO_FILE_DESCRIPTORS: [i32; 2] = [23, 24];
/// `EIO`.
const INPUT_OUTPUT: i32 = 5;

/// Formats an error and its causes on one line. A cause that an earlier message already contains is omitted.
pub fn error_chain(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |&cause| cause.source()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}

/// The error and its sources. Unlike `source`, this includes the error that an I/O error wraps.
pub fn sources<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| match error.downcast_ref().and_then(io::Error::get_ref) {
        Some(wrapped) => Some(wrapped as &(dyn Error + 'static)),
        None => error.source(),
    })
}

/// The code of an I/O error, a TLS error or a timeout. Ignores its sources.
pub fn system_code(error: &(dyn Error + 'static)) -> Option<&'static str> {
    if error.is::<tokio::time::error::Elapsed>() {
        return Some("timeout");
    }
    error.downcast_ref().map(tls_code).or_else(|| io_code(error.downcast_ref()?))
}

fn io_code(error: &io::Error) -> Option<&'static str> {
    Some(match error.kind() {
        ErrorKind::ConnectionRefused => "connection_refused",
        ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted | ErrorKind::BrokenPipe => "connection_lost",
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::NetworkDown => "unreachable",
        ErrorKind::TimedOut => "timeout",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "no_space",
        ErrorKind::OutOfMemory => "no_memory",
        ErrorKind::PermissionDenied => "permission_denied",
        ErrorKind::ReadOnlyFilesystem => "read_only",
        ErrorKind::NotFound => "missing",
        _ if NO_FILE_DESCRIPTORS.contains(&error.raw_os_error()?) => "no_file_descriptors",
        _ if error.raw_os_error() == Some(INPUT_OUTPUT) => "input_output",
        _ => return None,
    })
}

/// The code of a TLS error.
pub fn tls_code(error: &rustls::Error) -> &'static str {
    match error {
        rustls::Error::InvalidCertificate(error) => match error {
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => "certificate_expired",
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => "certificate_name",
            CertificateError::UnknownIssuer | CertificateError::BadSignature => "certificate_issuer",
            // A self-signed certificate. rustls does not export the type of this error.
            CertificateError::Other(other) if format!("{other:?}").contains("CaUsedAsEndEntity") => {
                "certificate_issuer"
            }
            _ => "certificate",
        },
        rustls::Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::UnsupportedCertificate
            | AlertDescription::CertificateRevoked
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown
            | AlertDescription::CertificateRequired
            | AlertDescription::UnknownCA,
        ) => "client_certificate",
        _ => "tls",
    }
}
