//! One module for each fuzz target. Its `check` function panics if an input violates a property.

pub mod commit;
pub mod pktline;
pub mod push_request;
pub mod reflog;
pub mod refs;
pub mod signature;
pub mod workflow;
