//! File system helpers.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use crate::model::alerts::problem::Cause;

/// A disk is low below a tenth of its capacity, unless it has this much left.
const LOW_BYTES: u64 = 4 << 30;
const LOW_INODES: u64 = 100_000;
/// A disk is full below a hundredth of its capacity, unless it has room for a WAL segment and a small push.
const FULL_BYTES: u64 = 16 << 20;
const FULL_INODES: u64 = 32;
/// First fetches leave this much to the database and to pushes, or a third of a smaller disk.
const RESERVED_BYTES: u64 = 256 << 20;
/// A file can change twice within one tick of the file system's clock, so newer timestamps prove nothing.
pub const TICK_MAX: Duration = Duration::from_millis(100);
/// The same, for a file system that stores whole seconds.
const COARSE_TICK_MAX: Duration = Duration::from_secs(2);

/// Turns a `NotFound` error into `None`.
pub fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// "20 MiB", "1.5 GiB".
pub fn size_words(bytes: u64) -> String {
    match bytes.div_ceil(1 << 20) {
        mebibytes @ ..1024 => format!("{mebibytes} MiB"),
        mebibytes => format!("{}.{} GiB", mebibytes / 1024, mebibytes % 1024 * 10 / 1024),
    }
}

/// Identifies one version of a file.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Version {
    Missing,
    File {
        device: u64,
        inode: u64,
        changed_at: Duration,
    },
    /// Counts as changed in every comparison.
    Unknown,
}

impl Version {
    /// `now` is a time, since the epoch, from before the metadata was read.
    pub fn of(file: &Metadata, now: Duration) -> Self {
        let changed_at = Duration::new(file.ctime().cast_unsigned(), file.ctime_nsec().try_into().unwrap_or(0));
        let tick = if changed_at.subsec_nanos() == 0 { COARSE_TICK_MAX } else { TICK_MAX };
        if now.saturating_sub(changed_at) > tick {
            Self::File { device: file.dev(), inode: file.ino(), changed_at }
        } else {
            Self::Unknown
        }
    }

    /// Follows symbolic links. An error other than a missing file gives `Unknown`.
    pub fn at(path: &Path, now: Duration) -> Self {
        match if_exists(std::fs::metadata(path)) {
            Ok(file) => file.map_or(Self::Missing, |file| Self::of(&file, now)),
            Err(_) => Self::Unknown,
        }
    }

    pub fn matches(self, other: Self) -> bool {
        self == other && self != Self::Unknown
    }
}

/// The capacity of a file system, and how much of it an unprivileged account can still use. A total of 0 means that the
/// file system reports no limit.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    free_bytes: u64,
    total_bytes: u64,
    free_inodes: u64,
    total_inodes: u64,
}

impl Space {
    pub fn of(path: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(path)?;
        Ok(Self {
            free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
            total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
            free_inodes: found.f_favail,
            total_inodes: found.f_files,
        })
    }

    pub fn is_full(self) -> bool {
        self.is_below(100, FULL_BYTES, FULL_INODES)
    }

    pub fn is_low(self) -> bool {
        self.is_below(10, LOW_BYTES, LOW_INODES)
    }

    /// The bytes that first fetches may still use.
    pub fn spare_bytes(self) -> u64 {
        if self.total_bytes == 0 {
            return u64::MAX;
        }
        self.free_bytes.saturating_sub(RESERVED_BYTES.min(self.total_bytes / 3))
    }

    /// What a full disk lacks.
    pub fn lack(self) -> Cause {
        if (Self { free_inodes: self.total_inodes, ..self }).is_full() { Cause::NoSpace } else { Cause::NoInodes }
    }

    /// Like [`Self::is_low`], with a quarter more room.
    pub fn is_almost_low(self) -> bool {
        self.is_below(8, LOW_BYTES / 4 * 5, LOW_INODES / 4 * 5)
    }

    fn is_below(self, divisor: u64, bytes: u64, inodes: u64) -> bool {
        self.free_bytes < self.total_bytes.div_ceil(divisor).min(bytes)
            || self.free_inodes < self.total_inodes.div_ceil(divisor).min(inodes)
    }
}

impl std::fmt::Display for Space {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {} MiB", self.free_bytes >> 20, self.total_bytes >> 20)?;
        if self.total_inodes > 0 {
            write!(f, " and {} of {} inodes", self.free_inodes, self.total_inodes)?;
        }
        f.write_str(" free")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_are_relative_on_small_disks_and_absolute_on_large_ones() {
        for (free_mib, total_mib, free_inodes, total_inodes, is_low, is_full) in [
            (7, 8, 900, 1000, false, false),
            (20_000, 4_000_000, 0, 0, false, false),
            (1_000, 4_000_000, 0, 0, true, false),
            (10, 4_000_000, 0, 0, true, true),
            (4_096, 4_000_000, 100_000, 9_000_000, false, false),
            (4_095, 4_000_000, 100_000, 9_000_000, true, false),
            (4_096, 4_000_000, 99_999, 9_000_000, true, false),
            (16, 4_000_000, 32, 9_000_000, true, false),
            (15, 4_000_000, 32, 9_000_000, true, true),
            (16, 4_000_000, 31, 9_000_000, true, true),
            (100, 1_000, 100, 1_000, false, false),
            (99, 1_000, 100, 1_000, true, false),
            (10, 1_000, 10, 1_000, true, false),
            (9, 1_000, 10, 1_000, true, true),
            (7, 8, 50, 1000, true, false),
            (7, 8, 0, 50, true, true),
            (0, 0, 0, 0, false, false),
        ] {
            let space = Space { free_bytes: free_mib << 20, total_bytes: total_mib << 20, free_inodes, total_inodes };
            assert_eq!((space.is_low(), space.is_full()), (is_low, is_full), "{space}");
        }
    }
}
