//! Pushes.

pub mod build_list;
pub mod events;
pub mod labels;
pub mod list;
pub mod progress;
pub mod search;
