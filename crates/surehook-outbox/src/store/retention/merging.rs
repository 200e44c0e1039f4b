//! Decides which pinned weeks share a partition. Pure.
//!
//! Every partition costs memory and planning time in every connection, and one dead letter pins its week for good.
//! So beyond [`RANGES_MAX`] pinned ranges, the two neighbors that are smallest together become one. With a limit of
//! three, weeks of 1, 1, 900 and 2 MB would become ranges of 2, 900 and 2 MB, and the large week would not be copied.
//!
//! The four tables are merged one after another. After a crash in between, the merged range of one table overlaps the
//! weeks of the others. Overlapping ranges are always joined, so the next run completes the same merge.

use super::{PARENTS, Partition, PartitionRange};

/// The default retention keeps about 14 weeks, including future ones, so these add a little over half as many.
const RANGES_MAX: usize = 8;

/// The partitions of one table that become a single partition.
#[derive(Debug)]
pub(crate) struct PartitionGroup {
    pub(crate) parent: &'static str,
    pub(crate) range: PartitionRange,
    /// At least one, oldest first.
    pub(crate) members: Vec<Partition>,
}

impl PartitionGroup {
    /// Whether the group already is one partition with the whole range.
    pub(super) fn is_merged(&self) -> bool {
        self.members.iter().all(|member| member.week == self.range)
    }
}

#[derive(Clone, Copy)]
struct SizedRange {
    range: PartitionRange,
    bytes: i64,
}

impl SizedRange {
    fn extend(&mut self, later: Self) {
        self.range.ends_at = self.range.ends_at.max(later.range.ends_at);
        self.bytes += later.bytes;
    }
}

/// Groups pinned partitions, which come oldest first with their sizes. The groups are in the order of [`PARENTS`].
pub(crate) fn group(partitions: &[Partition], sizes_bytes: &[i64]) -> Vec<PartitionGroup> {
    let mut ranges = join_overlapping(partitions, sizes_bytes);
    while ranges.len() > RANGES_MAX {
        join_smallest_neighbors(&mut ranges);
    }

    let mut groups = Vec::new();
    for parent in PARENTS {
        for &SizedRange { range, .. } in &ranges {
            let is_member = |partition: &&Partition| partition.parent == parent && partition.week.overlaps(range);
            let members = Vec::from_iter(partitions.iter().filter(is_member).cloned());
            if !members.is_empty() {
                groups.push(PartitionGroup { parent, range, members });
            }
        }
    }
    groups
}

fn join_overlapping(partitions: &[Partition], sizes_bytes: &[i64]) -> Vec<SizedRange> {
    let mut ranges: Vec<SizedRange> = Vec::new();
    for (partition, &bytes) in partitions.iter().zip(sizes_bytes) {
        let next = SizedRange { range: partition.week, bytes };
        match ranges.last_mut() {
            Some(last) if last.range.overlaps(next.range) => last.extend(next),
            _ => ranges.push(next),
        }
    }
    ranges
}

fn join_smallest_neighbors(ranges: &mut Vec<SizedRange>) {
    let smallest = (1..ranges.len()).min_by_key(|&index| ranges[index - 1].bytes + ranges[index].bytes);
    if let Some(index) = smallest {
        let later = ranges.remove(index);
        ranges[index - 1].extend(later);
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    fn partition(parent: &str, start: i64, end: i64) -> Partition {
        let at = |second| Timestamp::from_second(second).unwrap();
        let week = PartitionRange { starts_at: at(start), ends_at: at(end) };
        Partition { parent: parent.into(), name: start.to_string(), week }
    }

    fn merges(partitions: &[Partition], sizes_bytes: &[i64]) -> Vec<(&'static str, i64, i64)> {
        let due = group(partitions, sizes_bytes).into_iter().filter(|group| !group.is_merged());
        due.map(|group| (group.parent, group.range.starts_at.as_second(), group.range.ends_at.as_second())).collect()
    }

    #[test]
    fn only_the_smallest_weeks_beyond_the_limit_are_copied() {
        let weeks = Vec::from_iter((0..10).map(|week| partition("outbox_events", week, week + 1)));
        let sizes = [900, 1, 900, 2, 1, 2, 900, 900, 50, 50];
        assert_eq!(merges(&weeks[..8], &sizes), []);
        assert_eq!(merges(&weeks, &sizes), [("outbox_events", 3, 6)]);
    }

    #[test]
    fn an_interrupted_merge_is_completed() {
        let partitions =
            [partition("outbox_events", 0, 1), partition("outbox_deliveries", 0, 3), partition("outbox_events", 2, 3)];
        assert_eq!(merges(&partitions, &[1, 1, 1]), [("outbox_events", 0, 3)]);
    }
}
