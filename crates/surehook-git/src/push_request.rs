//! Parses the head of a push request: the commands, capabilities and push options before the packfile. Pure.
//!
//! The parser observes the bytes on their way to Git, to learn the framing of the response and the details for the
//! event. See "Pushing Data To a Server" in gitprotocol-pack(5).

use std::collections::HashMap;

use gix::ObjectId;
use gix::bstr::BString;

use super::pktline::{Decoder, Packet};

/// The average name length allowed in the largest push. All names stay in memory until it is captured.
const NAME_BYTES_EACH: usize = 256;

/// Limits on the head of a push.
#[derive(Clone, Copy, Debug)]
pub struct HeadLimits {
    /// Most ref updates in one push.
    pub refs_max: usize,
    /// Longest name of a ref, in bytes.
    pub name_bytes_max: usize,
    /// Most bytes of push options, all together.
    pub option_bytes_max: usize,
    /// Most bytes of the whole head, including `shallow` lines, which Git also keeps in memory.
    pub bytes_max: usize,
}

/// Why the head of a push is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadError {
    /// More commands than [`HeadLimits::refs_max`].
    #[error("too many refs in one push")]
    TooManyRefs,
    /// Longer than [`HeadLimits::name_bytes_max`].
    #[error("a ref name is too long")]
    NameTooLong,
    /// More than [`HeadLimits::option_bytes_max`].
    #[error("the push options are too long")]
    OptionsTooLong,
    /// A deletion has no old value, because the client did not see the ref. Git would delete it unconditionally,
    /// together with any concurrent update and its reflog.
    #[error("a deletion does not specify the ref's old value")]
    BlindDeletion,
    /// Longer than [`HeadLimits::bytes_max`].
    #[error("the commands are too long")]
    TooLong,
    /// The commands are in a push certificate. That capability is not advertised, and this parser cannot read them.
    #[error("the push is signed")]
    Signed,
    /// The body does not start with commands for distinct refs.
    #[error("the request is not a push")]
    NotAPush,
}

/// The parsed head of a push.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushHead {
    /// The framing of the response.
    pub framing: Framing,
    /// How many ref updates the client asked for.
    pub commands: usize,
    /// The requested value of each ref; zeros for a deletion.
    pub updates: HashMap<Vec<u8>, ObjectId>,
    /// The old values that the client gave for deleted refs.
    pub deleted: Vec<ObjectId>,
    /// The push options in their order, as bytes.
    pub options: Vec<Vec<u8>>,
}

/// How Git frames its response to a push.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Framing {
    /// Only the report, with no channel for messages.
    #[default]
    Plain,
    /// Packets with a band in their first byte.
    SideBand,
}

/// An incremental parser. It buffers one packet, the ref names and the options.
#[derive(Debug)]
pub struct HeadParser {
    decoder: Decoder,
    section: Section,
    head: PushHead,
    bytes: usize,
    name_bytes: usize,
    option_bytes: usize,
    has_options: bool,
    limits: HeadLimits,
    allows_blind_deletions: bool,
    branches: Vec<BString>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Section {
    Commands,
    Options,
    Pack,
}

/// The state of the parser after a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The head is incomplete.
    Reading,
    /// The head is complete: all that follows is the packfile.
    Complete,
}

impl HeadParser {
    /// A parser at the first byte of the body.
    #[must_use]
    pub fn new(limits: HeadLimits) -> Self {
        Self {
            decoder: Decoder::default(),
            section: Section::Commands,
            head: PushHead::default(),
            bytes: 0,
            name_bytes: 0,
            option_bytes: 0,
            has_options: false,
            limits,
            allows_blind_deletions: false,
            branches: Vec::new(),
        }
    }

    /// Whether to accept deletions that name no old value, which git sends for a ref that it did not see. They are safe
    /// only if the caller locks the ref and captures it first.
    pub fn allow_blind_deletions(self, allows_blind_deletions: bool) -> Self {
        Self { allows_blind_deletions, ..self }
    }

    /// Takes the full names of the branches that the push creates or updates, in the client's order.
    pub fn take_branches(&mut self) -> Vec<BString> {
        std::mem::take(&mut self.branches)
    }

    /// Reads the next piece of the body. After [`Progress::Complete`] further pieces are ignored.
    ///
    /// # Errors
    /// The push must be refused; nothing of this piece may reach git.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Progress, HeadError> {
        if self.section == Section::Pack {
            return Ok(Progress::Complete);
        }
        self.decoder.push(bytes);
        while self.section != Section::Pack {
            match self.decoder.next().map_err(|_| HeadError::NotAPush)? {
                Some(packet) => self.take(&packet)?,
                None => return Ok(Progress::Reading),
            }
        }
        // The rest is the beginning of the pack, which this parser has no use for.
        let _ = self.decoder.take_rest();
        Ok(Progress::Complete)
    }

    /// What is known so far.
    #[must_use]
    pub fn head(&self) -> &PushHead {
        &self.head
    }

    fn take(&mut self, packet: &Packet) -> Result<(), HeadError> {
        let line = match packet {
            Packet::Data(line) => line,
            Packet::Flush => {
                self.section = match self.section {
                    Section::Commands if self.has_options => Section::Options,
                    _ => Section::Pack,
                };
                return Ok(());
            }
            Packet::Delimiter | Packet::ResponseEnd => return Err(HeadError::NotAPush),
        };
        // Count the four-byte length header too.
        self.bytes += 4 + line.len();
        if self.bytes > self.limits.bytes_max {
            return Err(HeadError::TooLong);
        }
        // Git removes one newline and no other whitespace.
        let line = line.strip_suffix(b"\n").unwrap_or(line);
        match self.section {
            Section::Commands => self.take_command(line),
            Section::Options => self.take_option(line),
            Section::Pack => Ok(()),
        }
    }

    fn take_command(&mut self, line: &[u8]) -> Result<(), HeadError> {
        if line.starts_with(b"shallow ") {
            return Ok(());
        }
        // Git reads the capabilities up to the next NUL.
        let mut parts = line.split(|byte| *byte == 0);
        let command = parts.next().unwrap_or_default();
        if let Some(capabilities) = parts.next() {
            self.take_capabilities(capabilities);
        }
        if command == b"push-cert" {
            return Err(HeadError::Signed);
        }
        self.note_command(command)
    }

    fn note_command(&mut self, command: &[u8]) -> Result<(), HeadError> {
        self.head.commands += 1;
        let mut words = command.splitn(3, |byte| *byte == b' ');
        if let (Some(old), Some(new), Some(name)) = (words.next(), words.next(), words.next()) {
            let new = ObjectId::from_hex(new).map_err(|_| HeadError::NotAPush)?;
            // An existing ref can be deleted even if its name is too long.
            if name.len() > self.limits.name_bytes_max && !new.is_null() {
                return Err(HeadError::NameTooLong);
            }
            self.name_bytes += name.len();
            if self.name_bytes > self.limits.refs_max * NAME_BYTES_EACH {
                return Err(HeadError::TooManyRefs);
            }
            if new.is_null() {
                match ObjectId::from_hex(old) {
                    Ok(old) if !old.is_null() => self.head.deleted.push(old),
                    Ok(_) if self.allows_blind_deletions => {}
                    _ => return Err(HeadError::BlindDeletion),
                }
            } else if name.starts_with(b"refs/heads/") {
                self.branches.push(name.into());
            }
            if self.head.updates.insert(name.to_vec(), new).is_some() {
                return Err(HeadError::NotAPush);
            }
        }
        if self.head.commands > self.limits.refs_max { Err(HeadError::TooManyRefs) } else { Ok(()) }
    }

    fn take_capabilities(&mut self, list: &[u8]) {
        for capability in list.split(|byte| b" \t\r\n".contains(byte)) {
            // Git accepts a value on any capability.
            match before(capability, b'=') {
                b"side-band-64k" => self.head.framing = Framing::SideBand,
                b"push-options" => self.has_options = true,
                _ => {}
            }
        }
    }

    fn take_option(&mut self, line: &[u8]) -> Result<(), HeadError> {
        // Git passes options to hooks as C strings.
        let option = before(line, 0);
        // An empty option costs memory too.
        self.option_bytes += option.len() + 1;
        if self.option_bytes > self.limits.option_bytes_max {
            return Err(HeadError::OptionsTooLong);
        }
        self.head.options.push(option.to_vec());
        Ok(())
    }
}

/// The text before the first `delimiter`, or all of it.
fn before(text: &[u8], delimiter: u8) -> &[u8] {
    text.split(|byte| *byte == delimiter).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::pktline::{FLUSH, packet};
    use super::*;

    const LIMITS: HeadLimits = HeadLimits { refs_max: 3, name_bytes_max: 30, option_bytes_max: 20, bytes_max: 2000 };
    const OLD_NEW: &str = "0000000000000000000000000000000000000000 1111111111111111111111111111111111111111";

    fn command(name: &str, capabilities: &str) -> Vec<u8> {
        packet(format!("{OLD_NEW} {name}\0{capabilities}").as_bytes()).to_vec()
    }

    fn read(body: &[u8], cut: usize) -> Result<(Progress, PushHead), HeadError> {
        let mut parser = HeadParser::new(LIMITS);
        let mut progress = Progress::Reading;
        for piece in body.chunks(cut) {
            progress = parser.push(piece)?;
        }
        Ok((progress, parser.head().clone()))
    }

    #[test]
    fn push_options_parse_at_any_chunk_boundary() {
        let body = [
            packet(b"shallow 1111111111111111111111111111111111111111").to_vec(),
            command("refs/heads/a", " report-status side-band-64k push-options agent=git/2"),
            packet(format!("{OLD_NEW} refs/heads/b").as_bytes()).to_vec(),
            FLUSH.to_vec(),
            packet(b"ci.skip").to_vec(),
            packet(b"x=\xff").to_vec(),
            FLUSH.to_vec(),
            b"PACK and so on".to_vec(),
        ]
        .concat();
        for cut in [1, 2, 3, 7, 64, 4096] {
            let (progress, head) = read(&body, cut).unwrap();
            assert_eq!(progress, Progress::Complete);
            assert_eq!(head.framing, Framing::SideBand);
            assert_eq!(head.commands, 2);
            assert_eq!(head.options, [b"ci.skip".to_vec(), b"x=\xff".to_vec()]);
        }
    }

    #[test]
    fn plain_and_incomplete_requests_are_recognized() {
        let body = [command("refs/heads/a", "report-status"), FLUSH.to_vec(), b"PACK".to_vec()].concat();
        let head = read(&body, 5).unwrap().1;
        assert_eq!((head.commands, head.framing, head.options.len()), (1, Framing::Plain, 0));
        let one = ObjectId::from_hex(&b"1".repeat(40)).unwrap();
        assert_eq!(head.updates, HashMap::from([(b"refs/heads/a".to_vec(), one)]));
        assert_eq!(read(&body[..20], 5).unwrap().0, Progress::Reading);
    }

    #[test]
    fn a_deletion_records_its_old_value() {
        let delete = OLD_NEW.split(' ').rev().collect::<Vec<_>>().join(" ");
        let body =
            [command("refs/heads/a", ""), packet(format!("{delete} refs/heads/b").as_bytes()).to_vec(), FLUSH.to_vec()];
        let head = read(&body.concat(), 11).unwrap().1;
        assert!(head.updates[&b"refs/heads/b"[..]].is_null());
        assert_eq!(head.deleted, [ObjectId::from_hex(&b"1".repeat(40)).unwrap()]);
    }

    #[test]
    fn a_deletion_without_a_value_is_refused() {
        for nothing in ["0".repeat(40), "0".repeat(64)] {
            let blind = packet(format!("{nothing} {nothing} refs/heads/b").as_bytes()).to_vec();
            let body = [command("refs/heads/a", " side-band-64k"), blind, FLUSH.to_vec()].concat();
            for cut in [1, 7, 4096] {
                assert_eq!(read(&body, cut), Err(HeadError::BlindDeletion));
            }
        }
    }

    #[test]
    fn requests_over_a_limit_are_rejected() {
        let many = [command("refs/heads/a", ""), packet(OLD_NEW.as_bytes()).repeat(3), FLUSH.to_vec()].concat();
        assert_eq!(read(&many, 4096), Err(HeadError::TooManyRefs));
        let long = [command(&"r".repeat(31), ""), FLUSH.to_vec()].concat();
        assert_eq!(read(&long, 4096), Err(HeadError::NameTooLong));
        let options = [command("r", "push-options"), FLUSH.to_vec(), packet(&[b'o'; 30]).to_vec()].concat();
        assert_eq!(read(&options, 4096), Err(HeadError::OptionsTooLong));
        assert_eq!(read(b"GET / HTTP", 4096), Err(HeadError::NotAPush));
    }

    #[test]
    fn a_signed_push_is_refused() {
        for beginning in [&b"push-cert\0side-band-64k"[..], b"push-cert", b"push-cert\n"] {
            let hidden = format!("\n{OLD_NEW} refs/heads/a\n");
            let body = [packet(beginning), packet(hidden.as_bytes()), packet(b"push-cert-end\n")].concat();
            assert_eq!(read(&body, 9), Err(HeadError::Signed));
        }
    }

    #[test]
    fn capabilities_are_delimited_as_in_git() {
        let body = [command("refs/heads/a", " side-band-64k\0 push-options"), FLUSH.to_vec()].concat();
        assert_eq!(read(&body, 9).unwrap().0, Progress::Complete, "git does not wait for options, and goes on");
    }

    #[test]
    fn request_data_that_git_buffers_is_limited() {
        let shallow = packet(b"shallow 1111111111111111111111111111111111111111");
        assert!(read(&shallow.repeat(30), 64).is_ok());
        assert_eq!(read(&shallow.repeat(40), 64), Err(HeadError::TooLong));
    }

    #[test]
    fn a_capability_with_a_value_is_still_requested() {
        let commands = [command("refs/heads/a", "side-band-64k=1 push-options=1"), FLUSH.to_vec()].concat();
        assert_eq!(read(&commands, 9).unwrap().1.framing, Framing::SideBand);
        assert_eq!(read(&[commands, packet(&[b'o'; 30]).to_vec()].concat(), 9), Err(HeadError::OptionsTooLong));
    }

    #[test]
    fn trailing_whitespace_is_part_of_a_ref_name() {
        for (sent, name) in [("refs/a\n", "refs/a"), ("refs/a \n", "refs/a "), ("refs/a\n\0atomic", "refs/a\n")] {
            let head = read(&packet(format!("{OLD_NEW} {sent}").as_bytes()), 9).unwrap().1;
            assert_eq!(Vec::from_iter(head.updates.into_keys()), [name.as_bytes()]);
        }
    }

    #[test]
    fn an_option_ends_at_nul() {
        let body = [command("refs/heads/a", "push-options"), FLUSH.to_vec(), packet(b"ci.skip\0x\n").to_vec()].concat();
        assert_eq!(read(&body, 9).unwrap().1.options, [b"ci.skip"]);
    }

    proptest! {
        #[test]
        fn arbitrary_input_never_panics(body in prop::collection::vec(any::<u8>(), 0..400), cut in 1_usize..40) {
            let _ = read(&body, cut);
        }
    }
}
