//! Reads the outbox's deliveries and attempts.
//!
//! - `feed` follows the attempts, and `statistics` counts them. Both wait for the `horizon` of committed attempts.
//! - `webhooks` has the deliveries of one event, and `jobs` counts the failed ones of a job.

pub mod feed;
mod horizon;
pub(crate) mod jobs;
pub mod statistics;
pub mod webhooks;
