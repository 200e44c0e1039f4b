//! Resolves what a user has typed: names in `filters`, and abbreviated ids in `ids`.

pub(crate) mod filters;
pub mod ids;
