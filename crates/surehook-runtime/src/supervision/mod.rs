//! Runs periodic tasks, restarts background loops that fail, and reports those that stall.

mod failure_run;
pub mod liveness;
pub mod log_throttle;
pub mod loops;
pub mod periodic;
