//! Commit statuses and expected builds. The rules are in core's `model/builds`.
//!
//! - `statuses` stores what CI servers report. `forge_statuses` schedules the
//!   reads of a forge, and `status_reads` the extra ones.
//! - `expected` has a row for each delivered or withheld update, and `demands` applies the endpoint's filters to it.
//!   `pull_request_changes` starts and ends those of pull requests, and `deadline_checks` has each server's progress.
//! - `facts` gathers what decides a build, with `events` and `shared_pushes`. `queues`, `precedents`, `keys`, `excuses`,
//!   `records`, `due` and `rescues` serve the rules of the same names.
//! - `list` pages through builds for people, and `counts` has the sizes of those lists.
//! - `missing` and `outcomes` are read for alerts, `start_times` for statistics, and `samples` for the check of an endpoint.
//!   `unbuilt_heads` keeps the findings of that check, and `contexts` is read for an endpoint's health.

pub mod contexts;
pub mod counts;
pub mod deadline_checks;
pub mod demands;
pub mod due;
pub mod events;
pub mod excuses;
pub mod expected;
pub mod facts;
pub mod forge_statuses;
pub mod keys;
pub mod list;
pub mod missing;
pub mod outcomes;
pub mod precedents;
pub mod pull_request_changes;
pub mod queues;
pub mod records;
pub mod rescues;
pub mod samples;
pub(crate) mod shared_pushes;
pub mod start_times;
pub mod status_reads;
pub mod statuses;
pub mod unbuilt_heads;
