//! The integration tests of this crate, in one binary so that they link once and run concurrently.
#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests run programs and SQL, and fail by panicking")]

mod alerts;
mod backfills;
mod causes;
mod changed_world;
mod conditions;
mod detection;
mod forges;
mod history;
mod manifest;
mod many_endpoints;
mod operations;
mod pager;
mod pushed_deliveries;
mod redeliveries;
mod repository_ids;
mod repository_use_cases;
mod routing;
mod sending;
mod stored_routing;
mod upgrades;
mod wording;
