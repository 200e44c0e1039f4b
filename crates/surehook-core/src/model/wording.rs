//! Formats counts, times and durations, and shortens text, for messages.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::fmt::Display;

use jiff::Timestamp;
use uuid::Uuid;

/// "1 delivery", "2 deliveries".
pub fn count<N: Display + PartialEq + From<u8>>(number: N, one: &str, many: &str) -> String {
    format!("{number} {}", if number == N::from(1) { one } else { many })
}

/// A duration in its two largest units.
pub fn span_words(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..600 if !seconds.is_multiple_of(60) => format!("{} min {} s", seconds / 60, seconds % 60),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..86_400 if seconds % 3_600 >= 60 => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
        3_600..86_400 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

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

/// Splits the details of a problem, which state it first, and add particulars after a semicolon or in further sentences.
pub fn split_lead(details: &str) -> (&str, &str) {
    let splits = ["; ", ". "].into_iter().filter_map(|separator| details.split_once(separator));
    splits.min_by_key(|(lead, _)| lead.len()).unwrap_or((details, ""))
}

/// "a, b and 3 more": the first `listed_max` names, and the number of the others.
pub fn list(names: &[impl AsRef<str>], listed_max: usize) -> String {
    let listed = Vec::from_iter(names.iter().take(listed_max).map(AsRef::as_ref)).join(", ");
    match names.len().saturating_sub(listed_max) {
        0 => listed,
        others => format!("{listed} and {others} more"),
    }
}

/// The first items, and "and N more" as a last one if that leaves any out.
pub fn abridged(items: impl IntoIterator<Item = impl Into<String>>, listed_max: usize) -> Vec<String> {
    let mut items = items.into_iter();
    let mut listed = Vec::from_iter(items.by_ref().take(listed_max).map(Into::into));
    match items.count() {
        0 => {}
        others => listed.push(format!("and {others} more")),
    }
    listed
}

/// At most `chars_max` characters, of which the last is an ellipsis if the text is longer.
pub fn truncate(text: &str, chars_max: usize) -> String {
    if text.chars().count() <= chars_max {
        return text.to_owned();
    }
    let kept = chars_max.saturating_sub(1);
    format!("{text:.kept$}…")
}

/// Begins a sentence with a capital letter, unless its first word may be a name.
pub fn capitalized(text: &str) -> String {
    let word = text.split(' ').next().unwrap_or_default();
    let is_ordinary = !word.is_empty() && word != "surehook" && word.bytes().all(|byte| byte.is_ascii_lowercase());
    if is_ordinary { text[..1].to_ascii_uppercase() + &text[1..] } else { text.to_owned() }
}

/// Quotes an argument for use in a suggested command.
pub fn shell_quote(argument: impl AsRef<OsStr>) -> String {
    let text = argument.as_ref().to_string_lossy();
    // Only NUL cannot be quoted, and no path, URL or argument contains it.
    shlex::try_quote(&text).map(Cow::into_owned).unwrap_or_default()
}

/// The prefix of an id that lists show, and that commands accept.
pub fn short_id(id: Uuid) -> String {
    format!("{:.8}", id.to_string())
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
