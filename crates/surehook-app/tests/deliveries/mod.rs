//! Tests of deliveries.

mod deleted_repositories;
mod history;
mod redeliveries;
mod sending;
