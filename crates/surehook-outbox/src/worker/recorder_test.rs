//! Tests of the recorder's queue, on a simulated clock.

use super::*;
use crate::store::lanes::record::LaneState;

fn report(epoch: i64, done_seq: i64, release: Option<Release>) -> Report {
    let lane = LaneState {
        lane_id: 1,
        epoch,
        done_seq,
        head: crate::model::retry::Head::default(),
        first_tried_at: None,
        last_error: None,
        wait_reason: None,
        release,
        lease: Duration::ZERO,
    };
    Report { lane: Some(lane), succeeded: release.is_none(), ..Report::default() }
}

fn waits(waiting: &Waiting) -> Option<(i64, i64, bool)> {
    let report = waiting.lanes.get(&1)?;
    report.lane.as_ref().map(|lane| (lane.epoch, lane.done_seq, report.succeeded))
}

#[test]
fn the_newest_claim_wins_in_any_order() {
    let mut waiting = Waiting::default();
    waiting.add(report(1, 1, None));
    waiting.add(report(1, 2, Some(Release::Now)));
    assert_eq!(waits(&waiting), Some((1, 2, true)));
    waiting.add(report(3, 1, None));
    assert_eq!(waits(&waiting), Some((3, 1, true)));
    waiting.add(report(1, 2, Some(Release::Now)));
    assert_eq!(waits(&waiting), Some((3, 1, true)));
}

/// Flushes as often as `gather` would while the lane stays locked. Returns the time of each flush.
fn flushes_while_locked(waiting: &mut Waiting, from: Instant, locked_for: Duration) -> Vec<Instant> {
    let mut now = from;
    let mut flushes = Vec::new();
    while now < from + locked_for {
        let (batch, taken) = waiting.take(now, None);
        assert_eq!(batch.lanes.len(), 1, "the report is kept and is due");
        waiting.back_off(taken, now);
        flushes.push(now);
        now = waiting.due_at(now).unwrap().max(now + GATHER);
    }
    flushes
}

#[test]
fn retries_of_a_locked_lane_slow_down_to_one_per_second() {
    let mut waiting = Waiting::default();
    waiting.add(report(1, 1, None));
    let flushes = flushes_while_locked(&mut waiting, Instant::now(), Duration::from_secs(60));
    let pauses: Vec<Duration> = flushes.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(pauses.is_sorted() && pauses.len() < 80, "{pauses:?}");
    assert_eq!((pauses[0], pauses[pauses.len() - 1]), (GATHER, Duration::from_secs(1)));
}

#[test]
fn backoff_affects_only_the_locked_lane_and_ends_after_a_write() {
    let mut waiting = Waiting::default();
    waiting.add(report(1, 1, None));
    let now = flushes_while_locked(&mut waiting, Instant::now(), Duration::from_secs(10)).pop().unwrap();
    let mut other = report(1, 1, None);
    other.lane.as_mut().unwrap().lane_id = 2;
    waiting.add(other);
    waiting.add(report(1, 2, None));
    assert_eq!(waiting.due_at(now), Some(now));
    assert_eq!(waiting.take(now, None).1.into_keys().collect::<Vec<_>>(), [2]);

    let retry_at = waiting.due_at(now).unwrap();
    assert_eq!(waiting.take(retry_at, None).0.lanes[0].done_seq, 2);
    waiting.back_off(HashMap::new(), retry_at);
    waiting.add(report(1, 3, None));
    assert_eq!(flushes_while_locked(&mut waiting, retry_at, 2 * GATHER), [retry_at, retry_at + GATHER]);
}
