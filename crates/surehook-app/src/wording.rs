//! Formats counts, times and command arguments for messages.

use std::borrow::Cow;
use std::ffi::OsStr;

pub use surehook_core::model::wording::{abridged, count, list, short_id, span_words, split_lead, status_line, when};

/// Quotes an argument for use in a suggested command.
pub fn shell_quote(argument: impl AsRef<OsStr>) -> String {
    let text = argument.as_ref().to_string_lossy();
    // Only NUL cannot be quoted, and no path, URL or argument contains it.
    shlex::try_quote(&text).map(Cow::into_owned).unwrap_or_default()
}
