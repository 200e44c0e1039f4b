//! Connections to PostgreSQL, and the ways to run a statement on them.
//!
//! - `database` owns the pools, and hands out a `session`. `sql` runs declared statements on one.
//! - `connection` reads a connection string and connects. Its settings also carry the `schema`, and the `master_keys`
//!   for stored secrets.
//! - `pool` keeps connections open. `connection_sharing` copes with too few, and `pooler` with a transaction pooler.
//! - `session_settings` makes every transaction READ COMMITTED and durable. `worker_plans` and `reader_plans` configure
//!   the planner.
//! - `deadline` detects a dead connection, and `metered` charges a request for the rows that it reads.
//! - `listen` carries notifications, `conditions` lets idle loops share one `condition_poll`, and `lock_holders` waits for other
//!   transactions.
//! - `error` is the error type, `error_code` classifies it, and `error_advice` says what an operator can do.

mod condition_poll;
pub mod conditions;
pub(crate) mod connection;
mod connection_sharing;
pub(crate) mod database;
mod deadline;
pub(crate) mod error;
mod error_advice;
pub mod error_code;
pub mod listen;
pub mod lock_holders;
pub mod master_keys;
pub mod metered;
pub mod pause;
mod pool;
pub(crate) mod pooler;
pub mod reader_plans;
pub mod schema;
pub mod session;
pub mod session_settings;
pub(crate) mod sql;
pub mod worker_plans;
