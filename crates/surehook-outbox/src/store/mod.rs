//! The outbox's SQL, by table. No other module of this crate may query PostgreSQL.

pub(crate) mod aggregate_backlogs;
pub(crate) mod alert_endpoints;
pub mod audience;
pub(crate) mod batch;
pub(crate) mod bodies;
pub(crate) mod catch_up;
pub mod claim;
mod claim_statements;
pub(crate) mod clock;
pub mod concurrency;
pub(crate) mod conditions;
mod connection;
pub(crate) mod contention;
pub mod database;
mod deadline;
pub mod diagnostics;
pub mod encryption;
pub(crate) mod endpoint_checks;
pub(crate) mod endpoint_failures;
pub mod endpoint_gauges;
pub(crate) mod endpoint_lists;
pub(crate) mod endpoint_rows;
pub mod endpoints;
pub mod enqueue;
mod error;
pub(crate) mod error_code;
pub(crate) mod failing_lanes;
pub(crate) mod failures;
mod guarantees;
pub mod history;
pub mod jobs;
pub mod listen;
mod lock_holders;
pub(crate) mod macros;
pub mod maintenance;
mod master_keys;
mod metered;
pub mod migrate;
pub mod monitor;
pub mod operate;
pub mod options;
pub(crate) mod overlaps;
pub(crate) mod partition_roles;
pub(crate) mod pause;
pub(crate) mod planned;
mod plans;
mod pool;
pub mod pooler;
pub(crate) mod publish;
pub(crate) mod purges;
pub(crate) mod receivers;
pub mod record;
pub(crate) mod rehearsal;
mod remedy;
pub mod repeats;
pub mod retention;
pub mod routing;
mod schema;
mod scoped_events;
pub(crate) mod sequences;
pub mod session;
pub(crate) mod shared_lanes;
mod shortage;
pub(crate) mod sql;
pub(crate) mod staged;
pub mod undelivered;
pub(crate) mod unmatched;
pub(crate) mod worker_records;
pub mod workers;

pub use crate::compat::in_store::*;
pub use connection::{ConnectionSettings, SettingsError};
pub use database::{Database, DatabaseError, Sessions};
use macros::{migrations, read_row};
pub use master_keys::MasterKeys;
pub use planned::Plan;
pub use plans::SETTINGS;
pub use pooler::Pooler;
pub use schema::{Schema, SchemaError};
pub use session::{Session, Sql, Transaction};

/// Builds an array parameter with one value per item, in order.
fn column<'a, Item, Value>(items: &'a [Item], value: impl Fn(&'a Item) -> Value) -> Vec<Value> {
    items.iter().map(value).collect()
}
