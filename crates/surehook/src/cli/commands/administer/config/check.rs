//! `surehook config check`: reports the settings that would keep `serve` from starting. It changes nothing and binds no
//! port, so it can run beside the server.

use std::io::ErrorKind;
use std::path::Path;
use std::process::ExitCode;

use rustix::fs::Access;
use serde_json::json;
use surehook_core::config::file::{Config, HttpConfig};
use surehook_core::config::input::InvalidKey;
use surehook_core::config::urls;
use surehook_core::config::validate;
use surehook_core::listener::Tls;
use surehook_git::command::{Git, GitSettings};
use surehook_runtime::ConnectionSettings;
use surehook_runtime::error::error_chain;

use crate::cli::arguments::inline_values;
use crate::cli::client::connect::{data_dir, read_master_keys};
use crate::cli::globals::{Configuration, Globals, Source, start_logs};
use crate::cli::output::{CliError, Out};

pub(super) async fn run(globals: &Globals, out: Out) -> Result<ExitCode, CliError> {
    // Validates SUREHOOK_LOG.
    start_logs(globals)?;
    let configuration = &globals.configuration;
    inline_values::WATCHDOG_SECRET.check(&configuration.settings.watchdog.secret.0);
    let problems = problems(globals, &configuration.settings).await;
    for InvalidKey { key, message } in &problems {
        _ = CliError::new(format!("{}{message}.", location(configuration, key).unwrap_or_default()), "").report();
    }
    if !problems.is_empty() {
        return Ok(ExitCode::FAILURE);
    }
    let file = configuration.file.document().map(|document| document.path.to_string_lossy());
    out.one(&json!({ "file": file }), || {
        format!("Configuration file: {}\nThe settings are valid.", configuration.file)
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Runs the checks that loading omits, because most commands do not depend on them.
async fn problems(globals: &Globals, config: &Config) -> Vec<InvalidKey> {
    let git = Git::new(GitSettings::default()).version().await;
    let results = [
        check_data_dir(&data_dir(globals)),
        globals.master_key_file.as_deref().map_or(Ok(()), check_master_key),
        urls::public_url(&config.public_url).map(drop).map_err(|reason| InvalidKey::because("public_url", reason)),
        check_tls(&config.http).await,
        check_ports(config),
        git.map(drop).map_err(|error| InvalidKey::because("git.program", error_chain(&error))),
        globals.database_url.as_deref().map_or(Ok(()), check_database_url),
        config.watchdog.direct().map(drop),
    ];
    results.into_iter().filter_map(Result::err).collect()
}

/// The line, flag or variable that supplied a setting, or else its section.
fn location(configuration: &Configuration, key: &str) -> Option<String> {
    [key, key.split('.').next()?].into_iter().find_map(|key| match configuration.source(key) {
        Source::Flag { name } | Source::Environment { name } => Some(format!("{name}: ")),
        Source::File { line } => Some(format!("{}, line {line}: ", configuration.file)),
        Source::Default => None,
    })
}

/// The directory, or the one in which it would be created, must be writable.
fn check_data_dir(directory: &Path) -> Result<(), InvalidKey> {
    let directory = std::path::absolute(directory).map_err(|error| InvalidKey::because("data_dir", error))?;
    let is_missing = |path: &Path| path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
    let existing = directory.ancestors().find(|path| !is_missing(path)).unwrap_or(&directory);
    // The trailing dot makes the call fail for anything but a directory.
    rustix::fs::access(existing.join("."), Access::WRITE_OK)
        .map_err(|error| InvalidKey::because("data_dir", format!("cannot write to {}: {error}", existing.display())))
}

fn check_master_key(path: &Path) -> Result<(), InvalidKey> {
    read_master_keys(path)
        .map(drop)
        .map_err(|error| InvalidKey::because("master_key_file", error.problem.trim_end_matches('.')))
}

async fn check_tls(http: &HttpConfig) -> Result<(), InvalidKey> {
    if !http.has_tls() {
        return Ok(());
    }
    let chain = Tls::check_chain(Path::new(&http.tls_cert_file)).await;
    chain.map_err(|reason| InvalidKey::because("http.tls_cert_file", reason))?;
    let loaded = Tls::load(http.tls_cert_file.clone().into(), http.tls_key_file.clone().into()).await;
    loaded.map(drop).map_err(|reason| InvalidKey::because("http.tls_key_file", reason))
}

fn check_ports(config: &Config) -> Result<(), InvalidKey> {
    let main = config.http.address().map_err(|message| InvalidKey::new("http.listen", message))?;
    let metrics = config.metrics.address().map_err(|message| InvalidKey::new("metrics.listen", message))?;
    let Some(metrics) = metrics else { return Ok(()) };
    let has_wildcard = main.ip().is_unspecified() || metrics.ip().is_unspecified();
    let overlaps = main.ip() == metrics.ip() || (has_wildcard && main.is_ipv4() == metrics.is_ipv4());
    if overlaps && main.port() == metrics.port() && main.port() != 0 {
        return Err(InvalidKey::stating("metrics.listen", "must use a different port than http.listen"));
    }
    Ok(())
}

fn check_database_url(url: &str) -> Result<(), InvalidKey> {
    validate::check_database_url(url)?;
    ConnectionSettings::with_environment(url).map(drop).map_err(|error| InvalidKey::because("database.url", error))
}
