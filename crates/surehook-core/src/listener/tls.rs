//! The server's certificate, which is reloaded when its files change.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use crate::blocking;
use crate::config::input::read_text;

/// Contents are compared, because renewal tools replace files, swap symbolic links and preserve modification times.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

pub struct Tls {
    cert_file: PathBuf,
    key_file: PathBuf,
    current: Mutex<Identity>,
}

struct Identity {
    chain: Vec<CertificateDer<'static>>,
    acceptor: TlsAcceptor,
}

impl Tls {
    /// Reads a PEM certificate chain and its private key.
    pub async fn load(cert_file: PathBuf, key_file: PathBuf) -> Result<Self, String> {
        let current = Mutex::new(Identity::new(read_chain(&cert_file).await?, &key_file).await?);
        Ok(Self { cert_file, key_file, current })
    }

    /// Checks only the certificate chain. If that is valid, a failure of [`Self::load`] concerns the key.
    pub async fn check_chain(cert_file: &Path) -> Result<(), String> {
        read_chain(cert_file).await.map(drop)
    }

    pub(super) fn acceptor(&self) -> TlsAcceptor {
        self.current.lock().acceptor.clone()
    }

    /// Never returns. Unusable files, as in the middle of a renewal, leave the current certificate in place.
    pub(super) async fn follow_files(&self) {
        let mut logged = None;
        loop {
            tokio::time::sleep(RELOAD_INTERVAL).await;
            let error = self.reload().await.err();
            if error.is_some() && error != logged {
                tracing::error!(error = error.as_deref(), "cannot reload the TLS certificate; keeping the current one");
            }
            logged = error;
        }
    }

    async fn reload(&self) -> Result<(), String> {
        let chain = read_chain(&self.cert_file).await?;
        if chain == self.current.lock().chain {
            return Ok(());
        }
        let renewed = Identity::new(chain, &self.key_file).await?;
        *self.current.lock() = renewed;
        tracing::info!(path = %self.cert_file.display(), "reloaded the TLS certificate");
        Ok(())
    }
}

impl Identity {
    async fn new(chain: Vec<CertificateDer<'static>>, key_file: &Path) -> Result<Self, String> {
        let key = PrivateKeyDer::from_pem_slice(&read(key_file).await?)
            .map_err(|_| format!("{} contains no unencrypted PEM private key", key_file.display()))?;
        let mut config = ServerConfig::builder_with_provider(surehook_runtime::tls::crypto_provider())
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain.clone(), key))
            .map_err(|error| format!("cannot use the certificate with the key in {}: {error}", key_file.display()))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        Ok(Self { chain, acceptor: Arc::new(config).into() })
    }
}

async fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = read(path).await?;
    let chain = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>().ok();
    chain.filter(|chain| !chain.is_empty()).ok_or_else(|| format!("{} is not a PEM certificate chain", path.display()))
}

async fn read(path: &Path) -> Result<Vec<u8>, String> {
    let file = path.to_owned();
    let text = blocking::run(move || read_text(&file)).await.flatten();
    text.map(String::into_bytes).map_err(|error| format!("cannot read {}: {error}", path.display()))
}
