//! Endpoints.

pub mod filter;
