//! Labels each status for one endpoint, and combines the labels into the evidence that an update was built.
//!
//! - `roles` decides what a status can say about a build.
//! - `owners` decides whose build it is, with `attribution`, `rivals` and `foreign_build`. `workflows` groups an
//!   update's own statuses.
//! - `coverage` adds later updates and the ref's end. `unproven` has the statuses that stand in place of a build, and
//!   `recorded` what the record keeps of an update.
//! - `jobs` has the statuses by which a build can pass, and `later_jobs` those that its runs have yet to start.
//!   `followers` has the runs that the end of a build starts, and `results` what became of each check.
//!   `unstarted_jobs` adds the checks of GitLab that have no status, and `combined_pushes` those of the pushes that a
//!   poll sees as one.
//!
//! The rules about commits that two refs share are frozen, because some cases cannot be decided. If `main` usually has
//! `test` and `deploy`, and a commit that a new branch shares gets only `test`, `main` has either lost its webhook or
//! skipped a job. A rule that finds the loss also pages for the skipped job. A change needs a new fact from the forge,
//! or a gain that is measured on real histories.

mod attribution;
mod combined_pushes;
pub(super) mod coverage;
pub(super) mod followers;
mod foreign_build;
pub(super) mod jobs;
pub(super) mod later_jobs;
pub(super) mod owners;
pub(super) mod recorded;
pub(super) mod results;
mod rivals;
pub(super) mod roles;
mod unproven;
mod unstarted_jobs;
mod workflows;
