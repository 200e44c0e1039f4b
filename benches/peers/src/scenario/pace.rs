//! Checks that a worker keeps pace with its producers throughout a run. An average would hide a slow minute.

use std::fmt;

const INTERVAL_S: u32 = 10;
const DELIVERED_SHARE_MIN: f64 = 0.8;

/// The commits and the first arrivals of ten seconds.
pub(super) struct Interval {
    from_s: u32,
    published: u32,
    delivered: u32,
}

impl Interval {
    /// Zero if nothing was published, because the database has then stalled.
    pub(super) fn delivered_share(&self) -> f64 {
        if self.published == 0 { 0.0 } else { f64::from(self.delivered) / f64::from(self.published) }
    }
}

impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "from second {}: {} published, {} delivered", self.from_s, self.published, self.delivered)
    }
}

/// The whole intervals of a run of `seconds`. Later commits and arrivals are not counted.
pub(super) fn intervals(
    begun_ns: u64,
    seconds: u32,
    published_ns: impl IntoIterator<Item = u64>,
    arrived_ns: impl IntoIterator<Item = u64>,
) -> Vec<Interval> {
    let mut intervals: Vec<Interval> =
        (0..seconds / INTERVAL_S).map(|n| Interval { from_s: n * INTERVAL_S, published: 0, delivered: 0 }).collect();
    let index = |at_ns: u64| (at_ns.saturating_sub(begun_ns) / 1_000_000_000 / u64::from(INTERVAL_S)) as usize;
    for at_ns in published_ns {
        if let Some(interval) = intervals.get_mut(index(at_ns)) {
            interval.published += 1;
        }
    }
    for at_ns in arrived_ns {
        if let Some(interval) = intervals.get_mut(index(at_ns)) {
            interval.delivered += 1;
        }
    }
    intervals
}

/// Describes the first interval that delivered too little.
pub(super) fn problem(intervals: &[Interval]) -> Option<String> {
    let slow = intervals.iter().find(|interval| interval.delivered_share() < DELIVERED_SHARE_MIN)?;
    Some(format!("the worker did not keep pace in the {INTERVAL_S} seconds {slow}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_or_stalled_interval_fails_although_every_event_arrives() {
        let check = |published_s: &[u64], arrived_s: &[u64]| {
            let to_ns = |second: &u64| (100 + second) * 1_000_000_000;
            problem(&intervals(to_ns(&0), 20, published_s.iter().map(to_ns), arrived_s.iter().map(to_ns)))
        };
        let published_s = [9, 10, 11, 12, 13, 14];
        assert_eq!(check(&published_s, &[9, 10, 11, 12, 19, 20]), None);
        assert!(check(&published_s, &[9, 10, 11, 12, 20, 20]).unwrap().ends_with("10: 5 published, 3 delivered"));
        assert!(check(&[1], &[1]).unwrap().ends_with("10: 0 published, 0 delivered"));
    }
}
