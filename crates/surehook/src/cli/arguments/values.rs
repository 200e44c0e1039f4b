//! Parsers for values that several commands accept: durations, times, states, secrets, headers and ids.

use std::path::PathBuf;
use std::str::FromStr;

use clap::Args;
use clap::builder::PossibleValue;
use secrecy::SecretString;
use surehook_core::config::input;
use surehook_core::model::state::{DEAD_LETTER, StateWord};
use uuid::Uuid;

use super::inline_values;
use crate::cli::output::CliError;

/// Parses the value of an option that selects something. An unset variable must select neither everything nor nothing.
pub(crate) fn parse_selection(text: &str) -> Result<String, String> {
    if text.trim().is_empty() {
        return Err("it is empty".into());
    }
    Ok(text.to_owned())
}

/// Parses a duration such as `500ms`, `5 min`, `1h30m` or `3 days` into milliseconds, rounding up.
pub(crate) fn parse_duration_ms(text: &str) -> Result<i64, String> {
    let nanoseconds = u128::try_from(input::duration(text)?.as_nanos()).map_err(|_| "a duration cannot be negative")?;
    i64::try_from(nanoseconds.div_ceil(1_000_000)).map_err(|_| format!("{text} is too long"))
}

/// Parses a duration into milliseconds that fit an integer column.
pub(crate) fn parse_ms(text: &str) -> Result<i32, String> {
    i32::try_from(parse_duration_ms(text)?).map_err(|_| format!("{text} is too long"))
}

/// Parses a duration into seconds that fit an integer column.
pub(crate) fn parse_s(text: &str) -> Result<i32, String> {
    i32::try_from(parse_duration_ms(text)? / 1_000).map_err(|_| format!("{text} is too long"))
}

/// The choices of a `--state` option: the word of each state, with its JSON value as an alias. Serde parses all of them.
pub(crate) fn state_choices<State: StateWord + FromStr>(values: &[&'static str]) -> Vec<PossibleValue> {
    let choice = |value: &&'static str| match value.parse::<State>().map_or(*value, |state| state.word()) {
        // The listed form needs no quotes in a shell.
        DEAD_LETTER => PossibleValue::new("dead-letter").aliases([DEAD_LETTER, "dead_letter", *value]),
        word => PossibleValue::new(word).alias(*value),
    };
    values.iter().map(choice).collect()
}

/// `Name: value`.
pub(crate) fn parse_header(text: &str) -> Result<(String, String), String> {
    // The error does not quote the text, which may contain a token.
    let (name, value) = text.split_once(':').ok_or("expected \"Name: value\", with a colon and in quotes")?;
    Ok((name.trim().into(), value.trim().into()))
}

/// The options that supply a signing secret.
#[derive(Clone, Default, Args)]
pub(crate) struct SecretArgs {
    /// The secret that signs webhooks. Other users can see it in the process list, so prefer --secret-file
    #[arg(long, value_name = "SECRET", env = "SUREHOOK_SECRET", hide_env_values = true)]
    pub secret: Option<String>,
    /// Read the secret from a file, or - for standard input. Ignores surrounding whitespace and overrides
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
    pub(crate) async fn read(self) -> Result<Option<SecretString>, CliError> {
        match self.secret_file {
            Some(file) => read_secret_file(file).await.map(Some),
            None => Ok(self.secret.map(SecretString::from)),
        }
    }

    /// A warning if the secret in use is the name of a file.
    pub(crate) fn warning(&self) -> Option<String> {
        let inline = self.secret.as_deref().filter(|_| self.secret_file.is_none())?;
        inline_values::SECRET.warning(inline)
    }
}

/// Runs a blocking read on its own thread, so that signals are still handled.
pub(crate) async fn read_input<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    let failed = |error| CliError::new(format!("Cannot read the input: {error}."), "Please report this.");
    surehook_core::blocking::run(read).await.map_err(failed)?
}

/// Reads a secret from a file.
pub(crate) async fn read_secret_file(file: PathBuf) -> Result<SecretString, CliError> {
    read_input(move || read_secret(&file)).await
}

fn read_secret(file: &std::path::Path) -> Result<SecretString, CliError> {
    let unreadable = |error: std::io::Error| {
        CliError::new(
            format!("Cannot read the secret from {}: {error}.", input::displayed_secret_path(file)),
            "Give the path of a file that contains only the secret, or - for standard input.",
        )
    };
    let text = if file.as_os_str() == "-" {
        input::read_secret(std::io::stdin())
    } else {
        std::fs::File::open(file).and_then(input::read_secret)
    };
    Ok(text.map_err(unreadable)?.into())
}

/// Parses a UUID.
pub(crate) fn parse_id(text: &str) -> Result<Uuid, String> {
    Uuid::parse_str(text.trim())
        .map_err(|_| format!("{text:?} is not an id; expected a UUID such as 0d9bd7e6-2a53-4a4c-9d5e-6f0f9a3b8c11"))
}

#[cfg(test)]
mod tests {
    use surehook_app::time::TimeSpec;

    use super::*;

    #[test]
    fn valid_durations_parse_and_others_are_rejected() {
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
    fn durations_parse_as_they_are_typed_and_printed() {
        for (text, seconds) in [
            ("5 min", 300),
            ("3 days", 259_200),
            ("1 days", 86_400),
            ("1h30m", 5_400),
            ("1H30M", 5_400),
            ("1.5h", 5_400),
            ("7D", 604_800),
            ("1w", 604_800),
            ("2 h 1 min", 7_260),
            ("1 min 15 s", 75),
            (" 90000\u{a0}ms ", 90),
            ("PT5M", 300),
        ] {
            assert_eq!(parse_s(text), Ok(seconds), "{text}");
        }
        for (text, reason) in [("10", "unit"), ("1M", "months"), ("1 year", "fixed length"), ("2h ago", "negative")] {
            let error = parse_s(text).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn times_parse_as_ages_or_timestamps() {
        for (text, minutes) in [("2h", 120), ("1 h 5 min ago", 65), ("3 days", 4320), ("now", 0), ("in 5 min", -5)] {
            assert!(matches!(TimeSpec::parse(text), Ok(TimeSpec::AgoMs(ms)) if ms == minutes * 60_000), "{text}");
        }
        for midnight in [
            "2020-12-24",
            "2020-12-24 00:00 UTC",
            "2020-12-24T00:00",
            "2020-12-24T00:00:00.000001Z",
            "2020-12-24 01:00:00+01",
            " 2020-12-23 20:30:00 -0330 ",
        ] {
            assert!(
                matches!(TimeSpec::parse(midnight), Ok(TimeSpec::At(at)) if at.as_second() == 1_608_768_000),
                "{midnight}"
            );
        }
        for wrong in ["yesterday", "01/02/2020", "2020-02-30", "2020-12-24 08:00 CST"] {
            assert!(TimeSpec::parse(wrong).is_err(), "{wrong}");
        }
    }
}
