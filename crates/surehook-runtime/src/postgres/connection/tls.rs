//! Builds the TLS configuration of a database connection from `sslmode` and the certificate files.
//!
//! The files are read for each connection, so renewed certificates take effect without a restart.

use std::net::IpAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError, ClientConfig, SignatureScheme, SupportedProtocolVersion};

use super::chain;
use super::parameters::{Parameters, SettingsError};
use super::verifier::{Handshake, Trust, Verifier};
use crate::address::is_public;
use crate::tls::failure::describe;

/// The value of `sslrootcert` that selects the operating system's certificates.
pub(super) const SYSTEM: &str = "system";

/// The values of `sslmode`, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TlsMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

const MODES: [(&str, TlsMode); 6] = [
    ("prefer", TlsMode::Prefer),
    ("disable", TlsMode::Disable),
    ("allow", TlsMode::Allow),
    ("require", TlsMode::Require),
    ("verify-ca", TlsMode::VerifyCa),
    ("verify-full", TlsMode::VerifyFull),
];

#[derive(Clone, Debug)]
pub(super) struct TlsSettings {
    /// `prefer` if none is given. A connection uses [`Self::mode_at`].
    pub(super) mode: TlsMode,
    is_mode_given: bool,
    pub(super) must_send_certificate: bool,
    roots: Option<PathBuf>,
    crl: Option<PathBuf>,
    crl_directory: Option<PathBuf>,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    versions: Vec<&'static SupportedProtocolVersion>,
    sni: bool,
}

impl TlsSettings {
    pub(super) fn new(parameters: &Parameters) -> Result<Self, SettingsError> {
        let mode = parameters.choice("sslmode", &MODES)?;
        if parameters.text("sslrootcert") == Some(SYSTEM) && mode != TlsMode::VerifyFull {
            return Err(SettingsError::new("sslrootcert=system needs sslmode=verify-full"));
        }
        let sending = [("allow", (true, false)), ("disable", (false, false)), ("require", (true, true))];
        let (may_send_certificate, must_send_certificate) = parameters.choice("sslcertmode", &sending)?;
        let path = |name| parameters.text(name).map(PathBuf::from);
        Ok(Self {
            mode,
            is_mode_given: parameters.text("sslmode").is_some(),
            must_send_certificate,
            roots: path("sslrootcert"),
            crl: path("sslcrl"),
            crl_directory: path("sslcrldir"),
            certificate: path("sslcert").filter(|_| may_send_certificate),
            key: path("sslkey"),
            versions: versions(parameters)?,
            sni: parameters.text("sslsni").is_none_or(|value| value == "1"),
        })
    }

    /// The mode of a connection to this address. `None` stands for a Unix socket.
    pub(super) fn mode_at(&self, address: Option<IpAddr>) -> TlsMode {
        match address {
            None => TlsMode::Disable,
            Some(_) if self.is_required_by_default(address) => TlsMode::Require,
            Some(_) => self.mode,
        }
    }

    /// Whether only the address makes TLS necessary. libpq's `prefer` would let anybody on the way to a public address
    /// refuse TLS, and then read the endpoints' secrets.
    pub(super) fn is_required_by_default(&self, address: Option<IpAddr>) -> bool {
        !self.is_mode_given && address.is_some_and(|address| is_public(address.to_canonical()))
    }

    /// The configuration for one connection. The error names the file and the remedy.
    pub(super) fn client_config(&self, handshake: &Arc<Handshake>) -> Result<ClientConfig, String> {
        let provider = crate::tls::crypto_provider();
        let verifier = Verifier {
            trust: self.trust(&provider)?,
            algorithms: provider.signature_verification_algorithms,
            handshake: Arc::clone(handshake),
        };
        let identity = Identity { key: self.client_key(&provider)?, handshake: Arc::clone(handshake) };
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.versions)
            .map_err(|error| error.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(identity));
        config.enable_sni = self.sni;
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(config)
    }

    /// As in libpq, a root certificate file enables verification in every mode.
    fn trust(&self, provider: &Arc<CryptoProvider>) -> Result<Option<Trust>, String> {
        const REMEDY: &str = "set sslrootcert to the CA's certificate file, or to system for a public CA";
        let roots = match self.roots.as_deref() {
            Some(path) if path == Path::new(SYSTEM) => system_roots().to_vec(),
            Some(path) if path.exists() => read_pem("sslrootcert", path)?,
            _ if self.mode < TlsMode::VerifyCa => return Ok(None),
            Some(path) => return Err(format!("root certificate file {} does not exist ({REMEDY})", path.display())),
            None => return Err(format!("no root certificate is configured ({REMEDY})")),
        };
        let trust = Trust::new(roots, self.revocation_lists()?, self.mode == TlsMode::VerifyFull, provider);
        trust.map(Some).map_err(|error| format!("cannot use sslrootcert or sslcrl: {error}"))
    }

    fn revocation_lists(&self) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
        let mut lists = match self.crl.as_deref().filter(|path| path.exists()) {
            Some(path) => read_pem("sslcrl", path)?,
            None => Vec::new(),
        };
        let Some(directory) = &self.crl_directory else { return Ok(lists) };
        let unreadable = |error| format!("cannot read sslcrldir {}: {error}", directory.display());
        for entry in std::fs::read_dir(directory).map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            // `openssl rehash` names revocation lists HASH.r0, HASH.r1 and so on.
            if path.extension().and_then(|end| end.to_str()?.strip_prefix('r')?.parse::<u32>().ok()).is_some() {
                lists.extend(read_pem("sslcrldir", &path)?);
            }
        }
        if lists.is_empty() {
            return Err(format!("sslcrldir {} has no revocation list (run openssl rehash)", directory.display()));
        }
        Ok(lists)
    }

    fn client_key(&self, provider: &CryptoProvider) -> Result<Option<Arc<CertifiedKey>>, String> {
        let Some(path) = self.certificate.as_deref().filter(|path| path.exists()) else { return Ok(None) };
        let certificates: Vec<CertificateDer> = read_pem("sslcert", path)?;
        let key_path = self.key.as_deref().ok_or("sslcert is set without sslkey")?;
        let unusable = |reason: String| format!("cannot use sslkey {}: {reason}", key_path.display());
        let key = provider.key_provider.load_private_key(read_key(key_path).map_err(unusable)?);
        let key = key.map_err(|error| unusable(error.to_string()))?;
        // rustls's own comparison rejects X.509 version 1 certificates.
        if let (Some(public), Ok(certified)) = (key.public_key(), chain::public_key(&certificates[0]))
            && public != certified
        {
            return Err(unusable(format!("it does not match sslcert {}", path.display())));
        }
        Ok(Some(Arc::new(CertifiedKey::new(certificates, key))))
    }
}

pub(super) fn system_roots() -> &'static [CertificateDer<'static>] {
    static ROOTS: LazyLock<Vec<CertificateDer>> = LazyLock::new(|| rustls_native_certs::load_native_certs().certs);
    &ROOTS
}

/// The cause and remedy of a failed handshake.
pub(super) fn explain(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "the server's certificate is not trusted (set sslrootcert to the CA that issued it)".into()
        }
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => "the server's certificate does not match the host name (use a name that it lists, or sslmode=verify-ca)"
            .into(),
        rustls::Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            "the server's certificate has expired (renew it)".into()
        }
        rustls::Error::InvalidCertificate(CertificateError::Revoked) => {
            "the server's certificate is revoked (replace it)".into()
        }
        rustls::Error::AlertReceived(_) => format!("{} (check sslcert, sslkey and the server's log)", describe(error)),
        _ => describe(error),
    }
}

fn versions(parameters: &Parameters) -> Result<Vec<&'static SupportedProtocolVersion>, SettingsError> {
    let minor = |name, default| {
        let Some(text) = parameters.text(name) else { return Ok(default) };
        let found =
            ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"].iter().position(|known| known.eq_ignore_ascii_case(text));
        found.ok_or_else(|| SettingsError::invalid(name, "TLSv1.2 or TLSv1.3"))
    };
    match (minor("ssl_min_protocol_version", 2)?, minor("ssl_max_protocol_version", 3)?) {
        (0..=2, 2) => Ok(vec![&TLS12]),
        (0..=2, 3) => Ok(vec![&TLS13, &TLS12]),
        (3, 3) => Ok(vec![&TLS13]),
        _ => Err(SettingsError::invalid("ssl_max_protocol_version", "at least TLSv1.2 and ssl_min_protocol_version")),
    }
}

/// Returns at least one item.
fn read_pem<T: PemObject>(parameter: &str, path: &Path) -> Result<Vec<T>, String> {
    match T::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<T>, _>>) {
        Ok(items) if items.is_empty() => Err(format!("{parameter} {} has no suitable PEM section", path.display())),
        read => read.map_err(|error| format!("cannot read {parameter} {}: {error}", path.display())),
    }
}

fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let metadata = std::fs::metadata(path).map_err(|error| error.to_string())?;
    // libpq's rule, which pg_dump applies too: only a key owned by root may be readable by its group.
    let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
    if metadata.mode() & forbidden != 0 {
        return Err("other users can access it (run chmod 600 on it)".into());
    }
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    if String::from_utf8_lossy(&bytes).contains("ENCRYPTED") {
        return Err("encrypted keys are not supported (decrypt it with openssl pkey)".into());
    }
    let key = PrivateKeyDer::from_pem_slice(&bytes).or_else(|_| PrivateKeyDer::try_from(bytes));
    key.map_err(|_| "it is not a PEM or DER private key".into())
}

#[derive(Debug)]
struct Identity {
    key: Option<Arc<CertifiedKey>>,
    handshake: Arc<Handshake>,
}

impl ResolvesClientCert for Identity {
    fn resolve(&self, _issuers: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.handshake.sent_certificate.store(self.key.is_some(), Ordering::Relaxed);
        self.key.clone()
    }

    fn has_certs(&self) -> bool {
        self.key.is_some()
    }
}
