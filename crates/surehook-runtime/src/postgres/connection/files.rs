//! Reads libpq's connection service file and password file.

use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use super::parameters::{Parameters, SettingsError};

/// Fills unset parameters from the first of `files` that defines `service`.
pub(super) fn inherit_service(
    parameters: &mut Parameters,
    service: &str,
    files: &[PathBuf],
) -> Result<(), SettingsError> {
    let heading = format!("[{service}]");
    for file in files {
        let text = match std::fs::read(file) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => return Err(SettingsError::new(format!("cannot read {}: {error}", file.display()))),
        };
        let mut lines = text.lines().map(str::trim).zip(1..);
        if !lines.any(|(line, _)| line.starts_with(&heading)) {
            continue;
        }
        let section = lines.take_while(|(line, _)| !line.starts_with('['));
        for (line, number) in section.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
            let inherited = match line.split_once('=') {
                Some(("service", _)) => Err(SettingsError::new("a service cannot refer to another service")),
                Some((name, value)) => parameters.inherit(name, value.as_bytes()),
                None => Err(SettingsError::new("expected keyword=value")),
            };
            inherited.map_err(|error| SettingsError::new(format!("{}, line {number}: {error}", file.display())))?;
        }
        return Ok(());
    }
    let files: Vec<String> = files.iter().map(|file| file.display().to_string()).collect();
    Err(SettingsError::new(format!("service {service:?} is not defined in {}", files.join(" or "))))
}

/// The password for host, port, database and user. The error says why the file provides none.
pub(super) fn password(file: &str, wanted: [&str; 4]) -> Result<Vec<u8>, String> {
    let unreadable = |error: std::io::Error| match error.kind() {
        ErrorKind::NotFound => format!("{file} does not exist"),
        _ => format!("cannot read {file}: {error}"),
    };
    let metadata = std::fs::metadata(file).map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(format!("{file} is not a regular file"));
    }
    if metadata.permissions().mode() & 0o077 != 0 {
        return Err(format!("{file} is ignored because other users can access it; run chmod 600 on it"));
    }
    let bytes = std::fs::read(file).map_err(unreadable)?;
    let mut lines = bytes.split(|byte| *byte == b'\n').filter(|line| !line.starts_with(b"#"));
    let found = lines.find_map(|line| match_line(line.strip_suffix(b"\r").unwrap_or(line), wanted));
    found.ok_or_else(|| format!("{file} has no entry for {}", wanted.join(":")))
}

fn match_line(mut line: &[u8], wanted: [&str; 4]) -> Option<Vec<u8>> {
    for value in wanted {
        // An IPv6 address also matches with unescaped colons.
        let literal = || line.strip_prefix(value.as_bytes())?.strip_prefix(b":");
        let (field, rest) = take_field(line);
        line = line.strip_prefix(b"*:").or_else(literal).or(rest.filter(|_| field == value.as_bytes()))?;
    }
    Some(take_field(line).0)
}

/// Returns the unescaped first field, and what follows its colon.
fn take_field(line: &[u8]) -> (Vec<u8>, Option<&[u8]>) {
    let mut field = Vec::new();
    let mut bytes = line.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b':' => return (field, Some(bytes.as_slice())),
            b'\\' => field.push(*bytes.next().unwrap_or(byte)),
            _ => field.push(*byte),
        }
    }
    (field, None)
}
