//! Logs and metrics.

pub mod builds;
pub mod endpoints;
mod family;
pub mod log_queue;
pub mod logs;
pub mod metrics;
pub mod problems;
pub mod remotes;
pub mod storage;
pub mod terminal;
pub mod unmatched;
pub mod watches;
