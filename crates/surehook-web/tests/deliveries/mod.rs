//! Tests of deliveries.

mod history;
mod redelivery;
mod unmatched_events;
