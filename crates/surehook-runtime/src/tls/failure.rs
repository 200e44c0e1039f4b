//! Describes failed TLS handshakes in words. The text of rustls has type names, raw bytes and Unix times.

use jiff::Timestamp;
use rustls::pki_types::UnixTime;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage, PeerIncompatible};

use crate::error::{error_chain, sources, tls_code};

/// Like [`error_chain`], with any TLS error in words.
pub fn connection_error_text(error: &(dyn std::error::Error + 'static)) -> String {
    let text = error_chain(error);
    match sources(error).find_map(|error| error.downcast_ref::<Error>()) {
        Some(tls) => text.replace(&tls.to_string(), &describe(tls)),
        // tokio-rustls has no type for this error.
        None => text.replace(
            "tls handshake eof",
            "the server closed the connection during the TLS handshake; check its port, TLS versions and ciphers",
        ),
    }
}

/// The cause, and the remedy if that is on the server. Each kind of client has its own settings, so it names none.
pub(crate) fn describe(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(problem) => return describe_certificate(problem),
        Error::AlertReceived(AlertDescription::HandshakeFailure | AlertDescription::InsufficientSecurity) => {
            "the server refused the TLS handshake: it may have only old ciphers (enable TLS 1.3, or ECDHE with AES-GCM), \
             have a P-521 key, or require a client certificate"
        }
        Error::AlertReceived(AlertDescription::ProtocolVersion)
        | Error::PeerIncompatible(PeerIncompatible::ServerDoesNotSupportTls12Or13) => {
            "the server supports neither TLS 1.2 nor TLS 1.3; enable one of them there"
        }
        Error::AlertReceived(AlertDescription::UnrecognisedName) => "the server has no certificate for this host name",
        Error::AlertReceived(AlertDescription::InternalError) => {
            "the server failed during the TLS handshake; check that it has a certificate for this host name"
        }
        Error::AlertReceived(AlertDescription::CertificateRequired) => "the server received no client certificate",
        Error::AlertReceived(AlertDescription::CertificateExpired) => "the client certificate has expired",
        Error::AlertReceived(AlertDescription::UnknownCA) => "the server does not trust the client certificate's CA",
        _ if tls_code(error) == "client_certificate" => "the server rejected the client certificate, or received none",
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "the server does not use TLS on this port",
        _ => return format!("the TLS connection failed; check the server's log ({error})"),
    };
    text.to_owned()
}

fn describe_certificate(problem: &CertificateError) -> String {
    // rustls does not export the type of the errors in `Other`.
    let is_other = |name| matches!(problem, CertificateError::Other(other) if format!("{other:?}").contains(name));
    let predicate = match problem {
        CertificateError::UnknownIssuer => "has an unknown issuer, or lacks an intermediate certificate",
        CertificateError::BadSignature => {
            "was signed by another CA of the same name, or its chain has an RSA key of less than 2048 bits"
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "has an unsupported signature in its chain, such as SHA-1 or that of a P-521 CA; reissue it with SHA-256 \
             from an RSA, P-256 or P-384 CA, or trust the certificate itself instead of its CA"
        }
        CertificateError::Expired => "has expired; renew it",
        CertificateError::ExpiredContext { not_after, .. } => &format!("expired at {}; renew it", date(*not_after)),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet; check this machine's clock"
        }
        CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
            "has no subject alternative name; reissue it with the host name as one"
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names = Vec::from_iter(presented.iter().map(|name| bare_name(name))).join(", ");
            &format!("is not valid for name {}, only for {names}", expected.to_str())
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "is not for servers; reissue it with the extended key usage serverAuth"
        }
        CertificateError::BadEncoding => "is malformed",
        _ if is_other("CaUsedAsEndEntity") => "is self-signed, or is that of a CA",
        _ if is_other("UnsupportedCertVersion") => "is not X.509 version 3; reissue it with a subject alternative name",
        _ => &format!("is invalid ({problem})"),
    };
    format!("the server's certificate {predicate}")
}

/// Turns `DnsName("ci.test")` into `ci.test`.
fn bare_name(name: &str) -> &str {
    name.split_once('(').map_or(name, |(_, value)| value.trim_matches(['"', ')']))
}

fn date(time: UnixTime) -> Timestamp {
    Timestamp::from_second(time.as_secs().try_into().unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX)
}
