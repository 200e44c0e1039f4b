//! Tests of endpoints.

mod backfills;
mod many;
mod options;
mod probes;
mod routing;
mod stored_routing;
