//! Lookup.

pub(crate) mod filters;
pub mod ids;
