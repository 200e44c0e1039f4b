//! Records on disk, before the commit, which events are about to get which sequence numbers.
//!
//! The high-water mark is written after the commit, so a crash can leave numbers in use that it does not cover, and a
//! restored database would assign them again. The reservation covers them. Because it names the events, a transaction
//! that merely rolled back is repeated with the same numbers and starts no new epoch.

use std::collections::HashMap;
use std::io::{self, Read as _};
use std::path::Path;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::directory::{HighWater, SECTOR_BYTES, write_durably};
use super::refs::open_file;

/// Name of the file in the repository. It is written only while the repository's row is locked.
pub(crate) const RESERVATION_FILE: &str = "surehook-highwater-next";
/// Far more than the ids of one transaction take.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Events that may have been committed with the numbers `after + 1`, `after + 2`, and so on.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Reservation {
    epoch: Uuid,
    after: i64,
    events: Vec<Uuid>,
}

impl Reservation {
    /// Reserves the numbers that end at `last` for `events`.
    pub(super) fn new(last: HighWater, events: &[Uuid]) -> Self {
        Self { epoch: last.epoch, after: last.sequence - events.len() as i64, events: events.to_vec() }
    }

    /// Reads the repository's reservation, if it has a readable one. Blocking.
    pub(super) fn read(git_dir: &Path) -> Option<Self> {
        let file = open_file(&git_dir.join(RESERVATION_FILE)).ok()?;
        serde_json::from_reader(io::BufReader::new(file.take(FILE_BYTES_MAX))).ok()
    }

    /// Replaces the repository's reservation atomically. Blocking.
    pub(super) fn write(&self, git_dir: &Path) -> io::Result<()> {
        // A constant length lets small reservations overwrite each other in place.
        let padded = format!("{:SECTOR_BYTES$}", serde_json::to_string(self)?);
        write_durably(git_dir, RESERVATION_FILE, padded.as_bytes())
    }

    /// The last number that was committed when the reservation was made.
    pub(super) fn committed_before(&self) -> i64 {
        self.after
    }

    /// The highest reserved number.
    pub(super) fn last(&self) -> HighWater {
        HighWater { sequence: self.after.saturating_add(self.events.len() as i64), epoch: self.epoch }
    }

    /// The event for which the highest number is reserved.
    pub(super) fn last_event(&self) -> Option<Uuid> {
        self.events.last().copied()
    }

    /// Orders `steps` so that, numbered from `committed`, every reserved number goes to the event it was reserved for.
    /// Returns false and changes nothing if that is impossible; the caller must then start a new epoch.
    pub(super) fn arrange<T>(&self, committed: HighWater, updates: &mut [T], event_id: impl Fn(&T) -> Uuid) -> bool {
        if self.epoch != committed.epoch {
            return false;
        }
        let Ok(used) = usize::try_from(committed.sequence.saturating_sub(self.after)) else { return false };
        let open: HashMap<Uuid, usize> = self.events.iter().copied().skip(used).zip(0..).collect();
        let position = |update: &T| open.get(&event_id(update)).copied();
        if updates.iter().filter_map(position).count() < open.len() {
            return false;
        }
        updates.sort_by_cached_key(|update| position(update).unwrap_or(usize::MAX));
        true
    }
}
