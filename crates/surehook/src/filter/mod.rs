//! Filters that decide which pushes an endpoint or the receiver acts on. Pure.

mod pattern;
mod refs;

pub(crate) use pattern::Pattern;
pub(crate) use refs::{RefFilter, is_review_ref};
