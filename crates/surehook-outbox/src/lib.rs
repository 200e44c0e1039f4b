#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

// An event is published, fanned out to lanes, claimed, sent and recorded. To follow it, start at `store/mod.rs`, which has
// the SQL of these steps. `worker` runs them, `model` has their pure rules, and `client` is the documented API.
//
// Of the hidden modules and re-exports, only those that README.md names are supported. The server's crates use the rest.
#[doc(hidden)]
pub mod admin;
#[doc(hidden)]
pub mod client;
#[doc(hidden)]
pub mod http;
#[doc(hidden)]
pub mod maintenance;
#[doc(hidden)]
pub mod model;
#[doc(hidden)]
pub mod store;
#[doc(hidden)]
pub mod worker;

pub use client::{
    EndpointBuilder, Error, Event, Outbox, OutboxBuilder, TransactionRef, WorkerBuilder, WorkerHandle, publish,
};
#[doc(inline)]
pub use {
    model::endpoint::{Conflict, Endpoint, EndpointState, InvalidSetting, OnDead, Scope},
    surehook_runtime::{Database, DatabaseError, Pooler, Session, SessionError, Sql, Transaction},
    worker::subscriber::{HandlerError, HandlerFuture, Message, Subscriber},
};

#[doc(hidden)]
pub use {
    store::publishing::enqueue::{Enqueued, NewEvent, Rendering, enqueue, enqueue_many},
    worker::{SupervisedWorker, Worker, WorkerSettings, subscriber::Subscribers, wake::Wake},
};
