//! Tests of deliveries.

mod deleted_repositories;
mod guarantees;
mod history;
mod lost_history;
mod redeliveries;
mod sending;
