//! Tests of deliveries.

mod history;
mod unmatched_events;
