//! The feed: reads on for lanes that are kept in hand, many lanes in one statement. Changes nothing in the database.

use std::collections::HashMap;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use tokio::sync::{mpsc, oneshot};

use super::Shared;
use crate::error::error_chain;
use crate::store::claim::{self, Delivery, Range};
use crate::store::{DatabaseError, Session};

/// Lanes read in one statement at most.
const TOGETHER_MAX: usize = 64;

/// The rows of this time are looked for first: their partitions are few.
const RECENT: SignedDuration = SignedDuration::from_hours(24);

/// The lanes' end.
#[derive(Clone)]
pub(super) struct Feed(mpsc::UnboundedSender<Ask>);

/// The same for somebody who may be there longer than the worker: the feed does not wait for him.
#[derive(Clone, Debug)]
pub(super) struct WeakFeed(mpsc::WeakUnboundedSender<Ask>);

impl WeakFeed {
    /// None: nothing is read any more.
    pub(super) fn upgrade(&self) -> Option<Feed> {
        self.0.upgrade().map(Feed)
    }
}

pub(super) struct Ask {
    range: Range,
    reply: oneshot::Sender<Vec<Delivery>>,
}

impl Feed {
    pub(super) fn downgrade(&self) -> WeakFeed {
        WeakFeed(self.0.downgrade())
    }

    /// Asks for the deliveries of a range. The answer begins with the first of it, unless that is missing in the database.
    /// No answer: the database is away, or the worker ends.
    pub(super) fn ask(&self, range: Range) -> oneshot::Receiver<Vec<Delivery>> {
        let (reply, answer) = oneshot::channel();
        // Should the feed have ended, the sender is dropped, and the lane sees that no answer comes.
        let _ = self.0.send(Ask { range, reply });
        answer
    }
}

/// Bounded by the lanes in hand, each of which asks once at a time.
pub(super) fn channel() -> (Feed, mpsc::UnboundedReceiver<Ask>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (Feed(sender), receiver)
}

/// Answers until the last lane and the claim loop are gone.
pub(super) async fn run(shared: Arc<Shared>, mut asks: mpsc::UnboundedReceiver<Ask>) {
    let mut together = Vec::with_capacity(TOGETHER_MAX);
    while asks.recv_many(&mut together, TOGETHER_MAX).await > 0 {
        shared.watched.feed.works();
        let (ranges, replies): (Vec<Range>, Vec<_>) = living(together.drain(..)).unzip();
        match answer(&shared, &ranges).await {
            Ok(mut found) => {
                for (range, reply) in ranges.iter().zip(replies) {
                    // A lane that ended meanwhile needs no answer.
                    let _ = reply.send(found.remove(&range.lane_id).unwrap_or_default());
                }
            }
            // Dropped replies tell the lanes, which go back; the scout complains of the database.
            Err(error) => tracing::debug!(error = %error_chain(&error), lanes = ranges.len(), "cannot read on"),
        }
        shared.watched.feed.rests();
    }
    // Should they have died, that is theirs to tell of, and nobody's after them.
    shared.stops.soft.cancelled().await;
}

/// One ask for each lane, the last. An earlier one is by a claim that has ended: its lane was given back while it asked, and was claimed
/// again. Both together would take each other's deliveries.
fn living(asks: impl Iterator<Item = Ask>) -> impl Iterator<Item = (Range, oneshot::Sender<Vec<Delivery>>)> {
    let last: HashMap<i64, Ask> = asks.map(|ask| (ask.range.lane_id, ask)).collect();
    last.into_values().map(|ask| (ask.range, ask.reply))
}

async fn answer(shared: &Shared, ranges: &[Range]) -> Result<HashMap<i64, Vec<Delivery>>, DatabaseError> {
    let session = shared.database.worker_session().await?;
    let mut found = claim::read(&session, ranges, recent(shared)).await?;
    look_everywhere(&session, ranges, &mut found).await?;
    Ok(found)
}

/// Reads again, in all weeks and by the ids of events, what begins with a gap.
pub(super) async fn look_everywhere(
    session: &Session,
    ranges: &[Range],
    found: &mut HashMap<i64, Vec<Delivery>>,
) -> Result<(), DatabaseError> {
    let gaps: Vec<Range> =
        ranges.iter().filter(|range| begins_with_gap(range, found.get(&range.lane_id))).cloned().collect();
    if !gaps.is_empty() {
        found.extend(claim::read_anywhere(session, &gaps).await?);
    }
    Ok(())
}

fn begins_with_gap(range: &Range, found: Option<&Vec<Delivery>>) -> bool {
    found.and_then(|rows| rows.first()).is_none_or(|first| first.seq != range.after_seq + 1)
}

/// From when on rows are looked for first.
pub(super) fn recent(shared: &Shared) -> Timestamp {
    shared.clock.now().checked_sub(RECENT).unwrap_or(Timestamp::MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_lane_that_was_claimed_again_does_not_share_the_answer_with_its_earlier_claim() {
        let (feed, mut asks) = channel();
        let ask = |lane_id: i64, after_seq: i64| {
            feed.ask(Range { lane_id, after_seq, until_seq: after_seq + 20, format: "native".into() })
        };
        let (earlier, other, now) = (ask(7, 40), ask(8, 0), ask(7, 20));
        let mut together = Vec::new();
        asks.recv_many(&mut together, TOGETHER_MAX).await;
        let mut asked = Vec::new();
        for (range, reply) in living(together.into_iter()) {
            asked.push((range.lane_id, range.after_seq));
            reply.send(Vec::new()).unwrap();
        }
        asked.sort_unstable();
        assert_eq!(asked, [(7, 20), (8, 0)]);
        assert!(now.await.is_ok() && other.await.is_ok());
        assert!(earlier.await.is_err(), "it is told nothing, and so gives up");
    }
}
