//! Services that carry out an operator's long actions.

pub mod jobs;
