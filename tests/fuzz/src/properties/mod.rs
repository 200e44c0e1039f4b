//! One module for each fuzz target. Its `check` function panics if an input violates a property.

pub mod commit;
pub mod patterns;
pub mod pktline;
pub mod push_request;
pub mod reflog;
pub mod refs;
pub mod signature;
pub mod workflow;

// The unit tests of `surehook-core` also compile `patterns` and `workflow`, and give them this name too.
use crate::triggers;
