//! A transactional outbox on PostgreSQL.
//!
//! Events are recorded in the transaction of the change that they tell of ([`publish`] or [`enqueue`]) and delivered as signed webhooks,
//! at least once and in order ([`Worker`]). Nothing in this crate knows of Git.
//!
//! The way of an event: [`store::enqueue`] fans it out to lanes, [`deliver`] claims lanes and sends ([`send`]), [`retry`]
//! judges what came back, [`store::record`] writes it down.

pub mod admin;
mod compat;
#[doc(hidden)]
pub mod crash;
mod error;
pub mod http;
pub mod maintenance;
pub mod model;
pub mod store;
pub mod supervision;
mod tls;
pub mod worker;

pub use compat::*;
pub use error::error_chain;
pub use store::enqueue::{Enqueued, NewEvent, Rendering, enqueue, enqueue_many};
pub use store::publish::publish;
#[cfg(feature = "sqlx")]
pub use store::publish::publish_sqlx;
pub use store::{Database, DatabaseError, Pooler, Session, Sessions, Sql, Transaction};
pub use supervision::liveness::Pulse;
pub use supervision::loops::Loops;
pub use worker::subscriber::Subscribers;
pub use worker::wake::Wake;
pub use worker::{Handover, KeptWorker, Worker, WorkerSettings};
