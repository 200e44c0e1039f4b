#![doc = include_str!("../README.md")]

pub mod admin;
mod client;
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

pub use client::{
    EndpointBuilder, Error, Event, Outbox, OutboxBuilder, TransactionRef, WorkerBuilder, WorkerHandle, publish,
};
pub use compat::*;
pub use error::error_chain;
pub use model::endpoint::Scope;
pub use store::enqueue::{Enqueued, NewEvent, Rendering, enqueue, enqueue_many};
pub use store::{Database, DatabaseError, Pooler, Session, Sessions, Sql, Transaction};
pub use supervision::liveness::Pulse;
pub use supervision::loops::Loops;
pub use worker::subscriber::{HandlerError, Message, Subscribers};
pub use worker::wake::Wake;
pub use worker::{Handover, KeptWorker, Worker, WorkerSettings};
