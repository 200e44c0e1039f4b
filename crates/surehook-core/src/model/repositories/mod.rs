//! The types that describe a repository's capture and maintenance.
//!
//! A `cursor` is the position up to which a ref is captured. `unproven` limits the refs that are sent without proof of
//! a push, and `maintenance` names the tasks that keep a repository small.

pub mod cursor;
pub mod maintenance;
pub mod unproven;
