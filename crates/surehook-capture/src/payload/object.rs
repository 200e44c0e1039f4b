//! Parses commits, tags and trees, accepting everything that Git accepts. Pure.

use gix::ObjectId;
use gix::bstr::ByteSlice as _;

/// The author or committer of a commit, as bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Signature<'a> {
    /// Name.
    pub name: &'a [u8],
    /// E-mail address.
    pub email: &'a [u8],
    /// Seconds since 1970.
    pub seconds: i64,
    /// Offset of the zone to UTC in minutes.
    pub zone_minutes: i32,
}

/// A commit, as bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit<'a> {
    /// Its tree.
    pub tree: ObjectId,
    /// Its parents, in order.
    pub parents: Vec<ObjectId>,
    /// The author.
    pub author: Signature<'a>,
    /// The committer.
    pub committer: Signature<'a>,
    /// The value of its `encoding` header.
    pub encoding: Option<&'a [u8]>,
    /// The message.
    pub message: &'a [u8],
}

/// One entry of a tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreeEntry {
    /// File mode.
    pub mode: u32,
    /// Name, as bytes.
    pub name: Vec<u8>,
    /// The object id.
    pub id: ObjectId,
}

impl TreeEntry {
    /// Whether it names another tree.
    pub fn is_tree(&self) -> bool {
        self.mode & 0o170_000 == 0o040_000
    }

    /// The mode as git compares it. Old trees have modes such as 100664, of which only the owner's execute bit counts.
    pub(super) fn canonical_mode(&self) -> u32 {
        match self.mode & 0o170_000 {
            0o100_000 if self.mode & 0o100 == 0 => 0o100_644,
            0o100_000 => 0o100_755,
            kind @ (0o040_000 | 0o120_000) => kind,
            _ => 0o160_000,
        }
    }

    /// Git sorts a directory as if its name ended in a slash.
    pub(super) fn sort_key(&self) -> impl Iterator<Item = u8> {
        self.name.iter().copied().chain(self.is_tree().then_some(b'/'))
    }
}

/// Parses a commit; `None` if its tree or a parent is invalid.
pub fn commit(bytes: &[u8]) -> Option<Commit<'_>> {
    let (mut headers, message) = split(bytes);
    let tree = ObjectId::from_hex(headers.next()?.strip_prefix(b"tree ")?).ok()?;
    // As in git: parents count only right after the tree. Of repeated headers, the last identity and the first encoding count.
    let parents = headers.clone().map_while(|line| line.strip_prefix(b"parent "));
    let parent_id = |digits| ObjectId::from_hex(digits).ok().filter(|id| id.kind() == tree.kind());
    let identity = |key| last_header(bytes, key).and_then(signature).unwrap_or_default();
    Some(Commit {
        tree,
        parents: parents.map(parent_id).collect::<Option<_>>()?,
        author: identity(b"author ".as_slice()),
        committer: identity(b"committer "),
        encoding: headers.find_map(|line| line.strip_prefix(b"encoding ")),
        message,
    })
}

/// The commit time in seconds and its zone in minutes; `None` if the date is missing, malformed or overflows.
pub(super) fn commit_date(bytes: &[u8]) -> Option<(i64, i32)> {
    last_header(bytes, b"committer ").filter(|value| signature(value).is_some()).and_then(date)
}

/// The header lines and the message.
fn split(bytes: &[u8]) -> (impl DoubleEndedIterator<Item = &[u8]> + Clone, &[u8]) {
    let (headers, message) = bytes.split_once_str(b"\n\n").unwrap_or((bytes, b""));
    (headers.split(|byte| *byte == b'\n'), message)
}

fn last_header<'a>(bytes: &'a [u8], key: &[u8]) -> Option<&'a [u8]> {
    split(bytes).0.rev().find_map(|line| line.strip_prefix(key))
}

/// The object that a tag names.
pub fn tag_target(bytes: &[u8]) -> Option<ObjectId> {
    let line = bytes.split(|byte| *byte == b'\n').next()?;
    ObjectId::from_hex(line.strip_prefix(b"object ")?).ok()
}

/// The tagger's time; `None` if it is missing or malformed.
pub(super) fn tag_seconds(bytes: &[u8]) -> Option<i64> {
    last_header(bytes, b"tagger ").and_then(date).map(|(seconds, _)| seconds)
}

/// The entries of a tree; `None` if it is damaged.
pub fn tree(mut bytes: &[u8], kind: gix::hash::Kind) -> Option<Vec<TreeEntry>> {
    let id_bytes = kind.len_in_bytes();
    let mut entries = Vec::new();
    while !bytes.is_empty() {
        let space = bytes.iter().position(|byte| *byte == b' ')?;
        let mode = file_mode(&bytes[..space])?;
        let rest = &bytes[space + 1..];
        let nul = rest.iter().position(|byte| *byte == 0)?;
        let id = rest.get(nul + 1..nul + 1 + id_bytes)?;
        entries.push(TreeEntry { mode, name: rest[..nul].to_vec(), id: ObjectId::try_from(id).ok()? });
        bytes = &rest[nul + 1 + id_bytes..];
    }
    Some(entries)
}

/// Parses octal digits without a sign. As in git, bits that overflow are discarded.
fn file_mode(digits: &[u8]) -> Option<u32> {
    let mode = digits.iter().try_fold(0_u32, |mode, digit| Some((mode << 3) | char::from(*digit).to_digit(8)?));
    mode.filter(|_| !digits.is_empty())
}

/// Splits `Name <email> seconds zone` as git does. The address ends at the first `>`; without one there is no identity.
fn signature(value: &[u8]) -> Option<Signature<'_>> {
    let (name, rest) = value.split_once_str("<")?;
    let (email, _) = rest.split_once_str(">")?;
    let (seconds, zone_minutes) = date(value).unwrap_or_default();
    Some(Signature { name: name.trim_ascii_end(), email, seconds, zone_minutes })
}

/// The date follows the last `>`: unsigned seconds, then a signed zone.
fn date(identity: &[u8]) -> Option<(i64, i32)> {
    let (seconds, rest) = leading_digits(identity.rsplit_once_str(">")?.1.trim_ascii_start())?;
    let (sign, rest) = match rest.trim_ascii_start() {
        [b'+', rest @ ..] => (1, rest),
        [b'-', rest @ ..] => (-1, rest),
        _ => return None,
    };
    let zone: i32 = leading_digits(rest)?.0.parse().unwrap_or(0);
    let zone_minutes = sign * (zone / 100 * 60 + zone % 100);
    Some((seconds.parse().ok()?, zone_minutes))
}

fn leading_digits(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (digits, rest) = bytes.split_at(bytes.iter().take_while(|byte| byte.is_ascii_digit()).count());
    (!digits.is_empty()).then_some((digits.to_str().ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusual_commits_are_parsed() {
        let id = "a".repeat(40);
        let text = format!(
            "tree {id}\nparent {id}\nauthor  <> 5 -0330\ncommitter C <c> 9 +0100\ngpgsig x\n parent nonsense\nencoding latin1\n\nm\0sg\n\nbody"
        );
        let read = commit(text.as_bytes()).unwrap();
        assert_eq!(
            (read.parents.len(), read.message, read.encoding),
            (1, b"m\0sg\n\nbody".as_slice(), Some(b"latin1".as_slice()))
        );
        assert_eq!((read.author.name, read.author.seconds, read.author.zone_minutes), (b"".as_slice(), 5, -210));
        assert_eq!((read.committer.name, read.committer.zone_minutes), (b"C".as_slice(), 60));
        assert_eq!(commit(format!("tree {id}\n").as_bytes()).unwrap().message, b"");
        assert_eq!(commit(b"author x\n\nm"), None);
        assert_eq!(signature(b"nobody"), None);
        assert_eq!(signature(b"> x <"), None);
    }

    #[test]
    fn a_parent_must_have_the_hash_kind_of_the_tree() {
        for (tree, parent) in [(40, 64), (64, 40)] {
            let text = format!("tree {}\nparent {}\n\nm", "a".repeat(tree), "b".repeat(parent));
            assert_eq!(commit(text.as_bytes()), None);
        }
    }

    #[test]
    fn file_modes_are_read_as_git_reads_them() {
        for (mode, expected) in [("7000000100644", Some(0o100_644)), ("+100644", None), ("8", None), ("", None)] {
            let entries = tree(format!("{mode} f\0{}", "a".repeat(20)).as_bytes(), gix::hash::Kind::Sha1);
            assert_eq!(entries.map(|entries| entries[0].mode), expected, "{mode}");
        }
    }

    #[test]
    fn corrupt_trees_are_detected() {
        let mut bytes = b"100644 f\xff\0".to_vec();
        bytes.extend_from_slice(&[7; 20]);
        let entries = tree(&bytes, gix::hash::Kind::Sha1).unwrap();
        assert_eq!((entries[0].name.as_slice(), entries[0].mode), (b"f\xff".as_slice(), 0o100_644));
        bytes.pop();
        assert_eq!(tree(&bytes, gix::hash::Kind::Sha1), None);
        assert_eq!(tree(b"", gix::hash::Kind::Sha1), Some(Vec::new()));
    }
}
