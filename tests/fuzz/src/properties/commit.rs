//! Git objects. The input is parsed as a commit, a tag and a tree.
//!
//! The product accepts malformed objects that Git accepts and gix rejects, so gix is a reference only where it succeeds.

use gix::bstr::ByteSlice as _;
use gix::objs::{CommitRef, TagRef, TreeRef};

use crate::input::HASH_KINDS;
use crate::payload::object::{self, Commit, Signature, TreeEntry};

pub fn check(input: &[u8]) {
    let (commit, tag_target) = (object::commit(input), object::tag_target(input));
    if let Some(commit) = &commit {
        assert!(commit.parents.iter().all(|id| id.kind() == commit.tree.kind()), "the commit mixes hash kinds");
        assert_eq!(object::commit(&write_commit(commit)).as_ref(), Some(commit), "the commit was not read back");
    }
    for kind in HASH_KINDS {
        if let Ok(expected) = CommitRef::from_bytes(input, kind) {
            compare_commits(commit.as_ref().expect("gix accepts this commit"), &expected);
        }
        if let Ok(expected) = TagRef::from_bytes(input, kind) {
            assert_eq!(tag_target, Some(expected.target()));
        }
        let tree = object::tree(input, kind);
        if let Some(entries) = &tree {
            assert_eq!(object::tree(&write_tree(entries), kind), tree, "the tree was not read back");
        }
        if let Ok(expected) = TreeRef::from_bytes(input, kind) {
            compare_trees(tree, &expected);
        }
    }
}

fn compare_commits(commit: &Commit, expected: &CommitRef) {
    assert_eq!(commit.tree, expected.tree());
    assert_eq!(commit.parents, Vec::from_iter(expected.parents()));
    assert_eq!(commit.message, expected.message);
    if let Some(encoding) = expected.encoding {
        assert_eq!(commit.encoding, Some(&**encoding));
    }
    // Of repeated identities, Git uses the last and gix the first.
    if expected.extra_headers.iter().all(|(name, _)| *name != "author" && *name != "committer") {
        compare_signatures(&commit.author, expected.author);
        compare_signatures(&commit.committer, expected.committer);
    }
}

/// Compares only identities that gix writes back unchanged, since Git and gix repair the others differently.
fn compare_signatures(signature: &Signature, text: &[u8]) {
    let Ok(expected) = gix::actor::SignatureRef::from_bytes(text).map(gix::actor::Signature::from) else { return };
    // gix reads a zone such as +9990, but panics when it writes an offset of 100 hours or more.
    if expected.time.offset.unsigned_abs() >= 100 * 60 * 60 {
        return;
    }
    let mut written = Vec::new();
    if expected.write_to(&mut written).is_err() || written != text {
        return;
    }
    assert_eq!((signature.name, signature.email), (expected.name.trim_ascii_end(), expected.email.as_bytes()));
    // Git shows no date before 1970.
    if expected.time.seconds >= 0 {
        assert_eq!((signature.seconds, signature.zone_minutes), (expected.time.seconds, expected.time.offset / 60));
    }
}

fn compare_trees(entries: Option<Vec<TreeEntry>>, expected: &TreeRef) {
    // Unlike Git, gix reads a missing mode as zero.
    if expected.entries.iter().any(|entry| entry.mode.value() == 0) {
        return;
    }
    let entries = entries.expect("gix accepts this tree");
    assert_eq!(entries.len(), expected.entries.len());
    for (entry, expected) in entries.iter().zip(&expected.entries) {
        assert_eq!((entry.name.as_bstr(), &*entry.id), (expected.filename, expected.oid));
        assert_eq!(entry.is_tree(), expected.mode.is_tree());
    }
}

fn write_commit(commit: &Commit) -> Vec<u8> {
    let mut lines = vec![format!("tree {}", commit.tree).into_bytes()];
    lines.extend(commit.parents.iter().map(|id| format!("parent {id}").into_bytes()));
    lines.extend([write_signature(b"author ", &commit.author), write_signature(b"committer ", &commit.committer)]);
    lines.extend(commit.encoding.map(|encoding| [b"encoding ", encoding].concat()));
    lines.extend([Vec::new(), commit.message.to_vec()]);
    lines.join(&b'\n')
}

fn write_signature(key: &[u8], signature: &Signature) -> Vec<u8> {
    let zone = signature.zone_minutes / 60 * 100 + signature.zone_minutes % 60;
    let date = format!("{} {zone:+05}", signature.seconds);
    [key, signature.name, b" <", signature.email, b"> ", date.as_bytes()].concat()
}

fn write_tree(entries: &[TreeEntry]) -> Vec<u8> {
    let write =
        |entry: &TreeEntry| [format!("{:o} ", entry.mode).as_bytes(), &entry.name, b"\0", entry.id.as_slice()].concat();
    entries.iter().flat_map(write).collect()
}
