//! Tests of endpoints.

mod backfills;
mod many;
mod probes;
mod routing;
mod stored_routing;
