//! Pushes.

pub mod list;
pub mod running;
pub mod search;
