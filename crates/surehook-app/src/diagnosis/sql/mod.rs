//! Reads why a delivery has failed.

pub mod causes;
