//! Tests of builds.

mod checks;
mod forge_runs;
mod forge_statuses;
mod kept_heads;
mod old_losses;
mod old_organizations;
