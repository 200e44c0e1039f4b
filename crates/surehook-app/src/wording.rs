//! Formats counts, times and command arguments for messages.

use std::borrow::Cow;
use std::ffi::OsStr;

use jiff::Timestamp;
pub use surehook_core::model::wording::{abridged, count, list, short_id, span_words, split_lead};

/// A relative time within a day of `now`, otherwise the date.
pub fn when(time: Timestamp, now: Timestamp) -> String {
    let seconds = time.as_second() - now.as_second();
    if seconds.unsigned_abs() >= 86_400 {
        return time.strftime("%Y-%m-%d %H:%M UTC").to_string();
    }
    let length = span_words(seconds.unsigned_abs());
    match seconds {
        0 => "now".into(),
        1.. => format!("in {length}"),
        _ => format!("{length} ago"),
    }
}

/// "HTTP 404 Not Found".
pub fn status_line(code: i32) -> String {
    let reason = u16::try_from(code).ok().and_then(|code| http::StatusCode::from_u16(code).ok()?.canonical_reason());
    reason.map_or_else(|| format!("HTTP {code}"), |reason| format!("HTTP {code} {reason}"))
}

/// Quotes an argument for use in a suggested command.
pub fn shell_quote(argument: impl AsRef<OsStr>) -> String {
    let text = argument.as_ref().to_string_lossy();
    // Only NUL cannot be quoted, and no path, URL or argument contains it.
    shlex::try_quote(&text).map(Cow::into_owned).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_relative_within_a_day() {
        let now = Timestamp::from_second(1_800_000_000).unwrap();
        for (seconds, words) in [
            (0, "now"),
            (-12, "12 s ago"),
            (75, "in 1 min 15 s"),
            (-1_900, "31 min ago"),
            (7_260, "in 2 h 1 min"),
            (-90_000, "2027-01-14 07:00 UTC"),
        ] {
            assert_eq!(when(Timestamp::from_second(1_800_000_000 + seconds).unwrap(), now), words);
        }
    }
}
