//! Logs and metrics.

pub mod logs;
pub mod metrics;
pub(crate) mod remotes;
pub(crate) mod terminal;
pub(crate) mod watches;
