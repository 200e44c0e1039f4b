//! Tests of deliveries.

mod deleted_repositories;
mod guarantees;
mod history;
mod lost_history;
mod outdated_tags;
mod redeliveries;
mod sending;
