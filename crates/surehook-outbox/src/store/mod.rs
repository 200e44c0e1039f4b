//! The outbox's SQL. No other module of this crate may query PostgreSQL, and no other crate may write lanes or
//! deliveries.
//!
//! An event enters through [`publishing`], waits in [`lanes`] until a worker has sent it, and leaves through
//! [`retention`]. Each directory imports only those below it:
//!
//! | Directory | Holds |
//! |---|---|
//! | [`jobs`] | Long operations in steps: bulk replays, backfills, catch-ups, purges |
//! | [`retention`] | Creating and removing partitions |
//! | [`operate`] | An operator's lists and actions: retry, replay, dismiss |
//! | [`publishing`] | Publishing an event, and its fan-out to deliveries |
//! | [`lanes`] | Claiming deliveries, recording attempts, the workers' heartbeats |
//! | [`endpoints`] | Receivers and their settings |
//! | [`installation`] | Migrations, encryption, the clock |

pub mod endpoints;
#[doc(hidden)]
pub mod installation;
#[doc(hidden)]
pub mod jobs;
#[doc(hidden)]
pub mod lanes;
pub mod operate;
#[doc(hidden)]
pub mod publishing;
#[doc(hidden)]
pub mod retention;

/// Builds an array parameter with one value per item, in order.
fn column<'a, Item, Value>(items: &'a [Item], value: impl Fn(&'a Item) -> Value) -> Vec<Value> {
    items.iter().map(value).collect()
}
