//! The feed: prefetches deliveries for active lanes, many lanes per statement.

use std::collections::HashMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use surehook_runtime::error::error_chain;
use surehook_runtime::{DatabaseError, Session};
use tokio::sync::{mpsc, oneshot};

use super::Shared;
use super::held::Unbuffered;
use crate::model::delivery::Delivery;
use crate::store::lanes::claim::{self, Range};

/// Up to this many active lanes show a light load.
const LIGHT_LANES_MAX: usize = 16;

/// The maximum number of lanes per statement.
const BATCH_MAX: usize = 64;

/// Rows this recent are searched first, because they span few partitions.
const RECENT: SignedDuration = SignedDuration::from_hours(24);

/// The handle through which lanes request reads.
#[derive(Clone)]
pub(super) struct Feed(mpsc::Sender<ReadRequest>);

/// A handle that does not keep the feed running, for holders that may outlive the worker.
#[derive(Clone, Debug)]
pub(super) struct WeakFeed(mpsc::WeakSender<ReadRequest>);

impl WeakFeed {
    /// Returns `None` if the feed has ended.
    pub(super) fn upgrade(&self) -> Option<Feed> {
        self.0.upgrade().map(Feed)
    }
}

pub(super) struct ReadRequest {
    range: Range,
    reply: oneshot::Sender<Prefetched>,
}

/// The reply to a request.
#[derive(Default)]
pub(super) struct Prefetched {
    pub(super) deliveries: Vec<Delivery>,
    _counted: Unbuffered,
}

impl Feed {
    pub(super) fn downgrade(&self) -> WeakFeed {
        WeakFeed(self.0.downgrade())
    }

    /// Requests a range of deliveries. The reply starts with the first of the range, unless that row is missing. The
    /// channel closes without a reply if the database is unavailable or the worker stops.
    pub(super) fn request(&self, range: Range) -> oneshot::Receiver<Prefetched> {
        let (reply, answer) = oneshot::channel();
        // If the feed has ended or is full, the lane sees the closed channel.
        let _ = self.0.try_send(ReadRequest { range, reply });
        answer
    }
}

/// Each active lane waits for at most one request.
pub(super) fn channel(lanes_max: usize) -> (Feed, mpsc::Receiver<ReadRequest>) {
    let (sender, receiver) = mpsc::channel(lanes_max.max(BATCH_MAX));
    (Feed(sender), receiver)
}

/// Serves requests until the claim loop and all lanes have ended.
pub(super) async fn run(shared: Arc<Shared>, mut requests: mpsc::Receiver<ReadRequest>) {
    let mut batch = Vec::with_capacity(BATCH_MAX);
    while requests.recv_many(&mut batch, BATCH_MAX).await > 0 {
        shared.progress.feed.mark_busy();
        let (ranges, replies): (Vec<Range>, Vec<_>) = latest_per_lane(batch.drain(..)).unzip();

        match read(&shared, &ranges).await {
            Ok(mut found) => {
                for (range, reply) in ranges.iter().zip(replies) {
                    let deliveries = found.remove(&range.lane_id).unwrap_or_default();
                    let counted = shared.held.count_unbuffered(&deliveries);
                    // The lane may have ended meanwhile.
                    let _ = reply.send(Prefetched { deliveries, _counted: counted });
                }
            }
            // Dropping the replies releases the lanes. The poller logs the database failure.
            Err(error) => {
                tracing::debug!(error = %error_chain(&error), lanes = ranges.len(), "cannot prefetch deliveries");
            }
        }

        shared.progress.feed.mark_idle();
    }

    // If the claim loop failed, the fault must be attributed to it and not to the feed.
    shared.stops.graceful.cancelled().await;
}

/// Keeps the last request per lane. An earlier one belongs to a released claim, and the two would take each other's
/// deliveries.
fn latest_per_lane(
    requests: impl Iterator<Item = ReadRequest>,
) -> impl Iterator<Item = (Range, oneshot::Sender<Prefetched>)> {
    let last: HashMap<i64, ReadRequest> = requests.map(|request| (request.range.lane_id, request)).collect();
    last.into_values().map(|request| (request.range, request.reply))
}

async fn read(shared: &Shared, ranges: &[Range]) -> Result<HashMap<i64, Vec<Delivery>>, DatabaseError> {
    // The claims' connection has the partitions' catalog entries loaded. Under load, reads and claims must overlap.
    let session = if shared.limiter.active() <= LIGHT_LANES_MAX {
        shared.database.claim_session().await?
    } else {
        shared.database.worker_session().await?
    };
    read_ranges(shared, &session, ranges).await
}

/// Reads ranges. Those that start with a gap are read again, across all partitions and by event id.
pub(super) async fn read_ranges(
    shared: &Shared,
    session: &Session,
    ranges: &[Range],
) -> Result<HashMap<i64, Vec<Delivery>>, DatabaseError> {
    let bytes_max = shared.bytes_per_read(ranges.len());
    let server = Some(shared.fence.server());
    let mut found = claim::read(session, server, ranges, recent(shared), bytes_max).await?;
    let gaps: Vec<Range> =
        ranges.iter().filter(|range| begins_with_gap(range, found.get(&range.lane_id))).cloned().collect();
    if !gaps.is_empty() {
        found.extend(claim::read_anywhere(session, server, &gaps, bytes_max).await?);
    }
    Ok(found)
}

fn begins_with_gap(range: &Range, found: Option<&Vec<Delivery>>) -> bool {
    found.and_then(|rows| rows.first()).is_none_or(|first| first.seq != range.after_seq + 1)
}

/// The start of the period that is searched first.
pub(super) fn recent(shared: &Shared) -> Timestamp {
    shared.clock.now().checked_sub(RECENT).unwrap_or(Timestamp::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reclaimed_lane_does_not_share_a_read_with_its_earlier_claim() {
        let (feed, mut requests) = channel(2);
        let request = |lane_id: i64, after_seq: i64| {
            feed.request(Range { lane_id, after_seq, until_seq: after_seq + 20, format: "native".into() })
        };
        let earlier = request(7, 40);
        let other = request(8, 0);
        let now = request(7, 20);
        let mut batch = Vec::new();
        requests.recv_many(&mut batch, BATCH_MAX).await;
        let mut requested = Vec::new();
        for (range, reply) in latest_per_lane(batch.into_iter()) {
            requested.push((range.lane_id, range.after_seq));
            assert!(reply.send(Prefetched::default()).is_ok());
        }
        requested.sort_unstable();
        assert_eq!(requested, [(7, 20), (8, 0)]);
        assert!(now.await.is_ok() && other.await.is_ok());
        assert!(earlier.await.is_err(), "the earlier request gets no reply");
    }
}
