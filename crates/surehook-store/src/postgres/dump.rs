//! Runs `pg_dump` and `pg_restore` against an embedded or external server. Connection settings are passed in the
//! environment, which keeps passwords out of argv.
#![expect(clippy::disallowed_methods, reason = "runs PostgreSQL's programs with a filtered environment")]

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use surehook_runtime::ConnectionSettings;
use tempfile::NamedTempFile;

use super::EmbeddedError;
use super::binaries::Binaries;

/// Writes a consistent snapshot of the database to `file`. After an error the file is unusable. Returns the major version
/// of the pg_dump that it used: the oldest that supports the server.
///
/// Dump and restore prefer the programs of the server's major `version`: an older pg_restore cannot read a newer dump,
/// and a newer one uses settings that an older server rejects.
pub async fn dump(settings: &ConnectionSettings, version: u32, file: &Path) -> Result<u32, EmbeddedError> {
    let found = Binaries::having("pg_dump");
    let chosen = found.iter().find(|found| found.version() >= version).ok_or_else(|| missing("pg_dump", version))?;
    let mut arguments = vec!["--format=custom".into(), option("--file=", file)];
    // pg_dump takes a pattern, which it folds to lower case unless it is quoted.
    arguments.extend(settings.schema().map(|schema| format!("--schema={}", schema.quoted()).into()));
    run(chosen, "pg_dump", settings, &arguments).await?;
    Ok(chosen.version())
}

/// Restores a dump into an empty database in one transaction. The restored objects belong to `role`, or else to the login.
pub async fn restore(
    settings: &ConnectionSettings,
    version: u32,
    file: &Path,
    role: Option<&str>,
) -> Result<(), EmbeddedError> {
    let found = Binaries::having("pg_restore");
    let chosen = found.iter().find(|found| found.version() >= version).or(found.last());
    let chosen = chosen.ok_or_else(|| missing("pg_restore", version))?;
    // Like owners and privileges, replication is the administrator's: creating it can need a superuser.
    let options = ["--single-transaction", "--exit-on-error", "--no-publications", "--no-subscriptions"];
    // This also skips CREATE SCHEMA, so that an administrator can provide the schema.
    let schema = settings.schema().map(|schema| OsString::from(format!("--schema={schema}")));
    let mut arguments = Vec::from(options.map(OsString::from));
    arguments.extend(schema);
    arguments.extend(role.map(|role| OsString::from(format!("--role={role}"))));
    arguments.push(file.into());
    run(chosen, "pg_restore", settings, &arguments).await
}

async fn run(
    binaries: &Binaries,
    program: &'static str,
    settings: &ConnectionSettings,
    arguments: &[OsString],
) -> Result<(), EmbeddedError> {
    let failed = |message: String| EmbeddedError::Dump { program, message };
    let mut command = Command::new(binaries.program(program));
    command.args(["--no-owner", "--no-privileges", "--no-password"]);
    command.arg(format!("--dbname={}", settings.libpq_argument())).args(arguments);
    // The settings already include the PG* variables that apply.
    let is_inherited = |name: &[u8]| !name.starts_with(b"PG") && !name.starts_with(b"SUREHOOK_");
    command.env_clear().envs(std::env::vars_os().filter(|(name, _)| is_inherited(name.as_bytes())));
    let environment = settings.libpq_environment();
    let has_several_hosts =
        environment.iter().any(|(name, value)| name.starts_with("PGHOST") && value.as_bytes().contains(&b','));
    command.env("LC_ALL", "C").envs(environment);
    if has_several_hosts {
        // The program chooses a host on its own, and a standby can be arbitrarily far behind.
        command.env("PGTARGETSESSIONATTRS", "read-write");
    }
    if settings.requires_tls_by_default().await {
        command.env("PGSSLMODE", "require");
    }
    let roots = settings.system_roots().map(|roots| write_pem(&roots)).transpose();
    let roots = roots.map_err(|error| failed(format!("cannot write the root certificates: {error}")))?;
    command.envs(roots.as_ref().map(|file| ("PGSSLROOTCERT", file.path())));
    command.stdin(Stdio::null()).stdout(Stdio::null());
    let mut command = tokio::process::Command::from(command);
    let output = command.kill_on_drop(true).output().await.map_err(|error| failed(error.to_string()))?;
    if output.status.success() {
        return Ok(());
    }
    Err(failed(String::from_utf8_lossy(&output.stderr).lines().take(5).collect::<Vec<_>>().join("; ")))
}

fn missing(program: &'static str, version: u32) -> EmbeddedError {
    let message = format!(
        "version {version} or later was not found; add it to PATH or install it (on Debian and Ubuntu: apt-get install \
         postgresql-client-{version})"
    );
    EmbeddedError::Dump { program, message }
}

fn write_pem(certificates: &[Vec<u8>]) -> std::io::Result<NamedTempFile> {
    const BYTES_PER_LINE: usize = 48;
    let section = |der: &Vec<u8>| {
        let lines: Vec<String> = der.chunks(BYTES_PER_LINE).map(|line| BASE64_STANDARD.encode(line)).collect();
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
    };
    let file = NamedTempFile::new()?;
    std::fs::write(&file, certificates.iter().map(section).collect::<String>())?;
    Ok(file)
}

fn option(name: &str, path: &Path) -> OsString {
    let mut option = OsString::from(name);
    option.push(path);
    option
}
