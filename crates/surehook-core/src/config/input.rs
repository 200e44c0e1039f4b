//! Parses values as people type them: durations, times, listen addresses and small text files.

use std::fmt::Display;
use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::Path;

use jiff::civil::DateTime;
use jiff::tz::Offset;
use jiff::{SignedDuration, Span, SpanRelativeTo, Timestamp, Zoned};
use serde::{Deserialize, Serialize};

/// This many letters and digits in a row are more likely a part of a token than of a path.
const SECRET_WORD_CHARS_MIN: usize = 16;
/// A secret has at most 512 bytes, so a much longer file is the wrong one.
const SECRET_FILE_BYTES_MAX: u64 = 4096;
const TEXT_FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Parses `90s`, `5 min`, `1h30m`, `7D` or `PT5M`. A day has 24 hours. `-2h` and `2h ago` are negative.
pub fn duration(text: &str) -> Result<SignedDuration, String> {
    let text = single_spaced(text);
    if text.chars().filter(char::is_ascii_alphabetic).eq(['M']) {
        return Err("M could mean minutes or months; write min, or a number of days".into());
    }
    let span: Span = text.to_ascii_lowercase().parse().map_err(
        |_| "expected a duration with a unit, such as 500ms, 5 min, 1h30m or 3 days (days and weeks take no fraction)",
    )?;
    span.to_duration(SpanRelativeTo::days_are_24_hours())
        .map_err(|_| "months and years have no fixed length; write a number of days, such as 30d".into())
}

/// Parses an ISO 8601 date with an optional time and zone. The default zone is UTC, in which surehook prints times.
pub fn timestamp(text: &str) -> Option<Timestamp> {
    // Git and `date` put a space before the offset.
    let text = single_spaced(text).to_ascii_uppercase().replace(" +", "+").replace(" -", "-");
    let text = text.strip_suffix("UTC").or(text.strip_suffix("GMT")).unwrap_or(&text).trim_end();
    text.parse().ok().or_else(|| {
        if text.ends_with(']') {
            text.parse::<Zoned>().ok().map(|zoned| zoned.timestamp())
        } else {
            Offset::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok()
        }
    })
}

/// Parses `HOST:PORT`, `http://HOST:PORT`, or a port on the loopback address. Of a name's addresses, IPv4 is preferred.
pub fn listen_address(text: &str) -> Result<SocketAddr, String> {
    const EXPECTED: &str = "expected HOST:PORT, such as localhost:8080, or 0.0.0.0:8080 for all interfaces";
    let text = text.trim();
    let text = text.strip_prefix("http://").unwrap_or(text).trim_end_matches('/');
    if let Ok(port) = text.parse::<u16>() {
        return Ok((Ipv4Addr::LOCALHOST, port).into());
    }
    if text.starts_with(':') {
        return Err(EXPECTED.into());
    }
    let addresses = text.to_socket_addrs().map_err(|error| format!("{error}; {EXPECTED}"))?;
    addresses.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| EXPECTED.into())
}

/// Reads a text file: UTF-8 with or without a byte order mark, or UTF-16 with one.
pub fn read_text(path: &Path) -> io::Result<String> {
    read_limited(std::fs::File::open(path)?, TEXT_FILE_BYTES_MAX)
}

/// Reads a secret file. A valid secret is ASCII without outer whitespace, so trimming never changes one.
pub fn read_secret(file: impl Read) -> io::Result<String> {
    Ok(read_limited(file, SECRET_FILE_BYTES_MAX)?.trim().to_owned())
}

/// The path of a file with a secret, for an error. It is hidden if the secret itself may have been given instead.
pub fn displayed_secret_path(path: &Path) -> String {
    let text = path.to_string_lossy();
    let extension = path.extension().unwrap_or_default().as_encoded_bytes();
    let has_extension = !extension.is_empty() && extension.iter().all(u8::is_ascii_lowercase);
    let has_long_word =
        text.split(|c: char| !c.is_ascii_alphanumeric()).any(|word| word.len() >= SECRET_WORD_CHARS_MIN);
    let resembles_path = (text.contains('/') || has_extension) && !has_long_word && !is_inline_secret(&text);
    if text == "-" || resembles_path || path.exists() {
        text.into_owned()
    } else {
        "*** (hidden, because it may be the secret instead of a path)".into()
    }
}

/// Like [`read_text`], for any source and limit.
pub fn read_limited(file: impl Read, bytes_max: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    if file.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it is larger than {bytes_max} bytes")));
    }
    decode(&bytes)
}

fn decode(bytes: &[u8]) -> io::Result<String> {
    // `decode` switches to the encoding that a byte order mark names.
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed || text.contains('\0') {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "unknown text encoding; save the file as UTF-8"));
    }
    Ok(text.into_owned())
}

fn single_spaced(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// An invalid setting. The key finds the line, flag or variable that supplied it.
#[derive(Debug)]
pub struct InvalidKey {
    /// A key with its section, such as `http.listen`, or only a section.
    pub key: &'static str,
    /// Names the setting and the problem.
    pub message: String,
}

impl InvalidKey {
    pub fn new(key: &'static str, message: impl Into<String>) -> Self {
        Self { key, message: message.into() }
    }

    /// The message is `KEY: REASON`.
    pub fn because(key: &'static str, reason: impl Display) -> Self {
        Self::new(key, format!("{key}: {reason}"))
    }

    /// The message is a sentence that starts with the key.
    pub fn stating(key: &'static str, predicate: impl Display) -> Self {
        Self::new(key, format!("{key} {predicate}"))
    }
}

/// Whether a setting that should name a file seems to hold the file's contents.
pub fn is_inline_secret(path: &str) -> bool {
    path.trim_end().ends_with('=') || path.contains("-----BEGIN") || path.starts_with("whsec_")
}

/// A string that `Debug` output omits.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(transparent)]
pub struct Hidden(pub String);

impl std::fmt::Debug for Hidden {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.is_empty() { "none" } else { "hidden" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_in_place_of_its_path_is_hidden() {
        for path in ["-", "token.txt", "./token", "/run/secrets/forge_token", "~/.ssh/id_ed25519"] {
            assert_eq!(displayed_secret_path(Path::new(path)), path);
        }
        for secret in ["hunter2", "glpat-ab_cd-ef.01.0w1x", "/etc/0123456789abcdef0123", "ab/cd+ef=", "-----BEGIN\na/b"]
        {
            assert!(displayed_secret_path(Path::new(secret)).starts_with("***"), "{secret}");
        }
    }
}
