//! Turns the ref updates of repositories into events, and events into the webhooks of each endpoint.
//!
//! [`repository`] manages the repositories, [`capture`] reads their ref updates, [`payload`] renders them, and
//! [`routing`] selects the endpoints.
//!
//! This crate is internal to surehook. The compatibility promise does not cover it, and any release can change it.
#![cfg_attr(not(test), warn(unused_crate_dependencies))]
#![expect(missing_docs, reason = "an item here is public for the crates above, not for users")]

pub mod capture;
pub mod payload;
pub mod repository;
pub mod routing;
