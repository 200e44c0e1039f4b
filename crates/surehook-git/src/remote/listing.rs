//! Parses the output of `git ls-remote`. Pure.

use std::collections::BTreeMap;

use gix::ObjectId;
use gix::bstr::ByteSlice as _;
use gix::refs::FullName;

/// Object ids by full ref name.
pub type RefValues = BTreeMap<Vec<u8>, ObjectId>;

/// The branches and tags of a remote.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// Includes those with invalid names, so that they can be reported.
    pub(crate) refs: RefValues,
    /// The full name of the default branch, if it exists.
    pub(crate) head: Option<Vec<u8>>,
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
}

/// Whether `name` is a valid branch or tag. A peeled tag (`NAME^{}`) is not.
pub fn is_mirrored(name: &[u8]) -> bool {
    is_branch_or_tag(name) && FullName::try_from(name.as_bstr()).is_ok()
}

fn is_branch_or_tag(name: &[u8]) -> bool {
    name.starts_with(b"refs/heads/") || name.starts_with(b"refs/tags/")
}

/// Finds the target of `HEAD` in a packet trace of either protocol version. The trace escapes non-ASCII names, which
/// makes them invalid.
pub(super) fn traced_head(trace: &[u8]) -> Option<Vec<u8>> {
    let markers = [" HEAD symref-target:", " symref=HEAD:"];
    let mut lines = trace.lines_with_terminator().filter(|line| line.ends_with(b"\n"));
    let (_, rest) = lines.find_map(|line| markers.iter().find_map(|marker| line.split_once_str(marker)))?;
    rest.split(u8::is_ascii_whitespace).next().filter(|target| is_mirrored(target)).map(<[u8]>::to_vec)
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
}
