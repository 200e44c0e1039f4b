//! Connections to PostgreSQL, and the ways to run a statement on them.
//!
//! - `database` owns the pools, and hands out a `session`. `sql` declares statements and runs them on one.
//! - `connection` reads a connection string and connects. Its settings also carry the `schema`, and the `master_keys`
//!   for stored secrets.
//! - `pool` keeps connections open. `connection_sharing` copes with too few, and `pooler` with a transaction pooler.
//! - `session_settings` makes every transaction READ COMMITTED and durable. `worker_plans` and `reader_plans` configure
//!   the planner.
//! - `deadline` detects a dead connection, and `metered` charges a request for the rows that it reads.
//! - `listen` carries notifications, `conditions` lets idle loops share one poll, and `lock_holders` waits for other
//!   transactions.
//! - `error` is the error type, `error_code` classifies it, and `error_advice` says what an operator can do.
//! - `macros` reads a row into a struct.

pub(crate) mod conditions;
pub(super) mod connection;
mod connection_sharing;
pub mod database;
mod deadline;
mod error;
mod error_advice;
pub(crate) mod error_code;
pub mod listen;
pub(super) mod lock_holders;
pub(crate) mod macros;
pub(super) mod master_keys;
pub(super) mod metered;
mod pool;
pub mod pooler;
pub(crate) mod reader_plans;
pub(super) mod schema;
pub mod session;
pub(super) mod session_settings;
pub(crate) mod sql;
pub(super) mod worker_plans;
