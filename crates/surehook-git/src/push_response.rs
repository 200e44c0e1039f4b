//! Filters Git's response to a push: forwards progress at once and holds back the status report. Pure.
//!
//! The client considers the push complete when it reads the report, so the report (band 1 and the final flush) waits
//! until the events are recorded. An incomplete response must never appear complete: a client that receives a partial
//! packet followed by a normal end of stream waits forever.

use bytes::{Bytes, BytesMut};

use super::pktline::{Band, Decoder, Packet, encode};
use super::push_request::Framing;

/// Separates the output that can be forwarded from the report.
#[derive(Debug)]
pub struct ResponseFilter {
    framing: Framing,
    decoder: Decoder,
    held: BytesMut,
    held_bytes_max: usize,
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Open,
    Flushed,
    Broken,
}

/// How Git's response ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The held bytes complete it.
    Whole(Bytes),
    /// It is incomplete. With side-bands, only whole packets were forwarded, so an error message can follow.
    Broken,
}

impl ResponseFilter {
    /// Creates a filter that holds at most `held_bytes_max` bytes of the report.
    #[must_use]
    pub fn new(framing: Framing, held_bytes_max: usize) -> Self {
        Self { framing, decoder: Decoder::default(), held: BytesMut::new(), held_bytes_max, state: State::Open }
    }

    /// Consumes Git's output and returns the whole packets that can be forwarded now.
    pub fn push(&mut self, bytes: &[u8]) -> Bytes {
        if self.state == State::Broken {
            return Bytes::new();
        }
        if self.framing == Framing::Plain {
            self.hold(bytes);
        }
        self.decoder.push(bytes);
        let mut pass = BytesMut::new();
        loop {
            match self.decoder.next() {
                Ok(Some(packet)) => self.take(packet, &mut pass),
                Ok(None) => return pass.freeze(),
                Err(_) => {
                    self.state = State::Broken;
                    return pass.freeze();
                }
            }
        }
    }

    /// Finishes after Git has exited. `exit` decides whether an empty response is complete.
    #[must_use]
    pub fn finish(self, exit: Exit) -> Ending {
        let is_whole = match (self.state, self.framing) {
            (State::Broken, _) => false,
            (State::Flushed, _) => self.decoder.is_at_boundary(),
            // The response is empty if the client requested no report.
            (State::Open, Framing::Plain) => exit == Exit::Success && self.held.is_empty(),
            (State::Open, Framing::SideBand) => false,
        };
        if is_whole { Ending::Whole(self.held.freeze()) } else { Ending::Broken }
    }

    fn take(&mut self, packet: Packet, pass: &mut BytesMut) {
        let flushed = packet == Packet::Flush;
        if self.framing == Framing::SideBand && self.state != State::Broken {
            match &packet {
                Packet::Data(payload) => match Band::of(payload.clone()) {
                    // Git's keepalive is not part of the report.
                    Band::Data(data) if data.is_empty() => pass.extend_from_slice(&encode(&packet)),
                    Band::Data(_) => self.hold(&encode(&packet)),
                    Band::Progress(_) | Band::Error(_) => pass.extend_from_slice(&encode(&packet)),
                    Band::Unknown => self.state = State::Broken,
                },
                Packet::Flush => self.hold(&encode(&packet)),
                Packet::Delimiter | Packet::ResponseEnd => self.state = State::Broken,
            }
        }
        if self.state != State::Broken {
            self.state = if flushed { State::Flushed } else { State::Open };
        }
    }

    fn hold(&mut self, bytes: &[u8]) {
        if self.held.len() + bytes.len() > self.held_bytes_max {
            self.state = State::Broken;
            self.held.clear();
        } else {
            self.held.extend_from_slice(bytes);
        }
    }
}

/// How the git process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// With 0.
    Success,
    /// With another code, or by a signal.
    Failure,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::pktline::{EMPTY_PROGRESS, FLUSH, packet, progress};
    use super::*;

    fn run(framing: Framing, bytes: &[u8], cut: usize, exit: Exit) -> (Vec<u8>, Ending) {
        let mut filter = ResponseFilter::new(framing, 1000);
        let mut passed = Vec::new();
        for piece in bytes.chunks(cut) {
            passed.extend_from_slice(&filter.push(piece));
        }
        (passed, filter.finish(exit))
    }

    #[test]
    fn progress_is_forwarded_and_the_report_is_held() {
        let work = progress("unpacking");
        let keepalive = packet(b"\x01");
        let report = packet(b"\x01000eunpack ok\n0000");
        let late = progress("post-receive says");
        let response = [&work[..], &keepalive, &report, &late, FLUSH].concat();
        for cut in [1, 3, 1000] {
            let (passed, ending) = run(Framing::SideBand, &response, cut, Exit::Failure);
            assert_eq!(passed, [&work[..], &keepalive, &late].concat());
            assert_eq!(ending, Ending::Whole([&report[..], FLUSH].concat().into()));
        }
    }

    #[test]
    fn a_truncated_response_is_broken() {
        let response = [&progress("a")[..], &packet(b"\x01000eunpack ok\n0000"), FLUSH].concat();
        for end in 0..response.len() {
            let (passed, ending) = run(Framing::SideBand, &response[..end], 7, Exit::Success);
            assert_eq!(ending, Ending::Broken, "{end}");
            assert!(passed.is_empty() || passed == progress("a"));
        }
        assert_eq!(
            run(Framing::SideBand, &[&packet(b"\x07x")[..], FLUSH].concat(), 9, Exit::Success).1,
            Ending::Broken
        );
    }

    #[test]
    fn responses_without_side_band_are_held_in_full() {
        let response = b"000eunpack ok\n0000";
        assert_eq!(
            run(Framing::Plain, response, 3, Exit::Failure),
            (vec![], Ending::Whole(Bytes::from_static(response)))
        );
        assert_eq!(run(Framing::Plain, &response[..14], 3, Exit::Success).1, Ending::Broken);
        assert_eq!(run(Framing::Plain, b"", 3, Exit::Success).1, Ending::Whole(Bytes::new()));
        assert_eq!(run(Framing::Plain, b"", 3, Exit::Failure).1, Ending::Broken);
        let long = [packet(&[b'a'; 1200]), FLUSH.into()].concat();
        assert_eq!(run(Framing::Plain, &long, 100, Exit::Success).1, Ending::Broken);
    }

    proptest! {
        #[test]
        fn arbitrary_input_forwards_only_whole_packets(bytes in prop::collection::vec(any::<u8>(), 0..300), cut in 1_usize..20) {
            let response = [EMPTY_PROGRESS, &bytes].concat();
            let (passed, _) = run(Framing::SideBand, &response, cut, Exit::Success);
            let mut decoder = Decoder::default();
            decoder.push(&passed);
            while decoder.next().unwrap().is_some() {}
            prop_assert!(decoder.is_at_boundary());
        }
    }
}
