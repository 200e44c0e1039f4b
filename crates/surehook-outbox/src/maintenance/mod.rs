//! Periodic work that keeps the tables usable and bounded.

pub mod retention;
pub mod sweep;
