//! Tests of endpoints.

mod backfills;
mod many;
mod options;
mod owned_scopes;
mod probes;
mod routing;
mod stored_routing;
