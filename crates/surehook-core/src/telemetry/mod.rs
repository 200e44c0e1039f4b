//! Logs and metrics.

pub mod endpoints;
mod family;
pub mod log_queue;
pub mod logs;
pub mod metrics;
pub mod sections;
pub mod terminal;
