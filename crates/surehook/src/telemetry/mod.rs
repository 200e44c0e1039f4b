//! Logs and metrics.

pub(crate) mod endpoints;
pub mod logs;
pub mod metrics;
pub(crate) mod remotes;
pub(crate) mod terminal;
pub(crate) mod watches;
