//! Values that are typed in more than one command: lengths of time, points in time, secrets, headers, ids.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use jiff::Timestamp;
use secrecy::SecretString;
use uuid::Uuid;

use super::CliError;
use crate::app::time::TimeSpec;
use crate::config::input;

/// Parses a duration such as `500ms`, `5 min`, `1h30m` or `3 days` into milliseconds, rounding up.
pub fn parse_duration_ms(text: &str) -> Result<i64, String> {
    let nanoseconds = u128::try_from(input::duration(text)?.as_nanos()).map_err(|_| "a duration cannot be negative")?;
    i64::try_from(nanoseconds.div_ceil(1_000_000)).map_err(|_| format!("{text} is too long"))
}

/// A length of time that a column of milliseconds holds.
pub(super) fn parse_ms(text: &str) -> Result<i32, String> {
    i32::try_from(parse_duration_ms(text)?).map_err(|_| format!("{text} is too long"))
}

/// A length of time that a column of seconds holds.
pub(super) fn parse_s(text: &str) -> Result<i32, String> {
    i32::try_from(parse_duration_ms(text)? / 1_000).map_err(|_| format!("{text} is too long"))
}

/// A point in time: so long ago, or a timestamp.
#[derive(Clone, Copy, Debug)]
pub enum Since {
    /// So many milliseconds ago.
    AgoMs(i64),
    /// Then.
    At(Timestamp),
}

/// Parses `2h`, `2 h ago`, `in 5 min`, `now`, `2026-01-31` or `2026-01-31 08:00 UTC`.
pub(super) fn parse_since(text: &str) -> Result<Since, String> {
    let text = text.trim();
    if let Some(at) = input::timestamp(text) {
        return Ok(Since::At(at));
    }
    if text.eq_ignore_ascii_case("now") {
        return Ok(Since::AgoMs(0));
    }
    if let Some(ahead) = text.strip_prefix("in ") {
        return parse_duration_ms(ahead).map(|ms| Since::AgoMs(-ms));
    }
    let ago = input::duration(text)
        .map_err(|reason| format!("{reason}; or give a date, such as 2026-01-31 or 2026-01-31 08:00 UTC"))?;
    Ok(Since::AgoMs(i64::try_from(ago.as_millis().abs()).unwrap_or(i64::MAX)))
}

impl From<Since> for TimeSpec {
    fn from(since: Since) -> Self {
        match since {
            Since::AgoMs(ago_ms) => Self::AgoMs(ago_ms),
            Since::At(at) => Self::At(at),
        }
    }
}

/// `Name: value`.
pub(super) fn parse_header(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once(':').ok_or_else(|| format!("{text:?} is no header; write \"Name: value\""))?;
    Ok((name.trim().into(), value.trim().into()))
}

/// Headers by name; one given twice counts as it was given last.
pub(super) fn header_map(headers: Vec<(String, String)>) -> BTreeMap<String, String> {
    headers.into_iter().collect()
}

/// A secret that need not stand in the list of processes.
#[derive(Clone, Default, Args)]
pub struct SecretArgs {
    /// The shared secret that signs each webhook; visible to others in the list of processes, so better in a file or in
    /// the environment
    #[arg(long, value_name = "SECRET", env = "SUREHOOK_SECRET", hide_env_values = true)]
    pub secret: Option<String>,
    /// Read the secret from this file (- is standard input); surrounding whitespace is ignored. Wins over
    /// SUREHOOK_SECRET
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
}

impl std::fmt::Debug for SecretArgs {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("SecretArgs").field("secret_file", &self.secret_file).finish_non_exhaustive()
    }
}

impl SecretArgs {
    /// The secret, if one was given.
    pub async fn read(self) -> Result<Option<SecretString>, CliError> {
        match self.secret_file {
            Some(file) => read_secret_file(file).await.map(Some),
            None => Ok(self.secret.map(SecretString::from)),
        }
    }
}

/// Does what may wait for the keyboard, on a thread of its own: whoever waits for that hears no signal.
pub(super) async fn ask<Answer: Send + 'static>(
    question: impl FnOnce() -> Result<Answer, CliError> + Send + 'static,
) -> Result<Answer, CliError> {
    let failed = |error| CliError::new(format!("The answer cannot be read: {error}."), "Please report this.");
    tokio::task::spawn_blocking(question).await.map_err(failed)?
}

/// Reads a secret from a file.
pub(super) async fn read_secret_file(file: PathBuf) -> Result<SecretString, CliError> {
    ask(move || read_secret(&file)).await
}

fn read_secret(file: &std::path::Path) -> Result<SecretString, CliError> {
    let unreadable = |error: std::io::Error| {
        CliError::new(
            format!("The secret cannot be read from {}: {error}.", file.display()),
            "Name a file that holds nothing but the secret.",
        )
    };
    let text = if file.as_os_str() == "-" {
        input::read_secret(std::io::stdin())
    } else {
        std::fs::File::open(file).and_then(input::read_secret)
    };
    Ok(text.map_err(unreadable)?.into())
}

/// An id of the kind that lists show.
pub(super) fn parse_id(text: &str) -> Result<Uuid, String> {
    Uuid::parse_str(text.trim())
        .map_err(|_| format!("{text:?} is no id; lists show them, like 0d9bd7e6-2a53-4a4c-9d5e-6f0f9a3b8c11"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_of_time() {
        for (text, ms) in [
            ("500ms", 500),
            ("10s", 10_000),
            ("5m", 300_000),
            ("2h", 7_200_000),
            ("3d", 259_200_000),
            ("0s", 0),
            ("1.5s", 1_500),
            ("10 s", 10_000),
        ] {
            assert_eq!(parse_duration_ms(text), Ok(ms), "{text}");
        }
        for text in ["", "10", "s", "-1s", "9999999999999999999s", "9223372036854775807w", "10x"] {
            assert!(parse_duration_ms(text).is_err(), "{text}");
        }
    }

    #[test]
    fn points_in_time() {
        assert!(matches!(parse_since("2h"), Ok(Since::AgoMs(7_200_000))));
        assert!(matches!(parse_since("2026-01-31T08:00:00Z"), Ok(Since::At(_))));
        assert!(parse_since("yesterday").is_err());
    }
}
