//! Reads a manifest, and the files and variables that it refers to. That happens here, also with `--server`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use secrecy::ExposeSecret as _;
use surehook_app::manifest::{self, ApplyManifest, MANIFEST_BYTES_MAX, Source};
use surehook_app::{AppError, ErrorCode};
use surehook_core::config::{self, input};

use super::ApplyArgs;
use crate::cli::globals::Globals;

/// A shorter text could be part of an unrelated value by chance.
const CREDENTIAL_BYTES_MIN: usize = 16;

/// Blocks while it reads.
pub(super) fn read(args: &ApplyArgs, globals: &Globals) -> Result<ApplyManifest, AppError> {
    let file = &args.file;
    let is_stdin = file == Path::new("-");
    let bytes_max = MANIFEST_BYTES_MAX as u64;
    let read = if is_stdin {
        input::read_limited(std::io::stdin(), bytes_max)
    } else {
        std::fs::File::open(file).and_then(|file| input::read_limited(file, bytes_max))
    };
    let manifest = read.map_err(|error| AppError::invalid(format!("Cannot read {}: {error}.", file.display())))?;
    // A pipe has no directory, so its paths are relative to the working directory.
    let is_stored = !is_stdin && file.is_file() && !file.starts_with("/dev/stdin");
    let directory = file.parent().filter(|_| is_stored).unwrap_or(Path::new(""));
    let references = if args.offline { BTreeMap::new() } else { read_references(&manifest, directory, globals)? };
    Ok(ApplyManifest { manifest, references, dry_run: args.is_dry_run(), offline: args.offline, prune: args.prune })
}

fn read_references(manifest: &str, directory: &Path, globals: &Globals) -> Result<BTreeMap<String, String>, AppError> {
    let credentials = own_credentials(globals);
    let mut values = BTreeMap::new();
    let mut problems = BTreeMap::new();
    for reference in manifest::references(manifest)? {
        let id = reference.source.id();
        if values.contains_key(&id) {
            continue;
        }
        match read_value(&reference.source, directory, &credentials) {
            Ok(value) => values.extend(value.map(|value| (id, value))),
            Err(problem) => drop(problems.insert(reference.line, format!("line {}: {problem}", reference.line))),
        }
    }
    if problems.is_empty() {
        return Ok(values);
    }
    Err(AppError::invalid(Vec::from_iter(problems.into_values()).join("\n"))
        .code(ErrorCode::InvalidManifest)
        .hint("Nothing was changed."))
}

/// `None` for a variable that is not set.
fn read_value(source: &Source, directory: &Path, credentials: &[Credential]) -> Result<Option<String>, String> {
    let value = match source {
        Source::Env(name) => config::variable(name),
        Source::File(path) => {
            let path = directory.join(path);
            let unreadable = |error| format!("Cannot read {}: {error}.", input::displayed_secret_path(&path));
            Some(input::read_text(&path).map_err(unreadable)?)
        }
    };
    let (Source::Env(place) | Source::File(place)) = source;
    match credentials.iter().find(|credential| value.as_ref().is_some_and(|value| value.contains(&credential.text))) {
        Some(Credential { label, .. }) => Err(format!("{place} contains {label}, which a manifest cannot refer to.")),
        None => Ok(value),
    }
}

/// A secret that gives access to the installation.
struct Credential {
    label: &'static str,
    text: String,
}

/// The secrets that this command was given. Comparing values also finds them under another name, or behind a link.
fn own_credentials(globals: &Globals) -> Vec<Credential> {
    // A pipe can be read only once.
    let content = |path: Option<&Path>| input::read_text(path.filter(|path| path.is_file())?).ok();
    let password_file = config::variable("PGPASSFILE")
        .map(PathBuf::from)
        .or_else(|| Some(Path::new(&config::variable("HOME")?).join(".pgpass")));
    let candidates = [
        ("the token for --server", config::server_token().map(|token| token.expose_secret().to_owned())),
        ("the token for --server", content(globals.server_token_file.as_deref())),
        ("the master key", content(globals.master_key_file.as_deref())),
        ("the database's URL", globals.database_url.clone()),
        ("the database's password", content(password_file.as_deref())),
    ];
    let given =
        candidates.into_iter().filter_map(|(label, text)| Some(Credential { label, text: text?.trim().into() }));
    given.filter(|credential| credential.text.len() >= CREDENTIAL_BYTES_MIN).collect()
}
