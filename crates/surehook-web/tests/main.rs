//! The integration tests of this crate, in one binary so that they link once and run concurrently.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests run programs and SQL, and fail by panicking")]

mod browser;
mod build_queues;
mod build_rescues;
mod builds;
mod erasure;
mod failing_owners;
mod forges;
mod git_http;
mod health;
mod history;
mod owned_endpoints;
mod owner_erasure;
mod owner_tokens;
mod pages;
mod problems;
mod push_list;
mod resending;
mod scrapes;
mod simulated_ci;
mod statuses;
mod support;
mod unmatched_events;
