//! Formats counts, times and command arguments for messages.

pub use surehook_core::model::wording::{
    abridged, count, list, shell_quote, short_id, span_words, split_lead, status_line, when,
};
