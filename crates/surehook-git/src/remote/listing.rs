//! Parses the refs of a remote from the output of `git ls-remote`, or from a packet trace. Pure.

use std::collections::BTreeMap;

use gix::ObjectId;
use gix::bstr::ByteSlice as _;
use gix::refs::FullName;

/// Object ids by full ref name.
pub type RefValues = BTreeMap<Vec<u8>, ObjectId>;

/// The branches and tags of a remote.
#[derive(Debug, Default)]
pub struct Listing {
    /// Includes those with invalid names, so that they can be reported.
    pub refs: RefValues,
    /// The full name of the default branch, if it exists.
    pub head: Option<Vec<u8>>,
}

impl Listing {
    /// Returns `None` for malformed output, because a skipped line would look like a deletion.
    pub(super) fn parse(output: &[u8]) -> Option<Self> {
        let mut listing = Self::default();
        for line in output.lines_with_terminator() {
            let (value, name) = line.strip_suffix(b"\n")?.split_once_str("\t")?;
            match value.strip_prefix(b"ref: ") {
                Some(target) if name == b"HEAD" && is_mirrored(target) => listing.head = Some(target.to_vec()),
                None if is_branch_or_tag(name) && !name.ends_with(b"^{}") => {
                    listing.refs.insert(name.to_vec(), ObjectId::from_hex(value).ok().filter(|id| !id.is_null())?);
                }
                _ => {}
            }
        }
        Some(listing)
    }

    /// Reads the refs that a fetch has received from its bare packet trace, in either protocol version. Returns `None`
    /// unless the list is complete and every line is understood.
    pub(super) fn from_trace(trace: &[u8]) -> Option<Self> {
        let mut packets = trace.lines_with_terminator().filter_map(received_packet).peekable();
        while packets.next_if(|(_, packet)| split_ref(packet).is_none()).is_some() {}
        let (receiver, _) = *packets.peek()?;
        let mut listing = Self { head: traced_head(trace), ..Self::default() };
        for (_, packet) in packets.filter(|(program, _)| *program == receiver) {
            if packet == b"0000" {
                return Some(listing);
            }
            let (value, name) = split_ref(packet)?;
            if is_branch_or_tag(name) && !name.ends_with(b"^{}") {
                listing.refs.insert(unescape(name)?, value);
            }
        }
        None
    }
}

/// The program and the packet in a line such as `packet:  fetch< 0000`, if one of the client's programs received it.
fn received_packet(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let (program, packet) =
        line.strip_prefix(b"packet:")?.strip_suffix(b"\n")?.trim_ascii_start().split_once_str("< ")?;
    matches!(program, b"fetch" | b"git").then_some((program, packet))
}

/// The value and the escaped name in a packet that lists a ref.
fn split_ref(packet: &[u8]) -> Option<(ObjectId, &[u8])> {
    let mut fields = packet.split(|byte| *byte == b' ');
    let value = ObjectId::from_hex(fields.next()?).ok().filter(|id| !id.is_null())?;
    let name = fields.next()?;
    // In protocol version 0, capabilities follow the first name.
    Some((value, name.split_once_str("\\0").map_or(name, |(name, _)| name)))
}

/// Decodes a name in UTF-8. A trace has its non-ASCII bytes in octal, extended to 32 bits where C's `char` is signed.
fn unescape(name: &[u8]) -> Option<Vec<u8>> {
    let mut parts = name.split(|byte| *byte == b'\\');
    let mut decoded = parts.next()?.to_vec();
    for part in parts {
        let (digits, rest) = part.strip_prefix(b"37777777").unwrap_or(part).split_at_checked(3)?;
        let [byte, _] = u16::from_str_radix(digits.to_str().ok()?, 8).ok()?.to_le_bytes();
        decoded.push(Some(byte).filter(|byte| !byte.is_ascii())?);
        decoded.extend(rest);
    }
    decoded.is_utf8().then_some(decoded)
}

/// Whether `name` is a valid branch or tag. A peeled tag (`NAME^{}`) is not.
pub fn is_mirrored(name: &[u8]) -> bool {
    is_branch_or_tag(name) && FullName::try_from(name.as_bstr()).is_ok()
}

fn is_branch_or_tag(name: &[u8]) -> bool {
    name.starts_with(b"refs/heads/") || name.starts_with(b"refs/tags/")
}

/// Finds the target of `HEAD` in a packet trace of either protocol version.
pub(super) fn traced_head(trace: &[u8]) -> Option<Vec<u8>> {
    let markers = [" HEAD symref-target:", " symref=HEAD:"];
    let mut lines = trace.lines_with_terminator().filter(|line| line.ends_with(b"\n"));
    let (_, rest) = lines.find_map(|line| markers.iter().find_map(|marker| line.split_once_str(marker)))?;
    unescape(rest.split(u8::is_ascii_whitespace).next()?).filter(|target| is_mirrored(target))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_lists_of_branches_and_tags_are_accepted() {
        let names = ["HEAD", "refs/heads/a", "refs/heads/../b", "refs/pull/1/head", "refs/tags/v1", "refs/tags/v1^{}"];
        let lines = names.map(|name| format!("{}\t{name}\n", "1".repeat(40))).concat();
        let listing = Listing::parse(format!("ref: refs/heads/a\tHEAD\n{lines}").as_bytes()).unwrap();
        assert_eq!(listing.head.unwrap(), b"refs/heads/a");
        let listed = Vec::from_iter(listing.refs.keys().map(|name| name.as_bstr()));
        assert_eq!(listed, ["refs/heads/../b", "refs/heads/a", "refs/tags/v1"]);
        for malformed in [lines.trim_end(), "<html>\n", &lines.replace('1', "0")] {
            assert!(Listing::parse(malformed.as_bytes()).is_none(), "{malformed}");
        }
    }

    fn trace(lines: &[&str]) -> String {
        let line = |line: &&str| ["packet:      ", &line.replace("ID", &"1".repeat(40)), "\n"].concat();
        lines.iter().map(line).collect()
    }

    #[test]
    fn a_trace_lists_the_refs_in_both_protocol_versions() {
        let version_2 = trace(&[
            "fetch< version 2",
            "fetch< 0000",
            "fetch> ref-prefix refs/heads/",
            "upload-pack> ID refs/heads/only-sent",
            r"fetch< ID HEAD symref-target:refs/heads/\37777777703\377777776511",
            "git< 0000",
            r"fetch< ID refs/heads/\37777777703\377777776511",
            "fetch< ID refs/tags/v1 peeled:ID",
            "fetch< 0000",
            "fetch< ID refs/heads/later",
        ]);
        let version_0 = trace(&[
            "git< 0000",
            r"git< ID refs/heads/\303\2511\0multi_ack symref=HEAD:refs/heads/\303\2511 agent=git",
            "git< ID refs/pull/1/head",
            "git< ID refs/tags/v1",
            "git< ID refs/tags/v1^{}",
            "git< 0000",
        ]);
        for trace in [version_2, version_0] {
            let listing = Listing::from_trace(trace.as_bytes()).unwrap();
            assert_eq!(listing.head.unwrap().as_bstr(), "refs/heads/é1");
            let listed = Vec::from_iter(listing.refs.keys().map(|name| name.as_bstr()));
            assert_eq!(listed, ["refs/heads/é1", "refs/tags/v1"], "{trace}");
        }
    }

    #[test]
    fn a_trace_that_could_hide_a_ref_is_no_listing() {
        let first = "fetch< ID refs/heads/a";
        for lines in [
            &["fetch< version 2", "fetch< 0000", "fetch< 0000"][..],
            &[first],
            &[first, "git< 0000"],
            &[first, "fetch< ERR access denied", "fetch< 0000"],
            &[first, r"fetch< ID refs/heads/\37777777751", "fetch< 0000"],
            &[first, r"fetch< ID refs/heads/\141", "fetch< 0000"],
            &[first, r"fetch< ID refs/heads/b\", "fetch< 0000"],
        ] {
            assert!(Listing::from_trace(trace(lines).as_bytes()).is_none(), "{lines:?}");
        }
    }
}
