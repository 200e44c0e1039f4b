//! Filters that decide which pushes an endpoint or the receiver acts on. Pure.

mod advice;
mod pattern;
mod push;
mod refs;

pub use pattern::Pattern;
pub use push::PushFilter;
pub use refs::{REVIEW_PREFIXES, RefFilter, is_review_ref};
