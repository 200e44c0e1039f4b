//! Pages, statistics and a live feed over a large history.
//!
//! The queries are correct on any installation, but fast only with the time indexes that `surehook migrate` adds.
//! Without those, use the lists in [`operate`](super).
//!
//! The indexes are on the history itself. A separate search table would lag behind, and would need its own backfill and
//! retention. BRIN indexes would be smaller, but yield no order, which pages and the feed need.

mod candidates;
pub mod deliveries;
mod events;

use surehook_runtime::{Fragment, fragment};

pub use deliveries::{DeliveryKey, DeliverySelection, deliveries};
pub(super) use events::filtered_keys;
pub use events::{EventKey, EventSelection, count_statuses, event_keys, event_keys_by_id, events, merge_keys};
#[doc(hidden)]
pub use events::{IN_RANGE, LIST_ORDER};

/// A query for the newest `$1` of the `{ROWS}` of several `{STREAMS}`. It also needs `{ROW_COLUMNS}` and
/// `{STREAM_COLUMNS}`.
const MERGE_NEWEST: Fragment = fragment!(include_str!("sql/merge_newest.sql"));
