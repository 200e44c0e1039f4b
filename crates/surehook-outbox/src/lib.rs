#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

// An event is published, fanned out to lanes, claimed, sent and recorded. To follow it, start at `store/mod.rs`, which has
// the SQL of these steps. `worker` runs them, `model` has their pure rules, and `client` is the high-level API.
//
// Whatever rustdoc shows is supported. Hidden items are public only for the server's crates, and any release can change them.
pub mod admin;
mod client;
#[doc(hidden)]
pub mod http;
#[doc(hidden)]
pub mod maintenance;
#[doc(hidden)]
pub mod model;
pub mod store;
#[doc(hidden)]
pub mod worker;

#[doc(hidden)]
pub use client::worker::{Listener, WorkerParts};
pub use client::{
    EndpointBuilder, Error, Event, Outbox, OutboxBuilder, TransactionRef, WorkerBuilder, WorkerHandle, publish,
};
#[doc(inline)]
pub use {
    model::delivery_options::{Conflict, NotFound, OnDead},
    model::endpoint::{Endpoint, EndpointState},
    model::invalid_setting::InvalidSetting,
    model::scope::Scope,
    surehook_runtime::{Database, DatabaseError, Pooler, Session, SessionError, Sql, Transaction},
    worker::subscriber::{HandlerError, HandlerFuture, Message, Subscriber},
};

// The low-level API.
#[doc(inline)]
pub use {
    model::endpoint::EndpointChange,
    store::publishing::enqueue::{Enqueued, NewEvent, Rendering, enqueue, enqueue_many},
    worker::{Worker, WorkerSettings, subscriber::Subscribers, wake::Wake},
};
