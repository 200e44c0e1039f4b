//! Token reads.

pub(crate) mod owner;
pub(crate) mod owner_views;
pub(crate) mod repository;
