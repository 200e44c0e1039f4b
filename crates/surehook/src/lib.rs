//! surehook: `git push`, and the webhook arrives.
//!
//! [`web`] accepts a push, [`capture`] records its ref updates as events in one transaction, and the outbox delivers them.
//! [`server`] starts these parts, and [`cli`] is the command line. ARCHITECTURE.md describes the layers.

pub mod alerting;
mod app;
pub mod capture;
pub mod cli;
mod compat;
pub mod config;
pub mod git;
mod listener;
mod model;
pub mod payload;
pub mod postgres;
pub mod receiver;
pub mod repository;
mod routing;
pub mod server;
pub mod store;
pub mod telemetry;
pub mod web;

pub use compat::*;
