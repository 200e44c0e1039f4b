//! Types and rules that several layers share. Nothing here performs I/O.

pub mod alert;
pub mod budget;
pub mod build;
pub mod comparison;
pub mod cursor;
pub mod event;
pub mod filter;
pub mod first_fetch;
pub mod forge;
pub mod forge_identity;
pub mod json;
pub mod maintenance;
pub mod message;
pub mod outline;
pub mod problem;
pub mod push;
pub mod remote;
pub mod reports;
pub mod runbook;
pub mod schedule;
pub mod self_check;
pub mod state;
pub mod status;
pub mod unproven;
