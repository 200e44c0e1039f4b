//! Filters that decide which pushes an endpoint or the receiver acts on. Pure.

mod advice;
mod markers;
mod pattern;
mod push;
mod refs;

pub use markers::{disable_misleading_skip_markers, has_skip_marker, shortened_message};
pub use pattern::Pattern;
pub use push::PushFilter;
pub(crate) use push::SKIP_OPTION;
pub use refs::{REVIEW_PREFIXES, RefFilter, is_review_ref};
