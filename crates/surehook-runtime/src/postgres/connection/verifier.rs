//! Decides whether a database server's certificate is acceptable for the `sslmode`.
//!
//! The handshake signature is checked in every mode: channel binding relies on the server holding the certificate's key.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::chain;

/// What happened during one handshake. The driver does not report it.
#[derive(Debug, Default)]
pub(super) struct Handshake {
    pub(super) received_certificate: AtomicBool,
    pub(super) verified_certificate: AtomicBool,
    pub(super) sent_certificate: AtomicBool,
}

#[derive(Debug)]
pub(super) struct Verifier {
    /// Without it, every certificate is accepted.
    pub(super) trust: Option<Trust>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    pub(super) handshake: Arc<Handshake>,
}

#[derive(Debug)]
pub(super) struct Trust {
    webpki: Arc<WebPkiServerVerifier>,
    roots: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    checks_name: bool,
    checks_revocation: bool,
}

impl Trust {
    pub(super) fn new(
        roots: Vec<CertificateDer<'static>>,
        revocation_lists: Vec<CertificateRevocationListDer<'static>>,
        checks_name: bool,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, VerifierBuilderError> {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(roots.iter().cloned());
        let checks_revocation = !revocation_lists.is_empty();
        let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(store), Arc::clone(provider))
            .with_crls(revocation_lists)
            .enforce_revocation_expiration()
            .build()?;
        Ok(Self {
            webpki,
            roots,
            algorithms: provider.signature_verification_algorithms,
            checks_name,
            checks_revocation,
        })
    }

    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let Err(error) = self.webpki.verify_server_cert(certificate, intermediates, name, &[], now) else {
            return Ok(());
        };
        // webpki checks the name last, so these errors mean that the chain is valid.
        let only_name_differs = matches!(
            error,
            Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. }
            )
        );
        if only_name_differs && !self.checks_name {
            return Ok(());
        }
        let leaf = chain::parse(certificate)?;
        if !only_name_differs && !chain::is_outside_web_pki(&leaf) {
            return Err(error);
        }
        if !only_name_differs && self.checks_revocation {
            return Err(Error::General("sslcrl needs an X.509 version 3 server certificate that is not a CA".into()));
        }
        if self.checks_name && !chain::has_name(&leaf, name) {
            return Err(CertificateError::NotValidForName.into());
        }
        // Needed for a Common Name too: webpki does not apply name constraints to it.
        Ok(chain::verify(&leaf, intermediates, &self.roots, now, self.algorithms.all)?)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.handshake.received_certificate.store(true, Ordering::Relaxed);
        if let Some(trust) = &self.trust {
            trust.verify(certificate, intermediates, name, now)?;
            self.handshake.verified_certificate.store(true, Ordering::Relaxed);
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms).or_else(|error| {
            // rustls cannot parse a version 1 certificate.
            let signer = chain::parse(certificate)?;
            let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
            let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
            let is_valid =
                algorithms.any(|algorithm| chain::has_signed(&signer, *algorithm, message, signed.signature()));
            is_valid.then(HandshakeSignatureValid::assertion).ok_or(error)
        })
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms).or_else(|_| {
            verify_tls13_signature_with_raw_key(message, &chain::public_key(certificate)?, signed, &self.algorithms)
        })
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
