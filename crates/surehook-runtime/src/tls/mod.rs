//! The certificates that outbound connections trust: the system's, those in `SSL_CERT_FILE` and `SSL_CERT_DIR`, and an
//! endpoint's own. Reads them from disk once; opens no connection.

pub mod failure;

use std::sync::{Arc, LazyLock, OnceLock};

use base64::Engine as _;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, Der, ServerName, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use x509_cert::Certificate;
use x509_cert::der::Decode as _;

/// The cryptography of every TLS connection, inbound and outbound.
#[expect(deprecated, reason = "ring lacks only post-quantum key exchange, and builds much faster than AWS-LC")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The system roots and the certificates that the environment adds.
pub(crate) fn system_certificates() -> &'static [CertificateDer<'static>] {
    static CERTIFICATES: LazyLock<Vec<CertificateDer<'static>>> = LazyLock::new(|| {
        let loaded = rustls_native_certs::load_native_certs();
        for error in &loaded.errors {
            tracing::warn!(%error, "cannot load trusted certificates; check SSL_CERT_FILE and SSL_CERT_DIR");
        }
        let mut certificates = loaded.certs;
        // If either variable is set, even to a missing path, the call above skips the system's directories.
        for directory in openssl_probe::candidate_cert_dirs() {
            certificates.extend(rustls_native_certs::load_certs_from_paths(None, Some(directory)).certs);
        }
        certificates.sort_unstable_by(|a, b| a.as_ref().cmp(b.as_ref()));
        certificates.dedup();
        certificates
    });
    &CERTIFICATES
}

/// The roots borrow their contents, because each connection in use can have a configuration of its own.
fn system_roots() -> RootCertStore {
    static PARSED: LazyLock<RootCertStore> = LazyLock::new(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(system_certificates().iter().cloned());
        roots
    });
    let borrow = |root: &'static TrustAnchor<'static>| TrustAnchor {
        subject: Der::from_slice(&root.subject),
        subject_public_key_info: Der::from_slice(&root.subject_public_key_info),
        name_constraints: root.name_constraints.as_deref().map(Der::from_slice),
    };
    PARSED.roots.iter().map(borrow).collect()
}

/// A client configuration that trusts the system certificates.
pub fn client_config() -> ClientConfig {
    client_config_with(Vec::new(), None)
}

/// A client configuration that also trusts `extra`, and presents `identity` to a server that asks for a certificate.
pub fn client_config_with(extra: Vec<CertificateDer<'static>>, identity: Option<Arc<CertifiedKey>>) -> ClientConfig {
    let provider = crypto_provider();
    let verifier = Verifier { roots: OnceLock::new(), extra, algorithms: provider.signature_verification_algorithms };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap_or_else(|error| unreachable!("ring offers the default protocol versions: {error}"))
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    }
}

/// The certificates in PEM text. Fails if there is none or one is malformed.
pub fn parse_certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem.trim_start_matches('\u{feff}').as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| match error {
            // These quote the input, which can be a private key.
            pem::Error::IllegalSectionStart { .. } => "invalid PEM: a BEGIN line is malformed".into(),
            pem::Error::MissingSectionEnd { .. } => "invalid PEM: an END line is missing".into(),
            error => format!("invalid PEM: {error}"),
        })?;
    if certificates.is_empty() {
        return Err("no certificate found; expected PEM text with a BEGIN CERTIFICATE line".into());
    }
    for (certificate, number) in certificates.iter().zip(1..) {
        RootCertStore::empty().add(certificate.clone()).map_err(|_| format!("certificate {number} is malformed"))?;
    }
    Ok(certificates)
}

/// PEM text reduced to its certificates, so that a private key in the same file is not stored.
pub fn certificates_only(pem: &str) -> Result<String, String> {
    Ok(parse_certificates(pem)?.iter().map(|certificate| pem_section("CERTIFICATE", certificate)).collect())
}

/// Encodes one certificate or key as PEM.
pub fn pem_section(label: &str, der: &[u8]) -> String {
    let encode = |line| base64::engine::general_purpose::STANDARD.encode(line) + "\n";
    let lines: String = der.chunks(48).map(encode).collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

/// The subject of each certificate in PEM text, for display.
pub fn subjects(pem: &str) -> Vec<String> {
    let subject = |der: &CertificateDer<'_>| {
        Certificate::from_der(der)
            .map_or_else(|_| "unreadable subject".into(), |parsed| parsed.tbs_certificate.subject.to_string())
    };
    parse_certificates(pem).unwrap_or_default().iter().map(subject).collect()
}

/// Standard verification, except that a server certificate which is itself trusted needs no chain.
///
/// `openssl req -x509` marks its certificates as authorities, and webpki rejects an authority as a server certificate.
#[derive(Debug)]
struct Verifier {
    /// Loaded at the first handshake: parsing the system's certificates would dominate the start of a process.
    roots: OnceLock<RootCertStore>,
    extra: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        if self.extra.iter().chain(system_certificates()).any(|trusted| trusted == end_entity) {
            check_validity(&Certificate::from_der(end_entity).map_err(|_| CertificateError::BadEncoding)?, now)?;
        } else {
            let roots = self.roots.get_or_init(|| {
                let mut roots = system_roots();
                roots.add_parsable_certificates(self.extra.iter().cloned());
                roots
            });
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, self.algorithms.all)?;
        }
        verify_server_name(&parsed, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Checks that `now` is within the certificate's validity period.
pub(crate) fn check_validity(certificate: &Certificate, now: UnixTime) -> Result<(), CertificateError> {
    let validity = &certificate.tbs_certificate.validity;
    if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
        Err(CertificateError::NotValidYet)
    } else if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}
