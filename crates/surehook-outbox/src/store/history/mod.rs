//! Pages, statistics and a live feed over a large history.
//!
//! The queries are correct on any installation, but fast only with the time indexes that `surehook migrate` adds.
//! Without those, use the lists in [`operate`](super::operate).

mod candidates;
pub(crate) mod deliveries;
mod events;
pub(crate) mod feed;
mod horizon;
pub mod statistics;

pub use deliveries::{DeliveryKey, DeliverySelection, deliveries};
pub(super) use events::filtered_keys;
pub use events::{EventKey, EventSelection, count_statuses, event_keys, event_keys_by_id, events};
pub use feed::{FeedCursor, FeedPage, RecordedAttempt, feed};

/// Builds a query for the newest `$1` rows of several streams, including ties. `streams` selects the streams, and `rows`
/// the rows of stream `s` from the time `low.at`, newest first. Each is followed by the names of its columns.
///
/// The `$1`-th newest row of a small sample of each stream bounds the page, so that most streams are not read again.
fn merge_newest(streams: &str, stream_columns: &[&str], rows: &str, row_columns: &[&str]) -> String {
    let stream_columns = Vec::from_iter(stream_columns.iter().map(|name| format!("(s).{name}"))).join(", ");
    let row_columns = Vec::from_iter(row_columns.iter().map(|name| format!("r.{name}"))).join(", ");
    format!(
        "WITH streams AS MATERIALIZED ({streams}), sample AS MATERIALIZED (
             SELECT s, r.created_at FROM streams AS s, (SELECT '-infinity'::timestamptz AS at) AS low,
                    LATERAL ({rows} LIMIT (SELECT least($1::bigint, 1 + 2 * $1::bigint / greatest(count(*), 1)) FROM streams)) AS r
         ), low AS MATERIALIZED (
             SELECT coalesce((SELECT created_at FROM sample ORDER BY 1 DESC OFFSET $1 - 1 LIMIT 1), '-infinity') AS at
         )
         SELECT {row_columns}
           FROM low, (SELECT DISTINCT {stream_columns} FROM sample, low WHERE created_at >= low.at) AS s,
                LATERAL ({rows} FETCH FIRST ($1) ROWS WITH TIES) AS r"
    )
}
