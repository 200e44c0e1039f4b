//! Pkt-line framing, and the filter for Git's response to a push. The input is a stream of packets.

use bytes::Bytes;
use gix::protocol::transport::packetline::PacketLineRef;
use gix::protocol::transport::packetline::decode::{Stream, streaming};

use crate::git::pktline::{Decoder, Packet, encode};
use crate::git::push_request::Framing;
use crate::git::push_response::{Ending, Exit, ResponseFilter};
use crate::input::chunks;

/// Small enough for the fuzzer to exceed.
const HELD_BYTES_MAX: usize = 200;

pub fn check(input: &[u8]) {
    let decoded = decode(&[input]);
    assert_eq!(decoded, decode(&chunks(input)), "decoding depends on chunking");
    assert_eq!(decoded, decode_with_gix(input), "gix disagrees");

    let (packets, _) = decoded;
    let encoded: Vec<u8> = packets.iter().flat_map(encode).collect();
    assert!(encoded.eq_ignore_ascii_case(&input[..encoded.len()]), "encoding does not restore the input");

    for framing in [Framing::Plain, Framing::SideBand] {
        check_response(input, framing);
    }
}

pub(super) fn decode_with_gix(mut input: &[u8]) -> (Vec<Packet>, End) {
    let mut packets = Vec::new();
    while !input.is_empty() {
        let (line, length) = match streaming(input) {
            Ok(Stream::Complete { line, bytes_consumed }) => (line, bytes_consumed),
            Ok(Stream::Incomplete { .. }) => return (packets, End::Truncated),
            // Git accepts an empty packet, but gix does not.
            Err(_) if input.starts_with(b"0004") => (PacketLineRef::Data(b""), 4),
            Err(_) => return (packets, End::Invalid),
        };
        packets.push(match line {
            PacketLineRef::Data(payload) => Packet::Data(Bytes::copy_from_slice(payload)),
            PacketLineRef::Flush => Packet::Flush,
            PacketLineRef::Delimiter => Packet::Delimiter,
            PacketLineRef::ResponseEnd => Packet::ResponseEnd,
        });
        input = &input[length..];
    }
    (packets, End::Boundary)
}

#[derive(Debug, PartialEq)]
pub(super) enum End {
    Boundary,
    Truncated,
    Invalid,
}

fn decode(chunks: &[&[u8]]) -> (Vec<Packet>, End) {
    let (mut decoder, mut packets) = (Decoder::default(), Vec::new());
    for chunk in chunks {
        decoder.push(chunk);
        while let Some(result) = decoder.next().transpose() {
            let Ok(packet) = result else { return (packets, End::Invalid) };
            packets.push(packet);
        }
    }
    (packets, if decoder.is_at_boundary() { End::Boundary } else { End::Truncated })
}

fn check_response(input: &[u8], framing: Framing) {
    let filtered = filter(&[input], framing);
    assert_eq!(filtered, filter(&chunks(input), framing), "filtering depends on chunking");

    let (forwarded, ending) = filtered;
    let (packets, end) = decode(&[&forwarded]);
    assert_eq!(end, End::Boundary, "part of a packet was forwarded");
    assert!(packets.iter().all(is_message_or_keepalive), "the report was forwarded early");

    if let Ending::Whole(held) = ending {
        let (packets, end) = decode(&[&held]);
        assert_eq!((packets.last(), end), (Some(&Packet::Flush), End::Boundary), "the report is incomplete");
        assert_eq!(forwarded.len() + held.len(), input.len(), "bytes were lost");
        assert!(held.len() <= HELD_BYTES_MAX, "the report exceeds its limit");
    }
}

fn filter(chunks: &[&[u8]], framing: Framing) -> (Vec<u8>, Ending) {
    let mut filter = ResponseFilter::new(framing, HELD_BYTES_MAX);
    let forwarded = chunks.iter().flat_map(|chunk| filter.push(chunk)).collect();
    (forwarded, filter.finish(Exit::Failure))
}

fn is_message_or_keepalive(packet: &Packet) -> bool {
    matches!(packet, Packet::Data(payload) if matches!(payload[..], [1] | [2 | 3, ..]))
}
