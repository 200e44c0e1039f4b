//! The integration tests of this crate, in one binary so that they link once and run concurrently.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests run programs and SQL, and fail by panicking")]

mod application_tests;
mod backfill;
mod claim;
mod client;
mod common;
mod concurrency;
mod damaged_rows;
mod deliver;
mod endpoints;
mod enqueue;
mod event_types;
mod examples;
mod fairness;
mod faults;
mod handover;
mod idle;
mod job_turns;
mod jobs;
mod large_bodies;
mod lost_responses;
mod notifications;
mod operate;
mod plans;
mod pooled;
mod publish;
mod purges;
mod removal;
mod renderings;
mod replay;
mod retention;
mod scopes;
mod session_settings;
mod states;
mod subscribers;
mod supervision;
