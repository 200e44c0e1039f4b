//! Parameters of the capture model: bounds, safeguards and environment.

use super::disk::Value;

/// The limits of the search.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Total pushes.
    pub pushes: u8,
    /// Concurrent pushes.
    pub at_once: usize,
    /// Distinct values of the ref. With 0, each push has a new one.
    pub values: Value,
    /// Clients delete the ref too.
    pub deletions: bool,
    /// Capturing processes: the server, and optionally a command or a killed server's last transaction.
    pub capturers: usize,
    /// Kills of the server, with or without its git processes.
    pub kills_of_server: u8,
    /// Kills of a git process.
    pub kills_of_git: u8,
    /// Database failures during a capture, before or after its commit.
    pub outages: u8,
    /// Restores of the database.
    pub restores: u8,
    /// Trims of the reflog.
    pub trims: u8,
}

impl Bounds {
    /// Three pushes without faults.
    pub const CALM: Self = Self {
        pushes: 3,
        at_once: 2,
        values: 2,
        deletions: true,
        capturers: 1,
        kills_of_server: 0,
        kills_of_git: 0,
        outages: 0,
        restores: 0,
        trims: 0,
    };
}

/// The product's safeguards. Disabling one must violate a property.
#[derive(Clone, Copy, Debug)]
pub struct Guards {
    /// `store::cursors::advance_refs` moves a cursor only from where the steps begin.
    pub cursor_check: bool,
    /// The cursor stays at the entry that produced its value, and never passes later, skipped entries.
    pub offset_stays: bool,
    /// `snapshot::settle` reads the state of the log again after the ref.
    pub log_is_reread: bool,
    /// `Backend::note_push` captures a reflog before git deletes it.
    pub capture_before_deletion: bool,
    /// `push_request::HeadError::BlindDeletion`: without the ref lock, a deletion that names no value is refused.
    pub deletion_names_value: bool,
    /// `trim::keep_from` does not trim a reflog that has uncaptured entries.
    pub trim_only_captured: bool,
    /// `CaptureQueue::take`: a capture satisfies only calls made before it started.
    pub turn_begins_after_call: bool,
    /// `accept_push` begins a new epoch where the high-water mark is ahead of the database.
    pub high_water: bool,
    /// `RefLock::acquire`: a deletion excludes other pushes to its ref until it is captured. Git inherits the lock.
    pub deletion_is_alone: bool,
    /// `Capturer::capture_refs`: a deletion is refused if the capture before it left the ref unsettled.
    pub deletion_waits_for_settled: bool,
    /// `Backend::refs_at_risk`: while the note of an earlier deletion remains, a push to the ref waits for a capture.
    pub recreation_waits: bool,
    /// `snapshot::OpenLog` keeps the reflog open, so that its inode is not reused.
    pub log_is_held_open: bool,
    /// `reservation::Reservation` is written before the commit.
    pub numbers_are_reserved: bool,
}

impl Guards {
    /// All safeguards, as in the product.
    pub const ALL: Self = Self {
        cursor_check: true,
        offset_stays: true,
        log_is_reread: true,
        capture_before_deletion: true,
        deletion_names_value: true,
        trim_only_captured: true,
        turn_begins_after_call: true,
        high_water: true,
        deletion_is_alone: true,
        deletion_waits_for_settled: true,
        recreation_waits: true,
        log_is_held_open: true,
        numbers_are_reserved: true,
    };
}

/// Unlikely behavior of the environment.
#[derive(Clone, Copy, Debug, Default)]
pub struct World {
    /// A recreated reflog gets the inode of the removed one.
    pub inodes_are_reused: bool,
    /// The reflog can change during every read, until the capture gives up without an error.
    pub rereads_run_out: bool,
    /// All pushes happen in the same second, by the same person.
    pub one_second: bool,
}
