//! Labels each status for one endpoint, and combines the labels into the evidence that an update was built.
//!
//! - `roles` decides what a status can say about a build.
//! - `owners` decides whose build it is, with `attribution`, `rivals` and `foreign_build`. `workflows` groups an
//!   update's own statuses.
//! - `coverage` adds later updates and the ref's end. `unproven` has the statuses that stand in place of a build, and
//!   `recorded` what the record keeps of an update.
//! - `jobs` has the statuses by which a build can pass.

mod attribution;
pub(super) mod coverage;
mod foreign_build;
pub(super) mod jobs;
pub(super) mod owners;
pub(super) mod recorded;
mod rivals;
pub(super) mod roles;
mod unproven;
mod workflows;
