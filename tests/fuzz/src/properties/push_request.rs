//! The head of a push request.
//!
//! The input is parsed as it is, and also as text with one packet on each line, which keeps the lengths valid under
//! mutation. There an empty line is a flush packet, `|` is NUL and `$` is a newline.

use gix::ObjectId;
use gix::bstr::{BString, ByteSlice as _};

use super::pktline::decode_with_gix;
use crate::git::pktline::{FLUSH, Packet, packet};
use crate::git::push_request::{Framing, HeadError, HeadLimits, HeadParser, Progress, PushHead};
use crate::input::{choose, chunks};

/// Small enough for the fuzzer to exceed each one.
const LIMITS: HeadLimits = HeadLimits { refs_max: 3, name_bytes_max: 40, option_bytes_max: 40, bytes_max: 1000 };

pub fn check(input: &[u8]) {
    let allow_blind_deletions = choose(input, 3) == 0;
    for body in [input, &frame(input)] {
        let parsed = parse(&[body], allow_blind_deletions);
        assert_eq!(parsed, parse(&chunks(body), allow_blind_deletions), "parsing depends on chunking");

        let Ok((progress, head, branches)) = parsed else { continue };
        check_limits(&head, allow_blind_deletions);
        assert!(branches.iter().all(|name| !head.updates[name.as_slice()].is_null()), "a deleted branch is listed");
        if let Some(expected) = parse_as_git(&decode_with_gix(body).0) {
            assert_eq!((progress, head), (Progress::Complete, expected), "Git would read another request");
        }
    }
}

fn frame(text: &[u8]) -> Vec<u8> {
    let encode = |line: &[u8]| match line {
        [] => FLUSH.into(),
        _ => packet(&line.replace("|", "\0").replace("$", "\n")),
    };
    text.split_str("\n").map(encode).collect::<Vec<_>>().concat()
}

fn parse(chunks: &[&[u8]], allow_blind_deletions: bool) -> Result<(Progress, PushHead, Vec<BString>), HeadError> {
    let mut parser = HeadParser::new(LIMITS).allow_blind_deletions(allow_blind_deletions);
    let progress = chunks.iter().try_fold(Progress::Reading, |_, chunk| parser.push(chunk))?;
    Ok((progress, parser.head().clone(), parser.take_branches()))
}

fn check_limits(head: &PushHead, allow_blind_deletions: bool) {
    assert!(head.commands <= LIMITS.refs_max);
    assert!(head.updates.iter().all(|(name, new)| new.is_null() || name.len() <= LIMITS.name_bytes_max));
    assert!(head.options.iter().map(|option| option.len() + 1).sum::<usize>() <= LIMITS.option_bytes_max);
    assert!(allow_blind_deletions || head.deleted.len() == head.updates.values().filter(|new| new.is_null()).count());
}

/// A model of `git receive-pack`, which gix does not implement. Returns `None` where Git would fail or wait for more.
fn parse_as_git(packets: &[Packet]) -> Option<PushHead> {
    let mut packets = packets.iter();
    let (mut head, mut has_options) = (PushHead::default(), false);
    for line in section(&mut packets)?.into_iter().filter(|line| !line.starts_with(b"shallow ")) {
        let (command, capabilities) = line.split_once_str("\0").unwrap_or((line, b""));
        if requests(capabilities, b"side-band-64k") {
            head.framing = Framing::SideBand;
        }
        has_options |= requests(capabilities, b"push-options");

        let (old, rest) = leading_id(command)?;
        let (new, name) = leading_id(rest)?;
        head.commands += 1;
        head.updates.insert(name.to_vec(), new);
        head.deleted.extend((new.is_null() && !old.is_null()).then_some(old));
    }
    if has_options {
        head.options = section(&mut packets)?.into_iter().map(|line| until_nul(line).to_vec()).collect();
    }
    Some(head)
}

/// The lines before the next special packet, each without one final newline.
fn section<'a>(packets: &mut impl Iterator<Item = &'a Packet>) -> Option<Vec<&'a [u8]>> {
    let mut lines = Vec::new();
    while let Packet::Data(line) = packets.next()? {
        lines.push(line.strip_suffix(b"\n").unwrap_or(line));
    }
    Some(lines)
}

fn requests(capabilities: &[u8], name: &[u8]) -> bool {
    let mut words = until_nul(capabilities).split(|byte| b" \t\r\n".contains(byte));
    words.any(|word| matches!(word.strip_prefix(name), Some([] | [b'=', ..])))
}

fn leading_id(text: &[u8]) -> Option<(ObjectId, &[u8])> {
    let (digits, rest) = text.split_once_str(" ")?;
    Some((ObjectId::from_hex(digits).ok()?, rest))
}

fn until_nul(text: &[u8]) -> &[u8] {
    text.split_once_str("\0").map_or(text, |(before, _)| before)
}
