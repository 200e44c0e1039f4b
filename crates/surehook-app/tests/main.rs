//! The integration tests of this crate, in one binary so that they link once and run concurrently.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests run programs and SQL, and fail by panicking")]

mod alerts;
mod builds;
mod deliveries;
mod deployments;
mod endpoints;
mod forges;
mod installation;
mod manifest;
mod operations;
mod repositories;
