//! Renders the native payload, the bytes that every attempt sends. Pure.
//!
//! An oversized payload is shortened and flagged, never dropped. File lists and messages are cut first, then the oldest
//! commits.

use std::io;

use base64::Engine;
use gix::ObjectId;
use surehook_core::model::endpoints::filter::shortened_message;
pub use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_core::model::pushes::payload::{self, OPTIONS_SHORTENED, Person, PushEvent, Repository};
use surehook_core::text::{shortened, text};
use surehook_store::repositories::identity::RepositoryIdentity;
use uuid::Uuid;

use super::facts::{Commit, Facts, Limits};

/// The most push options in a payload.
const OPTIONS_MAX: usize = 100;
const OPTION_BYTES_MAX: usize = 1024;
/// The size of a brief payload. Very long ref names and parent lists can exceed it.
const BRIEF_BYTES_MAX: usize = 4 * 1024;

/// The content of an event, except for its [`Numbers`].
#[derive(Clone, Copy, Debug)]
pub struct Push<'a> {
    /// The repository.
    pub repository_id: Uuid,
    /// The branch that its HEAD names.
    pub default_branch: Option<&'a [u8]>,
    /// Full ref name, as bytes.
    pub name: &'a [u8],
    /// Value before; zeros for a creation.
    pub before: ObjectId,
    /// Value after; zeros for a deletion.
    pub after: ObjectId,
    /// Whether the update bridges a gap in the reflog.
    pub reconstructed: bool,
    /// Its commits and files.
    pub facts: &'a Facts,
    /// The pusher, if known.
    pub pusher: Option<&'a Person>,
    /// The options of the push, as bytes.
    pub push_options: &'a [Vec<u8>],
}

/// The fields that are assigned under the repository's row lock.
#[derive(Clone, Copy, Debug)]
pub struct Numbers<'a> {
    /// The event's id.
    pub event_id: Uuid,
    /// Gap-free number of the event in its repository.
    pub sequence: i64,
    /// Sequence numbers are comparable only within one epoch.
    pub sequence_epoch: Uuid,
    /// The repository's name.
    pub repository_name: &'a str,
}

/// The event id: a version 5 UUID in the repository's namespace, so that capturing an update again gives the same id.
/// The two values are prefixed with their lengths to make the hashed name unambiguous.
pub fn event_id(repository_id: Uuid, name: &[u8], seq: i64, before: ObjectId, after: ObjectId) -> Uuid {
    let mut bytes = seq.to_be_bytes().to_vec();
    for value in [before, after] {
        bytes.push(u8::try_from(value.as_slice().len()).unwrap_or(u8::MAX));
        bytes.extend_from_slice(value.as_slice());
    }
    bytes.extend_from_slice(name);
    Uuid::new_v5(&repository_id, &bytes)
}

/// Renders an event. The same input gives the same bytes.
pub fn render(push: &Push<'_>, numbers: &Numbers<'_>, limits: &Limits) -> Vec<u8> {
    render_with_urls(push, numbers, None, None, limits, Detail::Full)
}

/// How much of its commits and files a payload lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Detail {
    /// As much as [`Limits::payload_bytes_max`] allows.
    Full,
    /// As much as fits into [`BRIEF_BYTES_MAX`].
    Brief,
}

/// Like [`render`], with the URLs of the repository and the id of the pusher's account.
pub(crate) fn render_with_urls(
    push: &Push<'_>,
    numbers: &Numbers<'_>,
    identity: Option<&RepositoryIdentity>,
    pusher_id: Option<i64>,
    limits: &Limits,
    detail: Detail,
) -> Vec<u8> {
    let (levels, last, bytes_max) = match detail {
        Detail::Full => (&LEVELS[..], level(0, 0, 64), limits.payload_bytes_max),
        Detail::Brief => (&BRIEF_LEVELS[..], MINIMAL, limits.payload_bytes_max.min(BRIEF_BYTES_MAX)),
    };
    let event = |level: &Level| PushEvent { pusher_id, ..shorten(push, numbers, identity, level) };
    let fitting = levels.iter().find_map(|level| {
        let mut output = Bounded { bytes: Vec::new(), bytes_max };
        serde_json::to_writer(&mut output, &event(level)).ok().map(|()| output.bytes)
    });
    fitting.unwrap_or_else(|| {
        serde_json::to_vec(&event(&last))
            .unwrap_or_else(|error| unreachable!("strings and numbers always serialise: {error}"))
    })
}

/// Fails at its limit, because escaping can make an oversized payload six times as large as its facts.
struct Bounded {
    bytes: Vec<u8>,
    bytes_max: usize,
}

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + bytes.len() > self.bytes_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// How far a payload is shortened.
struct Level {
    commits_max: usize,
    files_per_commit_max: usize,
    message_bytes_max: usize,
    name_bytes_max: usize,
    options_max: usize,
    option_bytes_max: usize,
}

const fn level(commits_max: usize, files_per_commit_max: usize, message_bytes_max: usize) -> Level {
    Level {
        commits_max,
        files_per_commit_max,
        message_bytes_max,
        name_bytes_max: usize::MAX,
        options_max: OPTIONS_MAX,
        option_bytes_max: OPTION_BYTES_MAX,
    }
}

const LEVELS: [Level; 7] = [
    level(usize::MAX, usize::MAX, usize::MAX),
    level(usize::MAX, 300, 16 * 1024),
    level(usize::MAX, 30, 4 * 1024),
    level(usize::MAX, 0, 1024),
    level(100, 0, 256),
    level(30, 0, 256),
    level(5, 0, 128),
];
const BRIEF_LEVELS: [Level; 3] = [level(10, 30, 1024), level(5, 0, 256), level(1, 0, 128)];
const MINIMAL: Level = Level { name_bytes_max: 64, options_max: 10, option_bytes_max: 64, ..level(1, 0, 64) };

fn shorten(push: &Push<'_>, numbers: &Numbers<'_>, identity: Option<&RepositoryIdentity>, level: &Level) -> PushEvent {
    let facts = push.facts;
    let from = facts.commits.len().saturating_sub(level.commits_max);
    let commits = &facts.commits[from..];
    let is_utf8 = std::str::from_utf8(push.name).is_ok();
    let mut incomplete = facts.incomplete.clone();
    let option = |bytes: &Vec<u8>| shortened(&text(bytes), level.option_bytes_max).0.to_owned();
    let options = push.push_options;
    if options.len() > level.options_max || options.iter().any(|option| option.len() > level.option_bytes_max) {
        incomplete.push(OPTIONS_SHORTENED.into());
    }
    PushEvent {
        event_type: EVENT_TYPE.into(),
        event_id: numbers.event_id,
        sequence: numbers.sequence,
        sequence_epoch: numbers.sequence_epoch,
        repository: Repository {
            id: push.repository_id,
            name: numbers.repository_name.into(),
            default_branch: push.default_branch.map(text),
            web_url: identity.map(|identity| identity.web_url.clone()),
            clone_url: identity.map(|identity| identity.clone_url.clone()),
            ssh_url: identity.and_then(|identity| identity.ssh_url.clone()),
        },
        name: text(push.name),
        ref_base64: (!is_utf8).then(|| base64::engine::general_purpose::STANDARD.encode(push.name)),
        before: push.before.to_string(),
        after: push.after.to_string(),
        created: push.before.is_null(),
        deleted: push.after.is_null(),
        forced: facts.forced,
        reconstructed: push.reconstructed,
        incomplete,
        total_commits: facts.total_commits,
        commits_truncated: facts.total_commits > commits.len() as u64,
        commits: commits.iter().map(|commit| body(commit, level)).collect(),
        head_commit: facts.head_commit.as_ref().map(|commit| body(commit, level)),
        pusher: push.pusher.map(|pusher| person(pusher, level)),
        pusher_id: None,
        push_options: options.iter().take(level.options_max).map(option).collect(),
    }
}

fn person(person: &Person, level: &Level) -> Person {
    let short = |field: &String| shortened(field, level.name_bytes_max).0.to_owned();
    Person { name: short(&person.name), email: person.email.as_ref().map(short) }
}

fn body(commit: &Commit, level: &Level) -> payload::Commit {
    let (message, shortened_now) = shortened_message(&commit.message, level.message_bytes_max);
    let mut left = level.files_per_commit_max;
    let mut cut_now = false;
    let mut take = |paths: &[String]| {
        let count = paths.len().min(left);
        left -= count;
        cut_now |= count < paths.len();
        paths[..count].to_vec()
    };
    let added = take(&commit.added);
    let removed = take(&commit.removed);
    let modified = take(&commit.modified);
    payload::Commit {
        id: commit.id.to_string(),
        tree_id: commit.tree.to_string(),
        // An octopus merge can have thousands of parents.
        parents: commit.parents.iter().take(100).map(ToString::to_string).collect(),
        message,
        message_truncated: commit.message_truncated || shortened_now,
        timestamp: commit.timestamp.clone(),
        author: person(&commit.author, level),
        committer: person(&commit.committer, level),
        added,
        removed,
        modified,
        files_truncated: commit.files_truncated || cut_now,
        pushed_before: commit.is_pushed_before,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commit(number: u8, message_bytes: usize, files: usize) -> Commit {
        let person = Person { name: "é\0".into(), email: Some(String::new()) };
        Commit {
            id: ObjectId::from_bytes_or_panic(&[number; 20]),
            tree: ObjectId::from_bytes_or_panic(&[7; 20]),
            parents: Vec::new(),
            message: "m".repeat(message_bytes),
            message_truncated: false,
            timestamp: None,
            author: person.clone(),
            committer: person,
            added: (0..files).map(|number| format!("folder/{number}")).collect(),
            removed: Vec::new(),
            modified: Vec::new(),
            files_truncated: false,
            is_pushed_before: false,
        }
    }

    fn rendered(facts: &Facts, name: &[u8]) -> (usize, serde_json::Value) {
        let id = ObjectId::from_bytes_or_panic(&[1; 20]);
        let push = Push {
            repository_id: Uuid::nil(),
            default_branch: Some(b"main"),
            name,
            before: id.kind().null(),
            after: id,
            reconstructed: false,
            facts,
            pusher: None,
            push_options: &[b"a\xff".to_vec()],
        };
        let numbers =
            Numbers { event_id: Uuid::nil(), sequence: 1, sequence_epoch: Uuid::nil(), repository_name: "team/app" };
        let bytes = render(&push, &numbers, &Limits::default());
        (bytes.len(), serde_json::from_slice(&bytes).unwrap())
    }

    #[test]
    fn oversized_payloads_are_truncated_and_flagged() {
        for (count, message, files) in
            [(1, 10, 3), (100, 60_000, 3000), (100, 8_000, 0), (3, 10, 40_000), (100, 900, 100)]
        {
            let commits: Vec<_> = (0..count).map(|number| commit(number, message, files)).collect();
            let facts =
                Facts { total_commits: 2000, head_commit: commits.last().cloned(), commits, ..Facts::default() };
            let (bytes, event) = rendered(&facts, b"refs/heads/main");
            assert!(bytes <= 1024 * 1024, "{bytes} bytes");
            let shown = event["commits"].as_array().unwrap();
            assert_eq!(event["total_commits"], 2000);
            assert_eq!(event["commits_truncated"], true);
            assert_eq!(shown.last().unwrap()["id"], facts.commits.last().unwrap().id.to_string());
            let last = shown.last().unwrap();
            assert_eq!(last["message_truncated"] == true, last["message"].as_str().unwrap().len() < message);
            assert_eq!(last["files_truncated"] == true, last["added"].as_array().unwrap().len() < files);
            assert_eq!(event["head_commit"]["id"], last["id"]);
        }
    }

    #[test]
    fn a_name_that_is_not_utf8_is_also_given_in_base64() {
        let (_, event) = rendered(&Facts::default(), b"refs/heads/caf\xe9");
        assert_eq!(event["ref"], "refs/heads/caf\u{fffd}");
        assert_eq!(event["ref_base64"], "cmVmcy9oZWFkcy9jYWbp");
        assert_eq!(event["push_options"][0], "a\u{fffd}");
        assert_eq!(rendered(&Facts::default(), b"refs/heads/x").1.get("ref_base64"), None);
    }

    #[test]
    fn event_ids_are_deterministic_and_depend_on_every_input() {
        let a = ObjectId::from_bytes_or_panic(&[1; 20]);
        let b = ObjectId::from_bytes_or_panic(&[2; 20]);
        let id = |name: &[u8], seq, before, after| event_id(Uuid::nil(), name, seq, before, after);
        let first = id(b"refs/heads/x", 1, a, b);
        assert_eq!(first, id(b"refs/heads/x", 1, a, b));
        for other in [id(b"refs/heads/y", 1, a, b), id(b"refs/heads/x", 2, a, b), id(b"refs/heads/x", 1, b, a)] {
            assert_ne!(first, other);
        }
        assert_ne!(first, event_id(Uuid::max(), b"refs/heads/x", 1, a, b));
        assert_eq!(first.get_version_num(), 5);
    }
}
