//! Reflog lines, and finding a cursor's position again. The input is a reflog.

use gix::bstr::ByteSlice as _;
use gix::hash::Kind;
use gix::refs::file::log::LineRef;

use crate::capture::reflog::{BLOCK_BYTES, Begins, Identity, Line, Log, Position, Update, is_fully_captured, parse};
use crate::input::{HASH_KINDS, choose};

pub fn check(input: &[u8]) {
    let kind = HASH_KINDS[choose(input, HASH_KINDS.len())];
    let lines = read(input, None, kind).lines;
    let texts: Vec<_> = input.lines_with_terminator().filter_map(|line| line.strip_suffix(b"\n")).collect();
    assert_eq!(updates(&lines), Vec::from_iter(texts.iter().map(|text| parse(text, kind))), "lines were split wrongly");

    if let Some(text) = texts.first() {
        agrees_with_gix(text, kind);
        identity_round_trips(text, kind);
        resumes_after_pruning(input, &lines, kind);
    }
    resumes_after_appending(input, &lines, kind);
    // This check is slow, so only some inputs get it.
    if choose(input, 31) == 0 {
        crosses_a_block_boundary(input, &lines, kind);
    }
}

fn agrees_with_gix(text: &[u8], kind: Kind) {
    let Ok(expected) = LineRef::from_bytes(text) else { return };
    let (old, new, signature) = (expected.previous_oid(), expected.new_oid(), expected.signature);
    let update = parse(text, kind);
    assert_eq!(update.is_some(), old.kind() == kind && new.kind() == kind);

    let Some(update) = update else { return };
    assert_eq!((update.old, update.new), (old, new));
    // Git never writes further angle brackets, and readers differ on them.
    if text.iter().take_while(|byte| **byte != b'\t').filter(|byte| b"<>".contains(byte)).count() == 2 {
        let identity =
            Identity { name: signature.name.trim_ascii().into(), email: signature.email.trim_ascii().into() };
        assert_eq!((update.identity, update.seconds), (Some(identity), signature.seconds()));
    }
}

/// Writes a line as Git does when `text` is the name, the address and the message.
fn identity_round_trips(text: &[u8], kind: Kind) {
    let without_brackets = text.replace("<", "").replace(">", "");
    let name = without_brackets.trim_ascii();
    let (old, new) = (kind.null(), kind.empty_tree());
    let line = [format!("{old} {new} ").as_bytes(), name, b" <", name, b"> 17 +0100\t", text].concat();
    let identity = Some(Identity { name: name.into(), email: name.into() });
    assert_eq!(parse(&line, kind), Some(Update { old, new, seconds: 17, identity }), "the identity was not read back");
}

fn resumes_after_appending(input: &[u8], lines: &[Line], kind: Kind) {
    let before = read(&input[..choose(input, input.len() + 1)], None, kind).lines;
    let place = before.last().map_or(Position::START, |line| line.place);
    let after = read(input, Some(place), kind);
    assert_eq!(after.begins, Begins::AfterPlace(place));
    assert_eq!([before, after.lines].concat(), lines, "lines were lost or repeated");

    let length = input.len() as u64;
    assert_eq!(is_fully_captured(input, length, &place, kind).ok(), Some(place.offset == length));
}

/// Removes the first line, as `git reflog expire` does.
fn resumes_after_pruning(input: &[u8], lines: &[Line], kind: Kind) {
    let cursor = choose(input, lines.len());
    let place = lines[cursor].place;
    let log = read(&input[lines[0].place.offset as usize..], Some(place), kind);
    let is_unique = lines.iter().filter(|line| line.place.line_hash == place.line_hash).count() == 1;
    match log.begins {
        Begins::AfterPlace(_) if is_unique => assert_eq!(updates(&log.lines), updates(&lines[cursor + 1..])),
        // Identical lines cannot be told apart.
        Begins::AfterPlace(found) => assert_eq!(found.line_hash, place.line_hash),
        Begins::AtFirstLine => {
            assert_eq!(updates(&log.lines), updates(&lines[1..]));
            let is_creation = |line: &Line| line.update.as_ref().is_some_and(|update| update.old.is_null());
            assert!(cursor == 0 || is_creation(&lines[1]), "the position was lost");
        }
    }
}

fn crosses_a_block_boundary(input: &[u8], lines: &[Line], kind: Kind) {
    let padding = vec![b'x'; BLOCK_BYTES.saturating_sub(choose(input, input.len() + 1))];
    let padded = [&padding[..], b"\n", input].concat();
    let all = read(&padded, None, kind).lines;
    assert_eq!(updates(&all[1..]), updates(lines), "reading depends on block boundaries");
    assert_eq!(read(&padded, Some(all[0].place), kind).lines, all[1..]);
}

fn read(bytes: &[u8], place: Option<Position>, kind: Kind) -> Log {
    Log::read(bytes, place, kind).expect("the input is shorter than the limit on a line")
}

fn updates(lines: &[Line]) -> Vec<Option<Update>> {
    lines.iter().map(|line| line.update.clone()).collect()
}
