//! The options that give access to a remote. Secrets are read from files, because other users can see a command line.

use std::path::PathBuf;

use clap::Args;
use secrecy::ExposeSecret as _;
use surehook_app::forges::remotes::RemoteAccess;
use surehook_core::config::input;

use crate::cli::arguments::values::{read_input, read_secret_file};
use crate::cli::output::CliError;

#[derive(Debug, Args)]
pub(super) struct AccessArgs {
    /// File with the remote's access token or password; - reads standard input
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// User name for the token [default: x-access-token]
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// PEM file with the certificate authorities to trust
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// File with an SSH private key that has no passphrase
    #[arg(long, value_name = "FILE")]
    ssh_key_file: Option<PathBuf>,
    /// File with the remote's SSH host keys
    #[arg(long, value_name = "FILE")]
    known_hosts_file: Option<PathBuf>,
    /// Allow loopback and private addresses [default: true, but false through the API]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    allow_private: Option<bool>,
}

impl AccessArgs {
    pub(super) async fn read(self) -> Result<RemoteAccess, CliError> {
        let token = read_credential(self.token_file).await?;
        if token.as_deref() == Some("") {
            return Err(CliError::new("The token file is empty.", "Omit --token-file for a public repository."));
        }
        Ok(RemoteAccess {
            token,
            username: self.username,
            ca_certificates: read_file(self.ca_file).await?,
            ssh_key: read_file(self.ssh_key_file).await?,
            known_hosts: read_file(self.known_hosts_file).await?,
            allow_private: self.allow_private,
        })
    }
}

pub(crate) async fn read_credential(file: Option<PathBuf>) -> Result<Option<String>, CliError> {
    let Some(file) = file else { return Ok(None) };
    Ok(Some(read_secret_file(file).await?.expose_secret().to_owned()))
}

pub(crate) async fn read_file(path: Option<PathBuf>) -> Result<Option<String>, CliError> {
    let Some(path) = path else { return Ok(None) };
    read_input(move || {
        input::read_text(&path).map(Some).map_err(|error| {
            let path = input::displayed_secret_path(&path);
            CliError::new(format!("Cannot read {path}: {error}."), "Check the path and its permissions.")
        })
    })
    .await
}
