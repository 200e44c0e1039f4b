//! Filters that decide which pushes an endpoint or the receiver acts on, and which builds an endpoint expects. Pure.

mod advice;
mod demand;
mod markers;
mod pattern;
mod push;
mod refs;

pub use demand::{BuildRules, DeliveredChange, Demand, PullRequestFacts};
pub use markers::{disable_misleading_skip_markers, has_skip_marker};
pub use pattern::Pattern;
pub use push::PushFilter;
pub(crate) use push::SKIP_OPTION;
pub use refs::{REVIEW_PREFIXES, RefFilter, is_review_ref};
