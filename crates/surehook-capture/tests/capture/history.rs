//! Generates seeded histories out of the oddities that git accepts: legacy modes, encodings, broken identities and dates.

use surehook_testkit::git::Checkout;
use surehook_testkit::rng::SeededRng;

/// An `encoding` header and text for it. The last ones are mislabelled.
const TEXTS: &[(&str, &[u8])] = &[
    ("", b"plain"),
    ("", b"caf\xc3\xa9 \xf0\x9f\x8e\x89"),
    ("", b"caf\xe9\xff"),
    ("Shift_JIS", b"\x93\xfa\x96\x7b\x8c\xea\x95\x5c"),
    ("windows-1250", b"\x8a\xe8"),
    ("EUC-JP", b"\xc6\xfc\xcb\xdc"),
    ("ISO-2022-JP", b"\x1b$B<B>e\x1b(B"),
    ("GBK", b"\xd6\xd0\xce\xc4"),
    ("GB18030", b"\xd6\xd0\x81\x30\x89\x38"),
    ("Big5", b"\xa4\xa4\xa4\xe5"),
    ("EUC-KR", b"\xc7\xd1\xb1\xdb"),
    ("KOI8-R", b"\xf0\xd2\xc9"),
    ("cp1251", b"\xcf\xf0\xe8"),
    ("windows-1252", b"\x93x\x94"),
    ("latin1", b"\xe9"),
    ("ISO8859-2", b"\xb3\xf3d\xbc"),
    ("ISO-8859-9", b"\xfd"),
    ("UTF-8", b"caf\xe9"),
    ("EUC-JP", b"\xe2\x82\xac"),
    ("unknown", b"caf\xc3\xa9"),
];
/// The text that follows the name.
const ADDRESSES: &[&str] = &[" <a@x>", " <a@x>", "<a@x>", "  <>", " < a@x >", " <a@x> <b@x>", " <<a@x>>", " <a@x", ""];
const ZONES: &[&str] = &["+0000", "-0000", "+0545", "-0330", "+1400", "+1", "+0090", "+2500", "+051800"];
const DATES: &[&str] = &["", "0 +0000", "-5 +0000", "5", "5 0100", "007  +0100 x", "soon +0000", "300000000000 +0000"];
const HEADERS: &[&str] =
    &["", "", "gpgsig a\n \n author x <y> 1 +0000\n", "author Second <s@x> 1 +0000\n", "HG:extra a\n"];
const ENDINGS: &[&str] = &["\n", "", "\r\n\r\nbody\r\n", "\n\n\n", "\n\nparent x\n"];
/// `a` sorts first as a file, and between `a.c` and `a0` as a directory.
const NAMES: &[&[u8]] = &[b"a", b"a-b", b"a.c", b"a0", b"new\nline \"x\"", b"\xc3\xa9", b"\xff"];
const MODES: &[&str] = &["100644", "100664", "100600", "100755", "100775", "120000", "160000", "40000", "040000"];

/// A history that grows in a repository.
pub(super) struct History<'a> {
    pub(super) rng: SeededRng,
    pub(super) commits: Vec<String>,
    work: &'a Checkout<'a>,
    blobs: [String; 2],
    trees: Vec<String>,
}

impl<'a> History<'a> {
    pub(super) async fn new(work: &'a Checkout<'a>, seed: u64) -> Self {
        let blobs = [write(work, "blob", b"x").await, write(work, "blob", b"y").await];
        Self {
            rng: SeededRng::new(seed),
            commits: Vec::new(),
            work,
            blobs,
            trees: vec![write(work, "tree", b"").await],
        }
    }

    /// Adds a commit, usually on top of the previous one.
    pub(super) async fn commit(&mut self) {
        let mut raw = format!("tree {}\n", self.tree().await).into_bytes();
        if let Some(previous) = self.commits.last() {
            for nth in 0..*self.rng.pick(&[0, 1, 1, 1, 1, 1, 1, 1, 2, 2, 4]) {
                let parent = if nth == 0 { previous } else { self.rng.pick(&self.commits) };
                raw.extend(format!("parent {parent}\n").bytes());
            }
        }
        let (encoding, text) = TEXTS[self.commits.len() % TEXTS.len()];
        for role in ["author ", "committer "] {
            let name = *self.rng.pick(&[text, text, b"", b" Ada L. "]);
            let date = if self.rng.one_in(3) {
                (*self.rng.pick(DATES)).to_owned()
            } else {
                format!("{} {}", 1_100_000_000 + self.rng.below(4) * 1_000_000_000, self.rng.pick(ZONES))
            };
            raw.extend([role.as_bytes(), name, format!("{} {date}\n", self.rng.pick(ADDRESSES)).as_bytes()].concat());
        }
        if !encoding.is_empty() {
            raw.extend(format!("encoding {encoding}\n").bytes());
        }
        raw.extend(self.rng.pick(HEADERS).bytes());
        if !self.commits.is_empty() && self.rng.one_in(6) {
            // Not a parent in this position.
            raw.extend(format!("parent {}\n", self.rng.pick(&self.commits)).bytes());
        }
        raw.extend([self.rng.pick(&["\n", "\n\n"]).as_bytes(), text, self.rng.pick(ENDINGS).as_bytes()].concat());
        self.commits.push(write(self.work, "commit", &raw).await);
    }

    async fn tree(&mut self) -> String {
        let mut entries = Vec::new();
        for name in NAMES {
            for _ in 0..*self.rng.pick(&[0, 0, 1, 1, 1, 1, 1, 1, 1, 2]) {
                let mode = *self.rng.pick(MODES);
                let (targets, slash) = if mode.ends_with("40000") {
                    (&self.trees[..self.trees.len().min(4)], "/")
                } else {
                    (&self.blobs[..], "")
                };
                let id: gix::ObjectId = self.rng.pick(targets).parse().unwrap();
                entries.push((
                    [name, slash.as_bytes()].concat(),
                    [mode.as_bytes(), b" ", name, b"\0", id.as_slice()].concat(),
                ));
            }
        }
        if !self.rng.one_in(8) {
            entries.sort();
        }
        let raw: Vec<u8> = entries.into_iter().flat_map(|(_, entry)| entry).collect();
        let tree = write(self.work, "tree", &raw).await;
        self.trees.push(tree.clone());
        tree
    }
}

async fn write(work: &Checkout<'_>, kind: &str, raw: &[u8]) -> String {
    work.feed(&["hash-object", "-t", kind, "--literally", "-w", "--stdin"], raw).await
}
