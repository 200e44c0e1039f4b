//! Reads the commits and files of a ref update. Blocking and sometimes slow, so it runs before the transaction.
//!
//! Unreadable data is omitted and described in `incomplete`. It never prevents the event.

use gix::ObjectId;
use surehook_core::model::endpoints::filter::shortened_message;
use surehook_core::model::pushes::payload::Person;
use surehook_core::text::{convert, shortened, text};

use super::known::KnownCommits;
use super::object;
use super::objects::{Objects, Unreadable};
use super::{files, range};

/// Limits on the size of a payload.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Commits in the list; the newest are kept.
    pub commits_max: usize,
    /// Paths per commit.
    pub files_per_commit_max: usize,
    /// Paths in all commits of one event.
    pub files_per_event_max: usize,
    /// Bytes of each message, name or path.
    pub message_bytes_max: usize,
    /// Bytes of the whole payload.
    pub payload_bytes_max: usize,
    /// Commits that are visited to find the list and its total.
    pub visits_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            commits_max: 100,
            files_per_commit_max: 3000,
            files_per_event_max: 20_000,
            message_bytes_max: 64 * 1024,
            payload_bytes_max: 1024 * 1024,
            visits_max: 2_000_000,
        }
    }
}

/// The most entries in `incomplete`.
const REASONS_MAX: usize = 20;
/// Bytes of a name or an address.
const NAME_BYTES_MAX: usize = 1024;

/// The memory for the paths of one event, which is several times what a payload can list.
const PATHS_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The memory that a path takes apart from its text.
const PATH_OVERHEAD_BYTES: usize = 48;

/// Decodes a name and an address from UTF-8, in which invalid sequences are replaced.
pub fn decode_person(name: &[u8], email: &[u8]) -> Person {
    let short = |bytes: &[u8]| shortened(&text(bytes), NAME_BYTES_MAX).0.to_owned();
    Person { name: short(name), email: Some(short(email)) }
}

/// A commit in a payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// Its id.
    pub id: ObjectId,
    /// Its tree.
    pub tree: ObjectId,
    /// Its parents.
    pub parents: Vec<ObjectId>,
    /// Its message.
    pub message: String,
    /// Whether the message was shortened.
    pub message_truncated: bool,
    /// The commit time in RFC 3339 format with its offset; `None` if that format cannot express it.
    pub timestamp: Option<String>,
    /// The author.
    pub author: Person,
    /// The committer.
    pub committer: Person,
    /// New files.
    pub added: Vec<String>,
    /// Deleted files.
    pub removed: Vec<String>,
    /// Changed files.
    pub modified: Vec<String>,
    /// Whether more files changed.
    pub files_truncated: bool,
    /// Whether the update lists it although another ref already had it.
    pub is_pushed_before: bool,
}

/// The commits and files of one ref update.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// The newest commits that the update added, oldest first.
    pub commits: Vec<Commit>,
    /// The number of commits that it added.
    pub total_commits: u64,
    /// The commit that `after` resolves to.
    pub head_commit: Option<Commit>,
    /// Its id, which may be known even if the commit is unreadable.
    pub head_id: Option<ObjectId>,
    /// Whether `before` is not an ancestor of `after`; false for creations and deletions.
    pub forced: bool,
    /// Descriptions of unreadable data.
    pub incomplete: Vec<String>,
}

impl Facts {
    /// The approximate size in memory.
    pub fn bytes(&self) -> usize {
        let person = |person: &Person| person.name.len() + person.email.as_ref().map_or(0, String::len);
        let commit = |commit: &Commit| {
            let people = person(&commit.author) + person(&commit.committer);
            512 + commit.message.len() + people + size_of_val(commit.parents.as_slice()) + commit.paths_bytes()
        };
        self.commits.iter().chain(&self.head_commit).map(commit).sum()
    }
}

impl Commit {
    fn paths_bytes(&self) -> usize {
        let paths = [&self.added, &self.removed, &self.modified].into_iter().flatten();
        paths.map(|path| PATH_OVERHEAD_BYTES + path.len()).sum()
    }
}

/// A ref update to read.
#[derive(Clone, Copy, Debug)]
pub struct Update<'a> {
    /// Full ref name.
    pub name: &'a [u8],
    /// Value before; zeros for a creation.
    pub before: ObjectId,
    /// Value after; zeros for a deletion.
    pub after: ObjectId,
}

impl Update<'_> {
    /// Whether its list of commits depends on all other refs, because it has no old commit to compare with.
    pub(crate) fn needs_known_commits(self, objects: &mut Objects<'_>) -> bool {
        if self.before.is_null() { !self.is_tag() } else { !matches!(objects.peel(self.before), Ok(Some(_))) }
    }

    /// The commit of a new tag, which alone determines the facts.
    pub(crate) fn newly_tagged_commit(self, objects: &mut Objects<'_>) -> Option<ObjectId> {
        if self.is_tag() && self.before.is_null() { objects.peel(self.after).ok()? } else { None }
    }

    fn is_tag(self) -> bool {
        self.name.starts_with(b"refs/tags/")
    }
}

/// Reads the facts of an update. A new ref lists only the commits that `known`, the values of all refs before the update,
/// do not reach. Read errors are reported in [`Facts::incomplete`].
pub fn read_update(objects: &mut Objects<'_>, update: Update<'_>, known: &mut KnownCommits, limits: &Limits) -> Facts {
    let mut reading =
        Reading { objects, limits, files_left: limits.files_per_event_max, paths_bytes: 0, facts: Facts::default() };
    if !update.after.is_null() {
        reading.head(update.after);
        reading.commits(update, known);
    }
    reading.facts
}

struct Reading<'reading, 'repo> {
    objects: &'reading mut Objects<'repo>,
    limits: &'reading Limits,
    files_left: usize,
    paths_bytes: usize,
    facts: Facts,
}

impl Reading<'_, '_> {
    fn head(&mut self, after: ObjectId) {
        match self.objects.peel(after) {
            Ok(head) => self.facts.head_id = head,
            Err(reason) => self.incomplete(format!("after {}", self.objects.explain(after, reason))),
        }
    }

    fn commits(&mut self, update: Update<'_>, known: &mut KnownCommits) {
        let is_tag = update.is_tag();
        let before = self.peeled_before(update.before);
        self.facts.forced = !update.before.is_null();
        let Some(head) = self.facts.head_id else { return };
        if is_tag && update.before.is_null() {
            self.facts.head_commit = self.commit(head);
            return;
        }
        let listed_max = if is_tag { 0 } else { self.limits.commits_max };
        let found = match before {
            Some(before) => {
                range::range(self.objects, head, &[before], Some(before), listed_max, self.limits.visits_max)
            }
            None => known.range(self.objects, head, listed_max, self.limits.visits_max),
        };
        self.facts.forced = !update.before.is_null() && !found.ancestor_reached;
        // The head comes first, so that its files have priority under the limit.
        self.facts.head_commit = self.commit(head);
        if is_tag {
            return;
        }
        for (id, reason) in &found.unreadable {
            self.incomplete(format!("commit {}", self.objects.explain(*id, *reason)));
        }
        if found.cut {
            self.incomplete(format!(
                "more than {} commits to look through; total_commits is a part",
                self.limits.visits_max
            ));
        }
        self.facts.total_commits = found.total;
        for id in found.newest {
            let commit = match &self.facts.head_commit {
                Some(head) if head.id == id => Some(head.clone()),
                _ => self.commit(id),
            };
            self.facts.commits.extend(commit);
        }
        self.facts.commits.reverse();

        // Without an old commit, the list has only commits that no ref had.
        if before.is_some() {
            self.mark_pushed_before(known);
        }
    }

    fn mark_pushed_before(&mut self, known: &mut KnownCommits) {
        let listed = Vec::from_iter(self.facts.commits.iter().map(|commit| commit.id));
        let reached = known.reached_among(self.objects, &listed);
        for commit in self.facts.commits.iter_mut().chain(&mut self.facts.head_commit) {
            commit.is_pushed_before = reached.contains(&commit.id);
        }
    }

    /// The commit that `before` resolves to. If it is missing, the update is compared with the other refs instead.
    fn peeled_before(&mut self, before: ObjectId) -> Option<ObjectId> {
        if before.is_null() {
            return None;
        }
        match self.objects.peel(before) {
            Ok(commit) => commit,
            Err(reason) => {
                self.incomplete(format!("before {}", self.objects.explain(before, reason)));
                None
            }
        }
    }

    fn commit(&mut self, id: ObjectId) -> Option<Commit> {
        let bytes = match self.objects.commit(id) {
            Ok(bytes) => bytes,
            Err(reason) => {
                self.incomplete(format!("commit {}", self.objects.explain(id, reason)));
                return None;
            }
        };
        // Converted before parsing: a multibyte character can contain the bytes of `<` and `>`.
        let converted = object::commit(&bytes).and_then(|commit| convert(commit.encoding?, &bytes));
        let bytes = converted.map_or(bytes, String::into_bytes);
        let Some(commit) = self.objects.parse(id, &bytes) else {
            self.incomplete(format!("commit {id} {}", Unreadable::Damaged));
            return None;
        };
        let message = text(commit.message);
        let (message, message_truncated) = shortened_message(&message, self.limits.message_bytes_max);
        let changes = self.changes(id, &commit);
        let paths = |paths: &[Vec<u8>]| paths.iter().map(|path| text(path)).collect();
        let read = Commit {
            id,
            tree: commit.tree,
            message,
            message_truncated,
            timestamp: object::commit_date(&bytes).and_then(|(seconds, zone)| timestamp(seconds, zone)),
            author: decode_person(commit.author.name, commit.author.email),
            committer: decode_person(commit.committer.name, commit.committer.email),
            added: paths(&changes.added),
            removed: paths(&changes.removed),
            modified: paths(&changes.modified),
            files_truncated: changes.truncated,
            is_pushed_before: false,
            parents: commit.parents,
        };
        self.paths_bytes += read.paths_bytes();
        if self.paths_bytes >= PATHS_BYTES_MAX {
            self.files_left = 0;
        }
        Some(read)
    }

    fn changes(&mut self, id: ObjectId, commit: &object::Commit<'_>) -> files::Changes {
        let unknown = files::Changes { truncated: true, ..files::Changes::default() };
        let parent_tree = match commit.parents.first() {
            None => None,
            Some(parent) => match self.objects.tree_of(*parent) {
                Ok(tree) => Some(tree),
                Err(reason) => {
                    self.incomplete(format!(
                        "files of commit {id}: its parent {}",
                        self.objects.explain(*parent, reason)
                    ));
                    return unknown;
                }
            },
        };
        let files_max = self.limits.files_per_commit_max.min(self.files_left);
        match files::compare(self.objects, parent_tree, Some(commit.tree), files_max) {
            Ok(changes) => {
                self.files_left -= changes.count();
                changes
            }
            Err((tree, reason)) => {
                self.incomplete(format!("files of commit {id}: tree {}", self.objects.explain(tree, reason)));
                unknown
            }
        }
    }

    fn incomplete(&mut self, reason: String) {
        if self.facts.incomplete.len() < REASONS_MAX && !self.facts.incomplete.contains(&reason) {
            self.facts.incomplete.push(reason);
        }
    }
}

fn timestamp(seconds: i64, zone_minutes: i32) -> Option<String> {
    // RFC 3339 has no offset of a day or more.
    let zone_minutes = if zone_minutes.abs() < 24 * 60 { zone_minutes } else { 0 };
    let offset = jiff::tz::Offset::from_seconds(zone_minutes * 60).ok()?;
    let zoned = jiff::Timestamp::from_second(seconds).ok()?.to_zoned(offset.to_time_zone());
    // RFC 3339 has four digits for the year.
    (0..=9999).contains(&zoned.year()).then(|| zoned.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string())
}

#[cfg(test)]
mod tests {
    use super::timestamp;

    #[test]
    fn times_keep_their_zone() {
        assert_eq!(timestamp(0, -210).unwrap(), "1969-12-31T20:30:00-03:30");
        assert_eq!(timestamp(1_700_000_000, 60).unwrap(), "2023-11-14T23:13:20+01:00");
        assert_eq!(timestamp(0, 99_999).unwrap(), "1970-01-01T00:00:00+00:00");
        assert_eq!(timestamp(i64::MAX, 0), None);
    }
}
