//! Pushes. `running` has a row for each until its capture, and `list` and `search` then find their events.

pub mod audience;
pub mod list;
pub mod running;
pub mod search;
