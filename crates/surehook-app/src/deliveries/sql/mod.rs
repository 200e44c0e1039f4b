//! Reads the outbox's deliveries and attempts.
//!
//! - `feed` follows the attempts, and `statistics` counts them. Both wait for the `horizon` of committed attempts.
//! - `webhooks` has the deliveries of one event.

pub mod feed;
mod horizon;
pub mod statistics;
pub mod webhooks;
