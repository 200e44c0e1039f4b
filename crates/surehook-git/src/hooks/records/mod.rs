//! Interprets the records that `record.sh` writes around each ref update. Pure; `files` reads them.
//!
//! A record is a series of `\0key=value` fields, from `stage` to `updates`. A `committed` field follows once the
//! updates have succeeded. A missing or damaged record never drops an event that the refs and reflogs show.

mod files;
mod journal;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gix::ObjectId;
use gix::bstr::ByteSlice as _;

pub use self::files::{ARRIVAL_FILE, RecordFile, directory};
pub use self::journal::Attempt;
use self::journal::Journal;

/// A record is kept this long, because its update may still be waiting for other hooks.
const KEEP: Duration = Duration::from_secs(300);
/// A process that wrote a record this recently may write more.
const RUNNING: Duration = Duration::from_millis(500);
/// A script that created a ref this recently may create more.
const SCRIPT_PAUSE_NS_MAX: u64 = 2_000_000_000;
/// The creations of separate commands count together within this time.
const BULK_NS_MAX: u64 = 60_000_000_000;
/// A push whose deletions are not confirmed after this time is taken to be rejected.
const CONFIRMATION_NS_MAX: u64 = 20_000_000_000;
/// Records in one file that are further apart than this come from different processes with the same id.
const SAME_PROCESS_NS_MAX: u64 = 2_000_000_000;
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// The environment of one hook run. Unknown values are empty.
#[derive(Debug, Default)]
pub struct Record {
    /// Git had accepted the update. A record from `pre-receive` may belong to a rejected push.
    is_prepared: bool,
    is_push: bool,
    /// Gitea or Forgejo ran the command.
    is_by_forge: bool,
    /// The script's clock and process id. The script of release 0.2.0 wrote neither.
    time: Option<i64>,
    pid: i64,
    unix_seconds: i64,
    options: Vec<Vec<u8>>,
    pub pusher: String,
    pub email: String,
    /// The forge's base URL.
    pub url: String,
    /// `OWNER/NAME` on the forge.
    pub path: String,
    pub forge_id: Option<i64>,
}

/// The recorded details of one ref update.
pub struct Attribution<'a> {
    pub record: &'a Record,
    pub options: &'a [Vec<u8>],
    /// The previous value. Git reports zeros if the caller did not specify it.
    pub before: ObjectId,
}

/// A ref's name and new value.
type Target = (Vec<u8>, ObjectId);

/// The records of one repository.
#[derive(Debug, Default)]
pub struct Records {
    /// Oldest first.
    records: Vec<Record>,
    /// The index of each record that mentions a target, with the ref's previous value.
    updates: HashMap<Target, Vec<(usize, ObjectId)>>,
    /// The last value that Git accepted for each ref.
    accepted: HashMap<Vec<u8>, ObjectId>,
    journal: Journal,
    /// For each file, the number of refs that its process created other than by a push.
    unpushed_creations: Vec<usize>,
    /// The same numbers, for the processes that may still be running.
    pub recent_creations: Vec<usize>,
    /// When each branch or tag was created other than by a push or a forge, in order.
    direct_creations_ns: Vec<i64>,
    /// The Unix time at which the read began.
    read_ns: i64,
    /// The files that can be deleted once the refs, read after these records, are captured.
    pub expired: Vec<PathBuf>,
    /// A description of each file or directory that could not be read. It may hold the only trace of an update.
    pub unreadable: Vec<String>,
}

impl Records {
    /// Takes the files in the order of their last writes, and the Unix time at which their read began.
    pub fn of_files(files: impl IntoIterator<Item = RecordFile>, read_ns: i64) -> Self {
        let mut records = Self { read_ns, ..Self::default() };
        for file in files {
            records.parse(&file.bytes, file.modified_ns);
            if file.age.is_some_and(|age| age < RUNNING) {
                records.recent_creations.extend(records.unpushed_creations.last());
            }
            if file.age.is_some_and(|age| age > KEEP) {
                records.expired.push(file.path);
            }
        }
        records.journal.0.values_mut().for_each(|attempts| attempts.sort_by_key(|attempt| attempt.time_ns));
        records.direct_creations_ns = records.journal.direct_creations_ns();
        records
    }

    /// The refs that the records mention.
    pub fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.journal.0.keys().map(Vec::as_slice)
    }

    /// The attempts to update a ref, oldest first.
    pub fn attempts(&self, name: &[u8]) -> &[Attempt] {
        self.journal.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Whether an attempt is one of more than `refs_max` creations without a push: by one command, or by a script that
    /// runs a command for each. Only the first counts for a forge, whose API creates tags one by one for its users.
    pub fn is_bulk(&self, attempt: &Attempt, refs_max: usize) -> bool {
        let is_large = self.unpushed_creations.get(attempt.process).is_some_and(|count| *count > refs_max);
        (is_large && !attempt.is_push) || (attempt.is_direct && self.is_during_bulk(attempt.time_ns, refs_max))
    }

    /// Whether a script may be running that has not yet created more than `refs_max` refs.
    pub fn may_begin_bulk(&self, refs_max: usize) -> bool {
        self.direct_creations_ns.last().is_some_and(|&time_ns| {
            time_ns.abs_diff(self.read_ns) < SCRIPT_PAUSE_NS_MAX && !self.is_during_bulk(time_ns, refs_max)
        })
    }

    fn is_during_bulk(&self, time_ns: i64, refs_max: usize) -> bool {
        let from = self.direct_creations_ns.partition_point(|other| *other < time_ns).saturating_sub(refs_max);
        let series = self.direct_creations_ns[from..].windows(refs_max + 1);
        series.take_while(|times| times[0] <= time_ns).any(|times| times[refs_max].abs_diff(times[0]) <= BULK_NS_MAX)
    }

    /// Finds the record that set a ref to `after`: the one closest to the reflog's time, or else the newest.
    pub fn find(&self, name: &[u8], after: ObjectId, unix_seconds: Option<i64>) -> Option<Attribution<'_>> {
        let candidates = self.updates.get(&(name.to_vec(), after))?;
        let best = |wanted: &dyn Fn(&Record) -> bool| {
            let newest_first = candidates.iter().rev().map(|(index, before)| (&self.records[*index], *before));
            // Git reads the clock shortly before or after the hook runs.
            let distance = |record: &Record| unix_seconds.map(|time| time.abs_diff(record.unix_seconds).max(1));
            newest_first.filter(|(record, _)| wanted(record)).min_by_key(|(record, _)| distance(record))
        };
        let (record, before) = best(&|record| record.is_prepared).or_else(|| best(&|_| true))?;
        let received = best(&|other| !other.is_prepared && other.pusher == record.pusher);
        Some(Attribution { record, before, options: received.map_or(&[], |(push, _)| &push.options) })
    }

    /// The refs that Git has deleted and not created again.
    pub fn deletions(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.accepted.iter().filter(|(_, after)| after.is_null()).map(|(name, _)| name)
    }

    /// Whether a push has just asked for a deletion that no record confirms yet.
    pub fn may_be_deleting(&self) -> bool {
        self.journal.0.values().filter_map(|attempts| attempts.last()).any(|attempt| {
            let is_unconfirmed = attempt.after.is_null() && !attempt.is_prepared && !attempt.is_committed;
            is_unconfirmed && attempt.time_ns.abs_diff(self.read_ns) < CONFIRMATION_NS_MAX
        })
    }

    /// Whether the last update that Git accepted for a ref set it to `value`.
    pub fn explains(&self, name: &[u8], value: ObjectId) -> bool {
        self.accepted.get(name) == Some(&value)
    }

    /// The values that each ref had before its recorded updates.
    pub fn previous_values(&self) -> HashMap<&[u8], Vec<ObjectId>> {
        let mut values: HashMap<&[u8], Vec<ObjectId>> = HashMap::new();
        for ((name, _), updates) in &self.updates {
            values.entry(name).or_default().extend(updates.iter().map(|(_, before)| *before));
        }
        values
    }

    /// The newest record that names the repository on its forge, and does not predate a rename or copy.
    pub fn forge(&self, git_dir: &Path) -> Option<&Record> {
        // Gitea's directory names are in lower case.
        self.records.iter().rfind(|record| git_dir.ends_with(format!("{}.git", record.path.to_lowercase())))
    }

    /// Adds the records of one file.
    fn parse(&mut self, bytes: &[u8], modified_ns: i64) {
        let mut record = Record::default();
        let mut started_ns = 0;
        let mut previous_ns = i64::MIN;
        self.unpushed_creations.push(0);
        for (key, value) in bytes.split_str(b"\0").filter_map(|field| field.split_once_str(b"=")) {
            let text = || value.to_str_lossy().into_owned();
            match key {
                b"stage" => record = Record { is_prepared: value == b"prepared", ..Record::default() },
                b"push" => record.is_push = value == b"1",
                b"forge" => record.is_by_forge = value == b"1",
                // A `date` without nanoseconds prints nothing or text for them.
                b"time" => {
                    record.time = text().split(|c: char| !c.is_ascii_digit()).next().and_then(|n| n.parse().ok());
                }
                b"pid" => record.pid = text().parse().unwrap_or(0),
                b"pusher" => record.pusher = text(),
                b"email" => record.email = text(),
                b"url" => record.url = text(),
                b"path" => record.path = text(),
                b"id" => record.forge_id = text().parse().ok().filter(|id| *id > 0),
                b"option" => record.options.push(value.to_vec()),
                b"updates" => {
                    let time_ns = record.time_ns().unwrap_or(modified_ns);
                    if time_ns.abs_diff(previous_ns) > SAME_PROCESS_NS_MAX {
                        started_ns = time_ns;
                    }
                    previous_ns = time_ns;
                    self.add(std::mem::take(&mut record), value, time_ns, started_ns);
                }
                b"committed" => {
                    for (_, (name, after)) in value.lines().filter_map(parse_update) {
                        self.journal.commit(&name, after);
                        // In Forgejo, no `prepared` record precedes this.
                        self.accepted.insert(name, after);
                    }
                }
                _ => {}
            }
        }
    }

    fn add(&mut self, record: Record, updates: &[u8], time_ns: i64, started_ns: i64) {
        let is_prepared = record.is_prepared;
        let process = self.unpushed_creations.len() - 1;
        let is_push = record.is_push || !is_prepared;
        for (before, target) in updates.lines().filter_map(parse_update) {
            let name = &target.0;
            let after = target.1;
            // Zeros can also stand for an unspecified value, except when a push creates a ref.
            let known = (!before.is_null() || (is_push && !after.is_null())).then_some(before);
            let attempt = Attempt {
                before: known,
                after,
                time_ns,
                started_ns,
                is_prepared,
                is_committed: false,
                is_push,
                is_direct: !is_push && !record.is_by_forge && record.time.is_some(),
                process,
            };
            self.journal.begin(name, attempt);
            if is_prepared {
                self.accepted.insert(name.clone(), after);
            }
            let is_unpushed_creation = !is_push && record.time.is_some() && before.is_null() && !after.is_null();
            self.unpushed_creations[process] += usize::from(is_unpushed_creation);
            self.updates.entry(target).or_default().push((self.records.len(), before));
        }
        self.records.push(Record { unix_seconds: time_ns / NANOS_PER_SECOND, ..record });
    }
}

impl Record {
    /// If the script's clock has only seconds, process ids order the records within each.
    fn time_ns(&self) -> Option<i64> {
        let is_in_seconds = |time: i64| time < i64::MAX / NANOS_PER_SECOND;
        self.time.map(|time| {
            if is_in_seconds(time) { time * NANOS_PER_SECOND + self.pid.clamp(0, NANOS_PER_SECOND - 1) } else { time }
        })
    }
}

/// Parses `BEFORE AFTER REF`.
fn parse_update(line: &[u8]) -> Option<(ObjectId, Target)> {
    let mut words = line.splitn_str(3, b" ");
    let before = ObjectId::from_hex(words.next()?).ok()?;
    let after = ObjectId::from_hex(words.next()?).ok()?;
    Some((before, (words.next()?.to_vec(), after)))
}
