//! Resolves what a user has typed: names in `filters`, and abbreviated ids in `ids`. `links` finds a repository's page.

pub(crate) mod filters;
pub mod ids;
pub(crate) mod links;
