//! Tests of deliveries.

mod deleted_repositories;
mod guarantees;
mod history;
mod redeliveries;
mod sending;
