//! The commands that administer an installation.

pub(crate) mod backup;
pub(crate) mod config;
pub(crate) mod drill;
pub(crate) mod key;
pub(crate) mod manifest;
pub(crate) mod migrate;
pub(crate) mod storage;
