//! Tests of builds.

mod checks;
mod forge_runs;
mod forge_statuses;
mod old_losses;
mod old_organizations;
