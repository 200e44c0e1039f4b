//! Reads the facts from which core decides an outcome.

pub mod deliveries;
