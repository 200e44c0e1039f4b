//! The state of an installation as a whole.
//!
//! - `migrate` creates and upgrades the schema.
//! - `encryption` encrypts stored secrets, and changes their key.
//! - `pause` notices a database that was paused or replaced.
//! - `clock` repairs stored times after the clock was set back, and `sequences` repairs sequences after a move.

pub(crate) mod clock;
pub mod encryption;
pub mod migrate;
pub(crate) mod pause;
pub(crate) mod sequences;

use super::postgres::sql::{Fragment, fragment};

/// A subquery with the `parent` and the `range` of each partition. The name of a partition does not show its range.
pub(in crate::store) const PARTITION_RANGES: Fragment = fragment!(include_str!("sql/partition_ranges.sql"));
