//! The product as a whole: the real program as processes, the real git, a real PostgreSQL, real HTTP.

mod access;
mod alerts;
mod anonymous;
mod builds;
mod capture_races;
mod costs;
mod deliveries;
mod endpoint_health;
mod endpoint_test;
mod faults;
mod idle;
mod jobs;
mod log_collector;
mod lost_storage;
mod masked_json;
mod metrics;
mod pager;
mod paging;
mod redeliver;
mod repositories;
mod restore;
mod shutdown;
mod slow_receivers;
mod stalled_leases;
mod standby;
mod watchdog;
