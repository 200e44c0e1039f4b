//! The modeled files of one ref: its value, reflog and lock, and the high-water mark.

/// The object that a ref points to, or 0 if the ref does not exist.
pub type Value = u8;

/// A line of a reflog.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Line {
    /// The value before.
    pub old: Value,
    /// The value after.
    pub new: Value,
    /// The timestamp, which distinguishes pushes unless all happen in one second.
    pub second: u8,
}

/// A position in a reflog. Mirrors `capture::reflog::Position`, in lines instead of bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Offset {
    /// The number of preceding lines.
    pub lines: u8,
    /// The line that ends here.
    pub line: Option<Line>,
    /// The line that the log began with.
    pub birth: Option<Line>,
}

/// A reflog file.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LogFile {
    /// The file's identity. Constant if inodes are reused.
    pub inode: u8,
    /// Its lines.
    pub lines: Vec<Line>,
}

impl LogFile {
    /// The values that `snapshot::Stamp` compares.
    pub fn stamp(log: Option<&Self>) -> Option<(u8, usize)> {
        log.map(|log| (log.inode, log.lines.len()))
    }
}

/// The last captured sequence number. Mirrors `HighWater` in `capture`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct HighWater {
    /// The number.
    pub sequence: u8,
    /// Its epoch.
    pub epoch: u8,
}

/// `capture::reservation::Reservation`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Reservation {
    /// The last number before the reserved ones.
    pub after: HighWater,
    /// The values before and after of each event.
    pub events: Vec<(Value, Value)>,
}

impl Reservation {
    /// `Reservation::arrange`. The updates of a single ref have only one order.
    pub fn allows(&self, committed: HighWater, events: &[(Value, Value)]) -> bool {
        let used = committed.sequence.checked_sub(self.after.sequence);
        self.after.epoch == committed.epoch
            && used.is_some_and(|used| events.starts_with(self.events.get(usize::from(used)..).unwrap_or_default()))
    }
}

/// The disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Disk {
    /// The ref.
    pub value: Value,
    /// Its log.
    pub log: Option<LogFile>,
    /// The push whose git holds the lock of the ref.
    pub lock: Option<u8>,
    /// The high-water mark.
    pub mark: Option<HighWater>,
    /// The numbers reserved before the last attempt to commit.
    pub reservation: Option<Reservation>,
    /// The number of reflog files created so far.
    pub inodes: u8,
}

impl Disk {
    /// git appends to the log before it moves the ref.
    pub fn append(&mut self, line: Line, inodes_are_reused: bool) {
        let inodes = &mut self.inodes;
        let log = self.log.get_or_insert_with(|| {
            if !inodes_are_reused {
                *inodes += 1;
            }
            LogFile { inode: *inodes, lines: Vec::new() }
        });
        log.lines.push(line);
    }

    /// `capture::directory::write_high_water`: an older one never replaces a newer one of the same epoch.
    pub fn write_high_water(&mut self, mark: HighWater) {
        if !self.mark.is_some_and(|there| there.epoch == mark.epoch && there.sequence >= mark.sequence) {
            self.mark = Some(mark);
        }
    }
}
