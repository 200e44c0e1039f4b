//! Formats counts and durations, and shortens text, for messages.

use std::fmt::Display;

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

/// Splits the details of a problem, which state it first, and add particulars after a semicolon or in further sentences.
pub fn split_lead(details: &str) -> (&str, &str) {
    let splits = ["; ", ". "].into_iter().filter_map(|separator| details.split_once(separator));
    splits.min_by_key(|(lead, _)| lead.len()).unwrap_or((details, ""))
}
