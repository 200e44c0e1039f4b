//! Installation.

pub mod self_check;
