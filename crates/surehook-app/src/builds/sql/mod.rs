//! Commit statuses and expected builds. The rules are in core's `model/builds`.
//!
//! - `statuses` stores what CI servers report. `forge_statuses` schedules the
//!   reads of a forge, and `status_reads` the extra ones.
//! - `expected` has a row for each delivered or withheld update, and `demands` applies the endpoint's filters to it.
//!   `pull_request_changes` starts and ends those of pull requests, and `deadline_checks` has each server's progress.
//! - `facts` gathers what decides a build, with `events` and `shared_pushes`. `queues`, `precedents`, `keys`, `excuses`,
//!   `records`, `due` and `rescues` serve the rules of the same names. `debts` releases held deployments.
//! - `list` pages through builds for people, and `counts` has the sizes of those lists.
//! - `missing` and `outcomes` are read for alerts, `start_times` for statistics, and `samples` for the check of an endpoint.
//!   `unbuilt_heads` keeps the findings of that check, and `contexts` is read for an endpoint's health.

pub(crate) mod contexts;
pub mod counts;
pub mod deadline_checks;
pub(super) mod debts;
pub(super) mod demands;
pub(super) mod due;
pub(crate) mod events;
pub(crate) mod excuses;
pub(crate) mod expected;
pub mod facts;
pub mod forge_statuses;
pub(crate) mod keys;
pub(crate) mod list;
pub(super) mod missing;
pub(crate) mod outcomes;
pub(super) mod precedents;
pub(crate) mod pull_request_changes;
pub(super) mod queues;
pub(crate) mod records;
pub(crate) mod rescues;
pub(super) mod samples;
mod shared_pushes;
pub mod start_times;
pub(crate) mod status_reads;
pub mod statuses;
pub(crate) mod unbuilt_heads;
