//! The TLS client certificate of an endpoint, and its private key.

use std::sync::Arc;

use jiff::Timestamp;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::CertifiedKey;
use secrecy::{ExposeSecret, SecretString};
use sha2::{Digest as _, Sha256};
use surehook_runtime::tls;
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use super::invalid_setting::{InvalidReason, InvalidSetting, invalid};

/// The most PEM text of a certificate chain, and of a key, in bytes.
const IDENTITY_BYTES_MAX: usize = 64 * 1024;

const CERTIFICATE: &str = "client_certificate";
const KEY: &str = "client_key";

/// A certificate chain and the private key of its first certificate.
#[derive(Clone, Debug)]
pub struct ClientIdentity {
    /// PEM certificates.
    pub certificate: String,
    /// A PEM private key.
    pub key: SecretString,
}

/// A new client certificate.
#[derive(Clone, Debug)]
pub struct NewClientIdentity {
    /// PEM text.
    pub certificate: String,
    /// PEM text. Defaults to the key in `certificate`, and then to the stored key.
    pub key: Option<SecretString>,
}

/// The public facts about a client certificate.
#[derive(Clone, Debug)]
pub struct CertificateSummary {
    /// The subject of the first certificate.
    pub subject: String,
    /// The SHA-256 fingerprint of the first certificate, in hexadecimal.
    pub sha256: String,
    /// The start of the period in which the whole chain is valid.
    pub valid_from: Timestamp,
    /// The end of that period.
    pub expires_at: Timestamp,
}

impl CertificateSummary {
    /// Describes the chain in PEM text. `None` if it is malformed.
    pub fn of(pem: &str) -> Option<Self> {
        let chain = tls::parse_certificates(pem).ok()?;
        let parse = |der: &[u8]| Certificate::from_der(der).ok().map(|parsed| parsed.tbs_certificate);
        let parsed: Vec<_> = chain.iter().map(|der| parse(der)).collect::<Option<_>>()?;
        let time = |time: x509_cert::time::Time| Timestamp::try_from(time.to_system_time()).unwrap_or(Timestamp::MAX);
        Some(Self {
            subject: parsed.first()?.subject.to_string(),
            sha256: hex::encode(Sha256::digest(chain.first()?)),
            valid_from: parsed.iter().map(|one| time(one.validity.not_before)).max()?,
            expires_at: parsed.iter().map(|one| time(one.validity.not_after)).min()?,
        })
    }
}

impl NewClientIdentity {
    /// Validates the pair, and keeps only the certificates and the key of its text. Errors never quote the key.
    pub(crate) fn parse(self, stored: Option<&ClientIdentity>) -> Result<ClientIdentity, InvalidSetting> {
        let given = self.key.as_ref().map(ExposeSecret::expose_secret);
        for (setting, pem) in [(CERTIFICATE, self.certificate.as_str()), (KEY, given.unwrap_or_default())] {
            if pem.len() > IDENTITY_BYTES_MAX {
                return Err(invalid(setting, format!("larger than {IDENTITY_BYTES_MAX} bytes")));
            }
        }
        let certificate = tls::certificates_only(&self.certificate).map_err(|problem| invalid(CERTIFICATE, problem))?;
        let included = self.certificate.contains("PRIVATE KEY-----").then_some(self.certificate.as_str());
        let pem = given.or(included).or(stored.map(|stored| stored.key.expose_secret()));
        let pem = pem.ok_or(InvalidReason::MissingClientKey)?;
        let key = private_key(pem)?;
        let label = match key {
            PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
            PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
            _ => "PRIVATE KEY",
        };
        let identity = ClientIdentity { certificate, key: tls::pem_section(label, key.secret_der()).into() };
        identity.certified_key()?;
        Ok(identity)
    }
}

impl ClientIdentity {
    /// The form that rustls presents. Its own check of the pair rejects the version 1 certificates of `openssl x509 -req`.
    pub(crate) fn certified_key(&self) -> Result<Arc<CertifiedKey>, InvalidSetting> {
        let chain = tls::parse_certificates(&self.certificate).map_err(|problem| invalid(CERTIFICATE, problem))?;
        let key = rustls::crypto::ring::sign::any_supported_type(&private_key(self.key.expose_secret())?)
            .map_err(|_| invalid(KEY, "unsupported key; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519"))?;
        let public = key.public_key().and_then(|der| SubjectPublicKeyInfoOwned::from_der(&der).ok());
        let is_of_key = |der: &[u8]| {
            let certified = Certificate::from_der(der).map(|parsed| parsed.tbs_certificate.subject_public_key_info);
            certified.ok().zip(public.as_ref()).is_some_and(|(a, b)| a.subject_public_key == b.subject_public_key)
        };
        match chain.iter().position(|der| is_of_key(der)) {
            Some(0) => Ok(Arc::new(CertifiedKey::new(chain, key))),
            Some(_) => Err(invalid(CERTIFICATE, "the client's certificate must come first, followed by its issuers")),
            None => Err(invalid(KEY, "the private key does not belong to the certificate")),
        }
    }
}

impl PartialEq for ClientIdentity {
    fn eq(&self, other: &Self) -> bool {
        self.certificate == other.certificate && self.key.expose_secret() == other.key.expose_secret()
    }
}

impl Eq for ClientIdentity {}

impl std::hash::Hash for ClientIdentity {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.certificate.hash(state);
    }
}

fn private_key(pem: &str) -> Result<PrivateKeyDer<'static>, InvalidSetting> {
    if pem.contains("BEGIN ENCRYPTED PRIVATE KEY") || pem.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(invalid(KEY, "the key has a passphrase; remove it with: openssl pkey -in FILE -out NEW_FILE"));
    }
    PrivateKeyDer::from_pem_slice(pem.trim_start_matches('\u{feff}').as_bytes())
        .map_err(|_| invalid(KEY, "no valid private key found; expected PEM text with a BEGIN PRIVATE KEY line"))
}
