//! The network options that `serve` and `worker` share.

use std::net::SocketAddr;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use surehook_core::config::file::Config;

/// Options that override `[http]` and `[metrics]` in the configuration file.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct NetworkArgs {
    /// Serve HTTPS with this PEM certificate chain, which is reloaded when it changes
    #[arg(long, value_name = "FILE", requires = "tls_key", value_parser = NonEmptyStringValueParser::new())]
    tls_cert: Option<String>,
    /// The PEM private key for --tls-cert
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<String>,
    /// Serve /metrics only on this address, over plain HTTP, with all series and without a token
    #[arg(long, value_name = "ADDRESS", value_parser = surehook_core::config::input::listen_address)]
    metrics_listen: Option<SocketAddr>,
}

impl NetworkArgs {
    pub(super) fn apply(self, config: &mut Config) {
        if let Some(files) = self.tls_cert.zip(self.tls_key) {
            (config.http.tls_cert_file, config.http.tls_key_file) = files;
        }
        if let Some(address) = self.metrics_listen {
            config.metrics.listen = address.to_string();
        }
    }
}
