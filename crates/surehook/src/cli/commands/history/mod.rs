//! The commands that show activity and history.

pub(crate) mod audit;
pub(crate) mod build;
pub(crate) mod event;
pub(crate) mod job;
pub(crate) mod tail;
