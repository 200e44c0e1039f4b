//! Orders the updates of different refs: by the time of their push, and oldest first where that is equal or unknown.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, HashMap, VecDeque};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use gix::ObjectId;
use surehook_git::hooks::records::Attempt;

use super::refs::ref_path;
use super::transitions::Transition;
use crate::payload::objects::Objects;

pub(super) const NANOS_PER_SECOND: i64 = 1_000_000_000;
/// Ref files that were written at most this far apart belong to one push. A file system's clock can be this coarse.
const SAME_PUSH_NS_MAX: i64 = 10_000_000;
/// The most ancestors that are read to order commits with equal times.
const DEPTH_MAX: usize = 100;

/// The uncaptured updates of each ref, oldest first.
pub(super) type Chains = BTreeMap<Vec<u8>, Vec<Step>>;

/// The time of an annotated tag or else of the commit, then the commit's time and the number of its ancestors that are no older.
type Age = (i64, (i64, usize));

/// A ref update, with what is known about its push.
pub(super) struct Step {
    pub(super) transition: Transition,
    /// The hook record that describes it.
    pub(super) attempt: Option<Attempt>,
    /// The Unix time of its push.
    pub(super) time_ns: Option<i64>,
}

impl Step {
    pub(super) fn new(transition: Transition, attempt: Option<Attempt>) -> Self {
        let logged_ns = transition.seconds.map(|seconds| seconds.saturating_mul(NANOS_PER_SECOND));
        Self { time_ns: attempt.map(|attempt| attempt.started_ns).or(logged_ns), transition, attempt }
    }
}

/// Times the last update of each ref by its file, unless a hook recorded it: reflogs have only whole seconds. Blocking.
pub(super) fn add_file_times(git_dir: &Path, chains: &mut Chains) {
    let packed_ns = modified_ns(&git_dir.join("packed-refs"));

    // A file's time belongs to the update only if it agrees with the reflog. A packed ref has no file of its own.
    let mut timed: Vec<(i64, &mut Step)> = Vec::new();
    for (name, chain) in chains {
        let Some(step) = chain.last_mut().filter(|step| step.attempt.is_none() && !step.transition.after.is_null())
        else {
            continue;
        };
        let written_ns = modified_ns(&ref_path(git_dir, name));
        let time_ns = match step.time_ns {
            Some(logged_ns) => written_ns.filter(|time| time.abs_diff(logged_ns) < 2 * NANOS_PER_SECOND.unsigned_abs()),
            None => written_ns.or(packed_ns),
        };
        if let Some(time_ns) = time_ns {
            timed.push((time_ns, step));
        }
    }

    // Files that were written in quick succession belong to one push, and all get the time of its start.
    timed.sort_by_key(|(time_ns, _)| *time_ns);
    let mut started_ns = 0;
    let mut previous_ns = i64::MIN;
    for (time_ns, step) in timed {
        if time_ns.saturating_sub(previous_ns) > SAME_PUSH_NS_MAX {
            started_ns = time_ns;
        }
        previous_ns = time_ns;
        step.time_ns = Some(started_ns);
        step.transition.seconds.get_or_insert(started_ns / NANOS_PER_SECOND);
    }
}

/// The Unix time at which a file was last written.
pub(super) fn modified_ns(path: &Path) -> Option<i64> {
    fs::metadata(path).ok().filter(fs::Metadata::is_file).map(|file| to_nanoseconds(file.mtime(), file.mtime_nsec()))
}

pub(super) fn to_nanoseconds(seconds: i64, nanoseconds: i64) -> i64 {
    seconds.saturating_mul(NANOS_PER_SECOND).saturating_add(nanoseconds)
}

/// Returns a function that gives the age of a ref's value. Blocking.
pub(super) fn ages(repository: &gix::Repository) -> impl FnMut(ObjectId) -> Age {
    let mut objects = Objects::new(repository);
    let mut known = HashMap::new();
    move |value| {
        let tagged = objects.tag_seconds(value).unwrap_or(0);
        let Ok(Some(commit)) = objects.peel(value) else { return (tagged, (0, 0)) };

        // Commits of the same second are ordered by their number of ancestors in that second.
        let (seconds, depth) = *known.entry(commit).or_insert_with(|| {
            let Ok(mut link) = objects.link(commit) else { return (0, 0) };
            let seconds = link.seconds;
            let mut depth = 0;
            while depth < DEPTH_MAX
                && let Some(parent) = link.parents.first().and_then(|parent| objects.link(*parent).ok())
                && parent.seconds >= seconds
            {
                link = parent;
                depth += 1;
            }
            (seconds, depth)
        });

        // A tag is never older than its commit, whatever the tagger's clock showed.
        (tagged.max(seconds), (seconds, depth))
    }
}

/// Orders updates by time, then by the age of their tag or commit, then by name, preserving the order within each ref.
///
/// An update without a time directly precedes the next timed update of its ref, or else comes last. A deletion that
/// makes room for another ref (`a` for `a/b`, or the reverse) comes first.
pub(super) fn merge(chains: Chains, mut age: impl FnMut(ObjectId) -> Age) -> Vec<(Vec<u8>, Step)> {
    let has_creation = |chain: &[Step]| chain.iter().any(|step| step.transition.before.is_null());
    let created: Vec<Vec<u8>> =
        chains.iter().filter(|(_, chain)| has_creation(chain)).map(|(name, _)| name.clone()).collect();

    let mut rest: Vec<(Vec<u8>, VecDeque<Step>)> =
        chains.into_iter().map(|(name, chain)| (name, chain.into())).collect();
    rest.sort_by_cached_key(|(name, _)| version_key(name));

    // Only the next update of each ref competes: by its time, then by the age of its value, then by the ref's name.
    let has_choice = rest.len() > 1;
    let mut head = |index: usize, (name, chain): &(Vec<u8>, VecDeque<Step>)| {
        let after = chain.front()?.transition.after;
        let place = |step: Option<&Step>| {
            let is_first = step.is_some_and(|step| step.transition.after.is_null()) && makes_room(name, &created);
            if is_first { i64::MIN } else { i64::MAX }
        };
        let time_ns = chain.iter().find_map(|step| step.time_ns).unwrap_or_else(|| place(chain.back()));
        let age = if has_choice && !after.is_null() { age(after) } else { (place(chain.front()), (0, 0)) };
        Some(Reverse((time_ns, age, index)))
    };

    // Take the earliest, and let the following update of its ref compete.
    let mut heads: BinaryHeap<_> = rest.iter().enumerate().filter_map(|(index, chain)| head(index, chain)).collect();
    let mut merged = Vec::new();
    while let Some(Reverse((_, _, index))) = heads.pop() {
        let (name, chain) = &mut rest[index];
        merged.extend(chain.pop_front().map(|step| (name.clone(), step)));
        heads.extend(head(index, &rest[index]));
    }
    merged
}

/// Sorts numbers by value, so that `v1.9` precedes `v1.10`, and the tag `v2-rc1` before `v2`.
fn version_key(name: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(name.len() + 8);
    for part in name.chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit()) {
        if part[0].is_ascii_digit() {
            key.extend([b'0', u8::try_from(part.len()).unwrap_or(u8::MAX)]);
        }
        key.extend(part);
    }
    key.extend(name.starts_with(b"refs/tags/").then_some(b'.'));
    key
}

fn makes_room(name: &[u8], created: &[Vec<u8>]) -> bool {
    let directory = [name, b"/"].concat();
    // A parent sorts before its children, but not directly: `a-b` is between `a` and `a/b`.
    let from = created.partition_point(|other| *other < directory);
    let is_created = |parent: &[u8]| created.binary_search_by(|other| other.as_slice().cmp(parent)).is_ok();
    created.get(from).is_some_and(|other| other.starts_with(&directory))
        || (0..name.len()).any(|end| name[end] == b'/' && is_created(&name[..end]))
}
