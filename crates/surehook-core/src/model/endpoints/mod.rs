//! The rules of endpoints that concern Git. Their other settings are in the model of `surehook-outbox`.
//!
//! `filter/` decides which pushes an endpoint receives, and `filter/demand` which of them need a build.

pub mod filter;
