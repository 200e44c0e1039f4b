//! Builds.

pub mod deadline_checks;
pub mod demands;
pub mod expected;
pub mod facts;
pub mod forge_statuses;
pub mod missing;
pub mod precedents;
pub mod pull_request_changes;
pub mod queues;
pub mod rescues;
pub mod samples;
pub(crate) mod shared_pushes;
pub mod start_times;
pub mod status_reads;
pub mod statuses;
pub mod unknown_statuses;
