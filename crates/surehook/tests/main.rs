//! The integration tests of this crate, in one binary so that they link once and run concurrently.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests run programs and SQL, and fail by panicking")]

mod capture;
mod cli;
#[cfg(feature = "crash-points")]
mod crash;
mod databases;
mod disk;
mod doctor_advice;
mod documents;
mod embedded;
mod follow_ssh;
mod forges;
mod health;
mod history;
mod http;
mod import;
mod in_process;
mod kills;
mod layers;
mod loop_control;
mod manifest;
mod receive;
mod receive_kills;
mod receiver_world;
#[cfg(feature = "crash-points")]
mod relay;
mod request_audit;
mod routing;
mod sending;
mod serve;
mod workers;
mod world;
