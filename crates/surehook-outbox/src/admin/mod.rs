//! Operator actions on the outbox.

pub mod jobs;
