//! Formats counts, durations and paths for messages.

use std::borrow::Cow;
use std::fmt::Display;
use std::path::Path;

/// "1 delivery", "2 deliveries".
pub(crate) fn count<N: Display + PartialEq + From<u8>>(number: N, one: &str, many: &str) -> String {
    format!("{number} {}", if number == N::from(1) { one } else { many })
}

/// A duration in its two largest units.
pub(crate) fn span_words(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..600 if !seconds.is_multiple_of(60) => format!("{} min {} s", seconds / 60, seconds % 60),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..86_400 if seconds % 3_600 >= 60 => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
        3_600..86_400 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Quotes a path for use in a suggested command.
pub(crate) fn shell_quote(path: &Path) -> String {
    let text = path.to_string_lossy();
    // Only NUL cannot be quoted, and no existing path contains it.
    shlex::try_quote(&text).map(Cow::into_owned).unwrap_or_default()
}
