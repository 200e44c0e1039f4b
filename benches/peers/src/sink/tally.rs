//! Figures that the receiver keeps as requests arrive, for runs that are too long to analyze afterwards.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use super::Arrival;
use crate::report::percentile;

/// The accepted requests of one period. Latencies are `None` if there was none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Period {
    /// Events that were accepted for the first time.
    delivered: usize,
    duplicates: usize,
    /// Events that were first accepted after a later one of their lane.
    out_of_order: usize,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    max_ms: Option<f64>,
}

#[derive(Default)]
pub(super) struct Tally {
    /// The highest accepted position of each lane, in any period.
    highest_seq: HashMap<u32, u32>,
    latencies_ms: Vec<f64>,
    duplicates: usize,
    out_of_order: usize,
}

impl Tally {
    /// Counts the first accepted request of an event.
    pub(super) fn add(&mut self, arrival: &Arrival) {
        let highest = self.highest_seq.entry(arrival.lane).or_default();
        self.out_of_order += usize::from(arrival.seq < *highest);
        *highest = arrival.seq.max(*highest);
        self.latencies_ms.push(arrival.at_ns.saturating_sub(arrival.made_ns) as f64 / 1e6);
    }

    pub(super) fn add_duplicate(&mut self) {
        self.duplicates += 1;
    }

    /// Returns the figures since the previous call.
    pub(super) fn end_period(&mut self) -> Period {
        let mut latencies_ms = std::mem::take(&mut self.latencies_ms);
        Period {
            delivered: latencies_ms.len(),
            duplicates: std::mem::take(&mut self.duplicates),
            out_of_order: std::mem::take(&mut self.out_of_order),
            p50_ms: percentile(&mut latencies_ms, 0.5),
            p99_ms: percentile(&mut latencies_ms, 0.99),
            max_ms: percentile(&mut latencies_ms, 1.0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arrival(lane: u32, seq: u32, latency_ms: u64) -> Arrival {
        Arrival { at_ns: 7 + latency_ms * 1_000_000, made_ns: 7, id: 0, lane, seq, endpoint: 0, accepted: true }
    }

    #[test]
    fn order_is_checked_per_lane_and_across_periods() {
        let mut tally = Tally::default();
        tally.add(&arrival(1, 5, 1));
        tally.add(&arrival(2, 0, 1));
        assert_eq!(tally.end_period().out_of_order, 0);
        tally.add(&arrival(1, 4, 1));
        tally.add(&arrival(2, 1, 1));
        assert_eq!(tally.end_period().out_of_order, 1);
    }

    #[test]
    fn a_period_has_only_its_own_figures() {
        let mut tally = Tally::default();
        for (seq, latency_ms) in [(0, 9), (1, 2), (2, 3)] {
            tally.add(&arrival(0, seq, latency_ms));
        }
        tally.add_duplicate();
        let expected = Period {
            delivered: 3,
            duplicates: 1,
            out_of_order: 0,
            p50_ms: Some(3.0),
            p99_ms: Some(9.0),
            max_ms: Some(9.0),
        };
        assert_eq!(tally.end_period(), expected);
        assert_eq!(tally.end_period(), Period::default());
    }
}
