//! Loose and packed refs. The input is written to a repository both as `packed-refs` and as one loose ref.

use std::collections::BTreeMap;
use std::fs;

use gix::ObjectId;
use gix::hash::Kind;
use gix::refs::{Target, file, packed};
use tempfile::TempDir;

use crate::capture::refs::{RefState, Refs, read_some};
use crate::input::HASH_KINDS;

const LOOSE: &str = "refs/loose";
const FILE_NAME_BYTES_MAX: usize = 255;

thread_local! {
    static GIT_DIR: TempDir = {
        // In memory, because every execution rewrites its files.
        let directory = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).expect("cannot create a directory");
        fs::create_dir(directory.path().join("refs")).expect("cannot create refs/");
        directory
    };
}

pub fn check(input: &[u8]) {
    let git_dir = GIT_DIR.with(|directory| directory.path().to_owned());
    for name in ["packed-refs", LOOSE] {
        fs::write(git_dir.join(name), input).expect("cannot write the input");
    }
    for kind in HASH_KINDS {
        let refs = Refs::read(&git_dir, kind);
        for (name, state) in read_some(&git_dir, kind, refs.names().chain([b"refs/other".as_slice()])) {
            // Like Git, the product lists such a packed ref but cannot look it up. It must not look deleted.
            let is_unreadable = exceeds_file_name_limit(name) && matches!(state, RefState::Unknown(_));
            if !is_unreadable {
                assert_eq!(state, refs.state(name), "reading one ref and reading all refs disagree");
            }
            assert_ne!(state, RefState::Value(kind.null()), "a damaged ref looks deleted");
        }
        check_loose(input, refs.state(LOOSE.as_bytes()), kind);
        check_packed(input, &refs, kind);
    }
}

fn exceeds_file_name_limit(name: &[u8]) -> bool {
    name.split(|byte| *byte == b'/').any(|component| component.len() > FILE_NAME_BYTES_MAX)
}

fn check_loose(input: &[u8], state: RefState, kind: Kind) {
    let name = LOOSE.try_into().expect("the name is valid");
    let expected = file::loose::Reference::try_from_path(name, input, kind).ok().map(|reference| reference.target);
    match (state, expected) {
        (RefState::Value(id), expected) => assert_eq!(Some(Target::Object(id)), expected),
        // The target of a symbolic ref is not validated, because it is never followed.
        (RefState::Symbolic, Some(Target::Symbolic(_)) | None) | (RefState::Unknown(_), None) => {}
        // Unlike Git, gix accepts a null id, and text directly after the id.
        (RefState::Unknown(_), Some(Target::Object(id))) => {
            assert!(id.is_null() || input.get(kind.len_in_hex()).is_some_and(|byte| !byte.is_ascii_whitespace()));
        }
        (state, expected) => panic!("the loose ref is {state:?}, but gix reads {expected:?}"),
    }
}

fn check_packed(input: &[u8], refs: &Refs, kind: Kind) {
    if input.last().is_some_and(|byte| *byte != b'\n') {
        assert!(refs.doubt_of_all().is_some(), "the refs missing from a truncated file look deleted");
    } else if let Some(mut expected) = parse_with_gix(input, kind) {
        expected.retain(|name, id| name.starts_with(b"refs/") && *name != LOOSE.as_bytes() && !id.is_null());
        let values = refs.names().filter_map(|name| match refs.state(name) {
            RefState::Value(id) if name != LOOSE.as_bytes() => Some((name, id)),
            _ => None,
        });
        assert_eq!(BTreeMap::from_iter(values), expected, "gix disagrees");
    }
}

fn parse_with_gix(input: &[u8], kind: Kind) -> Option<BTreeMap<&[u8], ObjectId>> {
    let entries = packed::Iter::new(input, kind).ok()?;
    entries.map(|entry| entry.ok().map(|entry| (&**entry.name.as_bstr(), entry.target()))).collect()
}
