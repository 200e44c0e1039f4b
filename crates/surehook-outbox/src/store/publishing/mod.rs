//! How an event becomes deliveries. There are two ways in.
//!
//! - An application calls `publish`, which only inserts a staged event, so producers do not wait for each other. After
//!   the commit, a worker fans it out to the lanes with `staged`.
//! - `enqueue` appends to the lanes in the caller's transaction, and locks them until that ends. Git pushes take this way:
//!   `routing` asks a `Router` which webhooks each endpoint gets, and `batch` records many events at once.
//!
//! `unmatched` counts the events that no endpoint selected.

pub mod batch;
pub mod enqueue;
pub(crate) mod publish;
pub mod routing;
pub(crate) mod staged;
pub mod unmatched;
