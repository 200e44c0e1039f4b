//! Pushes.

pub mod payload;
pub mod running;
