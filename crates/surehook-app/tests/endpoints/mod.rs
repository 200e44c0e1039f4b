//! Tests of endpoints.

mod backfills;
mod many;
mod routing;
mod stored_routing;
