//! The types and helpers that every other crate of the server uses: the model, configuration, telemetry and listener.
//!
//! This crate is internal to surehook. The compatibility promise does not cover it, and any release can change it.
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![expect(missing_docs, reason = "an item here is public for the crates above, not for users")]

pub mod blocking;
pub mod config;
pub mod files;
pub mod listener;
pub mod manual;
pub mod model;
pub mod telemetry;
pub mod text;
