//! Derives a target's parameters from its input, so that seeds need no binary prefix.

use gix::hash::Kind;

pub(crate) const HASH_KINDS: [Kind; 2] = [Kind::Sha1, Kind::Sha256];

/// A number below `bound` that changes with nearly every mutation of `input`.
pub(crate) fn choose(input: &[u8], bound: usize) -> usize {
    input.iter().map(|byte| usize::from(*byte)).sum::<usize>() % bound
}

/// Splits `input` into chunks of one size between 1 and 64 bytes.
pub(crate) fn chunks(input: &[u8]) -> Vec<&[u8]> {
    input.chunks(1 + choose(input, 64)).collect()
}
