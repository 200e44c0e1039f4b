//! Restarts background loops that fail, and reports those that stall.

pub mod liveness;
pub mod loops;
