//! Parses reflogs and finds a cursor's position in them.
//!
//! A line is `<old> <new> <name> <email> <seconds> <zone>\t<message>\n`. Apart from the ids, its encoding is unknown. A
//! final line without a newline is still being written and is ignored. A malformed line is skipped.
//!
//! A cursor also stores the hash of the reflog's first line. If the cursor's own line is gone, that hash tells a ref
//! that was deleted and created again from a reflog that gc has shortened. Size and inode cannot, because gc rewrites
//! the file.

use std::io;

use gix::ObjectId;
use sha2::{Digest, Sha256};
pub use surehook_core::model::repositories::cursor::Position;

/// How many bytes are read at once.
pub(crate) const BLOCK_BYTES: usize = 16 * 1024;

/// The person named in a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Name, as bytes.
    pub name: Vec<u8>,
    /// E-mail address, as bytes.
    pub email: Vec<u8>,
}

/// The content of a valid line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// The value before; zeros for a creation.
    pub old: ObjectId,
    /// The value after.
    pub new: ObjectId,
    /// Unix time, by the writer's clock.
    pub seconds: i64,
    /// The person who made the update, if recorded.
    pub identity: Option<Identity>,
}

/// One complete line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The position of its end.
    pub place: Position,
    /// Its content; `None` if it is malformed.
    pub update: Option<Update>,
}

/// The point at which a [`Log`] starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begins {
    /// After the requested position, which may have moved to another offset.
    AfterPlace(Position),
    /// At the first line, because the position was not given or not found.
    AtFirstLine,
}

/// The lines read from a reflog, oldest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// The starting point.
    pub begins: Begins,
    /// The complete lines.
    pub lines: Vec<Line>,
}

/// Bytes that can be read at any offset.
pub trait Source {
    /// Fills `buffer` from `offset`, stopping only at the end of the source. Returns the number of bytes read.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;
}

impl Source for [u8] {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let from = self.len().min(usize::try_from(offset).unwrap_or(usize::MAX));
        let count = buffer.len().min(self.len() - from);
        buffer[..count].copy_from_slice(&self[from..from + count]);
        Ok(count)
    }
}

impl Source for std::fs::File {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        while filled < buffer.len() {
            match std::os::unix::fs::FileExt::read_at(self, &mut buffer[filled..], offset + filled as u64) {
                Ok(0) => break,
                Ok(count) => filled += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }
}

impl Log {
    /// An empty or missing reflog.
    pub const EMPTY: Self = Self { begins: Begins::AfterPlace(Position::START), lines: Vec::new() };

    /// Reads the lines after `position`, or all lines if it cannot be found.
    ///
    /// If the line at that offset has changed, the reflog was rewritten. Rewriting only removes lines, so the position
    /// is the last identical line at or before the old offset. A match is ignored if the reflog now starts with a
    /// different creation in the same second: a script that deletes and recreates a ref can write identical lines.
    pub fn read<S: Source + ?Sized>(source: &S, position: Option<Position>, kind: gix::hash::Kind) -> io::Result<Self> {
        let mut log = Self { begins: Begins::AtFirstLine, lines: Vec::new() };
        let first = first_line(source)?;
        let birth_hash = first.as_deref().map(hash);

        // Usually the cursor's line is where it was, and only the rest is read. Otherwise it is searched by its hash.
        let mut from = 0;
        let mut wanted = None;
        match position {
            Some(found) if is_line_unchanged(source, first.as_deref(), &found, kind)? => {
                log.begins =
                    Begins::AfterPlace(if found.offset == 0 { found } else { Position { birth_hash, ..found } });
                from = found.offset;
            }
            other => wanted = other,
        }

        each_line(source, from, |end, text| {
            let position = Position { offset: end, line_hash: Some(hash(text)), birth_hash };
            if let Some(wanted) = wanted
                && position.line_hash == wanted.line_hash
                && (end <= wanted.offset || log.begins == Begins::AtFirstLine)
                && !is_recreated(first.as_deref(), &wanted, text, kind)
            {
                log.begins = Begins::AfterPlace(position);
                log.lines.clear();
            } else {
                log.lines.push(Line { place: position, update: parse(text, kind) });
            }
        })?;
        Ok(log)
    }
}

/// Whether a reflog of `bytes` bytes ends exactly at `position`, so that all of it is captured.
pub fn is_fully_captured<S: Source + ?Sized>(
    source: &S,
    bytes: u64,
    position: &Position,
    kind: gix::hash::Kind,
) -> io::Result<bool> {
    Ok(bytes == position.offset && is_line_unchanged(source, first_line(source)?.as_deref(), position, kind)?)
}

/// Whether the line that ends at `position` is unchanged.
fn is_line_unchanged<S: Source + ?Sized>(
    source: &S,
    first: Option<&[u8]>,
    position: &Position,
    kind: gix::hash::Kind,
) -> io::Result<bool> {
    let Some(expected) = position.line_hash else { return Ok(position.offset == 0) };
    let line = line_before(source, position.offset)?;
    Ok(line.is_some_and(|line| hash(&line) == expected && !is_recreated(first, position, &line, kind)))
}

/// Whether the reflog starts with a different creation than `position` recorded, dated no earlier than `line`.
fn is_recreated(first: Option<&[u8]>, position: &Position, line: &[u8], kind: gix::hash::Kind) -> bool {
    let (Some(first), Some(birth)) = (first, position.birth_hash) else { return false };
    first != line
        && hash(first) != birth
        && match (parse(first, kind), parse(line, kind)) {
            (Some(first), Some(line)) => first.old.is_null() && first.seconds >= line.seconds,
            _ => false,
        }
}

/// Limits memory use on a file that is not a reflog.
fn bound_line(bytes: usize) -> io::Result<()> {
    const LINE_BYTES_MAX: usize = 4 * 1024 * 1024;
    if bytes <= LINE_BYTES_MAX {
        return Ok(());
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "not a valid reflog: a line is longer than 4 MiB"))
}

/// The text of the first line, if it is complete.
fn first_line<S: Source + ?Sized>(source: &S) -> io::Result<Option<Vec<u8>>> {
    let mut text = vec![0; 512];
    loop {
        let count = source.read_at(0, &mut text)?;
        if let Some(end) = text[..count].iter().position(|byte| *byte == b'\n') {
            text.truncate(end);
            return Ok(Some(text));
        }
        if count < text.len() {
            return Ok(None);
        }
        bound_line(text.len())?;
        text.resize(text.len() * 4, 0);
    }
}

/// The text of the line that ends at this offset, if one does.
fn line_before<S: Source + ?Sized>(source: &S, offset: u64) -> io::Result<Option<Vec<u8>>> {
    let mut window = 1024;

    // Read ever more before the offset, until the start of the line is included.
    loop {
        let from = offset.saturating_sub(window);
        let Ok(length) = usize::try_from(offset - from) else { return Ok(None) };
        let mut text = vec![0; length];
        if length == 0 || source.read_at(from, &mut text)? < length || text.pop() != Some(b'\n') {
            return Ok(None);
        }

        match text.iter().rposition(|byte| *byte == b'\n') {
            Some(before) => return Ok(Some(text.split_off(before + 1))),
            None if from == 0 => return Ok(Some(text)),
            None => {
                bound_line(text.len())?;
                window *= 4;
            }
        }
    }
}

/// Calls `visit` with the end offset and text of each complete line. `from` must be the start of a line.
fn each_line<S: Source + ?Sized>(source: &S, from: u64, mut visit: impl FnMut(u64, &[u8])) -> io::Result<()> {
    let mut block = vec![0; BLOCK_BYTES];
    let mut pending: Vec<u8> = Vec::new();
    let mut offset = from;

    // A line can span blocks, so `pending` keeps its start.
    loop {
        let count = source.read_at(offset, &mut block)?;
        let mut rest = &block[..count];
        let mut consumed = offset;
        while let Some(at) = rest.iter().position(|byte| *byte == b'\n') {
            consumed += at as u64 + 1;
            if pending.is_empty() {
                visit(consumed, &rest[..at]);
            } else {
                pending.extend_from_slice(&rest[..at]);
                visit(consumed, &pending);
                pending.clear();
            }
            rest = &rest[at + 1..];
        }

        pending.extend_from_slice(rest);
        bound_line(pending.len())?;
        offset += count as u64;
        if count < block.len() {
            return Ok(());
        }
    }
}

fn hash(text: &[u8]) -> [u8; 32] {
    Sha256::digest(text).into()
}

/// Parses a line without its newline. Returns `None` if it is malformed or uses another hash kind.
pub fn parse(text: &[u8], kind: gix::hash::Kind) -> Option<Update> {
    let digits = kind.len_in_hex();
    if text.len() < 2 * digits + 2 || text[digits] != b' ' || text[2 * digits + 1] != b' ' {
        return None;
    }
    let old = ObjectId::from_hex(&text[..digits]).ok()?;
    let new = ObjectId::from_hex(&text[digits + 1..2 * digits + 1]).ok()?;
    let rest = &text[2 * digits + 2..];
    // A name or address can contain tabs, so the message starts at the first tab after the address.
    let address_end = rest.iter().position(|byte| *byte == b'>').unwrap_or(0);
    let date_bytes = rest[address_end..].iter().take_while(|byte| **byte != b'\t').count();
    let (identity, seconds) = signature(&rest[..address_end + date_bytes]);
    Some(Update { old, new, seconds: seconds.unwrap_or(0), identity })
}

/// Parses `Name <email> seconds zone` from the right: a name can contain anything but `<`, `>` and newlines.
fn signature(who: &[u8]) -> (Option<Identity>, Option<i64>) {
    let Some(close) = who.iter().rposition(|byte| *byte == b'>') else { return (None, None) };
    let seconds = std::str::from_utf8(&who[close + 1..])
        .ok()
        .and_then(|tail| tail.split_ascii_whitespace().next())
        .and_then(|digits| digits.parse().ok());
    let identity = who[..close].iter().rposition(|byte| *byte == b'<').map(|open| Identity {
        name: who[..open].trim_ascii().to_vec(),
        email: who[open + 1..close].trim_ascii().to_vec(),
    });
    (identity, seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
    const B: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";
    const KIND: gix::hash::Kind = gix::hash::Kind::Sha1;

    fn line(old: &str, new: &str, seconds: u32) -> Vec<u8> {
        format!("{old} {new} Ann <ann@example.org> {seconds} +0100\tpush\n").into_bytes()
    }

    #[test]
    fn a_line_is_parsed() {
        let update = parse(format!("{A} {B} J\u{e9} D <a b> 12 -0330\tx\ty").as_bytes(), KIND).unwrap();
        assert_eq!(update.seconds, 12);
        let identity = update.identity.unwrap();
        assert_eq!((identity.name.as_slice(), identity.email.as_slice()), ("J\u{e9} D".as_bytes(), b"a b".as_slice()));
        let mut latin = format!("{A} {B} ").into_bytes();
        latin.extend_from_slice(b"\xe9ric <e@x> 5 +0000\tm\xff");
        assert_eq!(parse(&latin, KIND).unwrap().identity.unwrap().name, b"\xe9ric");
        assert!(parse(format!("{A} {B} nobody").as_bytes(), KIND).unwrap().identity.is_none());
    }

    #[test]
    fn an_identity_can_contain_tabs() {
        let update = parse(format!("{A} {B} a\tb <c\td> 12 +0000\tby <x> 34").as_bytes(), KIND).unwrap();
        assert_eq!(update.identity, Some(Identity { name: b"a\tb".to_vec(), email: b"c\td".to_vec() }));
        assert_eq!(update.seconds, 12);
    }

    #[test]
    fn malformed_lines_are_skipped() {
        for text in ["", "x", A, &format!("{A} {B}"), &format!("{A}  {B} x"), &format!("{}g {B} x", &A[1..])] {
            assert_eq!(parse(text.as_bytes(), KIND), None, "{text:?}");
        }
        let a = "a".repeat(64);
        let b = "b".repeat(64);
        assert!(parse(format!("{a} {b} n <e> 1 +0000\t").as_bytes(), gix::hash::Kind::Sha256).is_some());
        assert_eq!(parse(format!("{a} {b} n <e> 1 +0000\t").as_bytes(), KIND), None);
    }

    #[test]
    fn an_unterminated_line_is_ignored() {
        let mut bytes = line(A, B, 1);
        bytes.extend_from_slice(&line(B, A, 2));
        bytes.pop();
        let log = Log::read(bytes.as_slice(), Some(Position::START), KIND).unwrap();
        assert_eq!(log.lines.len(), 1);
        assert_eq!(log.begins, Begins::AfterPlace(Position::START));
    }

    #[test]
    fn position_is_found_in_unchanged_and_trimmed_logs() {
        let one = line(A, B, 1);
        let two = line(B, A, 2);
        let three = line(A, B, 3);
        let bytes = [one.clone(), two.clone(), three.clone()].concat();
        let all = Log::read(bytes.as_slice(), None, KIND).unwrap();
        assert_eq!((all.begins, all.lines.len()), (Begins::AtFirstLine, 3));
        let position = all.lines[1].place;
        let after = Log::read(bytes.as_slice(), Some(position), KIND).unwrap();
        assert_eq!((after.begins, after.lines.len()), (Begins::AfterPlace(position), 1));
        let trimmed = [two.clone(), three.clone()].concat();
        let moved = Log::read(trimmed.as_slice(), Some(position), KIND).unwrap();
        let stored = Position { offset: two.len() as u64, birth_hash: position.line_hash, ..position };
        assert_eq!((moved.begins, moved.lines.len()), (Begins::AfterPlace(stored), 1));
        let gone = Log::read(three.as_slice(), Some(position), KIND).unwrap();
        assert_eq!((gone.begins, gone.lines.len()), (Begins::AtFirstLine, 1));
    }

    #[test]
    fn an_identical_line_of_a_recreated_ref_does_not_match() {
        let zeros = "0".repeat(40);
        let original = [line(&zeros, A, 5), line(A, B, 5), line(B, A, 5)].concat();
        let position = Log::read(original.as_slice(), None, KIND).unwrap().lines[2].place;
        let recreated = [line(&zeros, B, 5), line(B, A, 5)].concat();
        let log = Log::read(recreated.as_slice(), Some(position), KIND).unwrap();
        assert_eq!((log.begins, log.lines.len()), (Begins::AtFirstLine, 2));
        // gc has taken a line out of the middle of an old log.
        let thinned = [line(&zeros, A, 5), line(B, A, 5), line(A, B, 6)].concat();
        let log = Log::read(thinned.as_slice(), Some(position), KIND).unwrap();
        assert_eq!(log.lines.len(), 1);
    }

    #[test]
    fn lines_that_span_blocks_are_read_whole() {
        let mut bytes = Vec::new();
        let mut ends = Vec::new();
        for number in 0..40_u32 {
            bytes.extend_from_slice(
                format!("{A} {B} n <e> {number} +0000\t{}\n", "m".repeat(number as usize * 1500)).as_bytes(),
            );
            ends.push(bytes.len() as u64);
        }
        let log = Log::read(bytes.as_slice(), None, KIND).unwrap();
        assert_eq!(log.lines.iter().map(|line| line.place.offset).collect::<Vec<_>>(), ends);
        for line in &log.lines {
            let stored = line_before(bytes.as_slice(), line.place.offset).unwrap().unwrap();
            assert_eq!(line.place.line_hash, Some(hash(&stored)));
        }
    }
}
