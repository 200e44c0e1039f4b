//! Tests of builds.

mod checks;
mod forge_statuses;
mod old_organizations;
