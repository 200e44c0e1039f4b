//! One pattern of a filter.
//!
//! `*` stops at a slash, and `**` does not. `?` and `+` apply to the preceding character or `[0-9]`.
//!
//! An engine for regular expressions does not say what a search will cost. This matcher makes one pass over the name for
//! each part of the pattern, so it can pay its [budget](MatchBudget) first. It needs two flags for each character.

use super::budget::MatchBudget;

pub(super) struct Pattern {
    parts: Box<[Part]>,
}

#[derive(Clone, Copy)]
enum Part {
    One(Characters),
    Optional(Characters),
    /// Any number, including none.
    Repeated(Characters),
    /// `**/`, which matches nothing or whole directories.
    Directories,
}

#[derive(Clone, Copy)]
enum Characters {
    Only(char),
    /// One bit for each ASCII code. The alignment of a `u128` would double the size of every part.
    Set([u8; 16]),
    AllButSlash,
    All,
}

impl Pattern {
    /// `None` for a pattern that a forge rejects, or that the forges read differently.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            let starts_segment = rest.len() == text.len() || text[..text.len() - rest.len()].ends_with('/');
            let (part, length) = match (first, parts.last()) {
                ('*', _) if rest.starts_with("***") => return None,
                ('*', _) if rest.starts_with("**/") => (starts_segment.then_some(Part::Directories)?, 3),
                ('*', _) if rest.starts_with("**") => (Part::Repeated(Characters::All), 2),
                ('*', _) => (Part::Repeated(Characters::AllButSlash), 1),
                ('+', Some(&Part::One(previous))) => (Part::Repeated(previous), 1),
                ('?', Some(&Part::One(previous))) => {
                    parts.pop();
                    (Part::Optional(previous), 1)
                }
                ('[', _) => {
                    let (set, _) = rest[1..].split_once(']')?;
                    (Part::One(Characters::of_set(set)?), set.len() + 2)
                }
                ('?' | '+' | ']' | '{' | '}' | '\\', _) => return None,
                _ => (Part::One(Characters::Only(first)), first.len_utf8()),
            };
            parts.push(part);
            rest = &rest[length..];
        }
        (!parts.is_empty()).then_some(Self { parts: parts.into() })
    }

    /// `None` if the budget does not suffice.
    pub(super) fn matches(&self, name: &[char], budget: &mut MatchBudget) -> Option<bool> {
        // Most names differ from a pattern at its start or its end, as from `src/**` or `**.md`.
        budget.spend(self.parts.len())?;
        if differs_before_wildcard(self.parts.iter().zip(name))
            || differs_before_wildcard(self.parts.iter().rev().zip(name.iter().rev()))
        {
            return Some(false);
        }

        // `ends[n]` says whether the parts so far match the first `n` characters.
        budget.spend(self.parts.len().saturating_mul(name.len() + 1))?;
        let mut ends = vec![false; name.len() + 1];
        let mut starts = ends.clone();
        ends[0] = true;
        for part in &self.parts {
            std::mem::swap(&mut starts, &mut ends);
            part.advance(name, &starts, &mut ends);
        }
        Some(ends[name.len()])
    }
}

impl Part {
    /// Marks each position in the name at which this part can end, if it can begin at the marked `starts`.
    fn advance(self, name: &[char], starts: &[bool], ends: &mut [bool]) {
        let can_be_empty = !matches!(self, Self::One(_));
        ends[0] = can_be_empty && starts[0];

        let mut has_started = false;
        for (index, &character) in name.iter().enumerate() {
            let takes_character = match self {
                Self::One(accepted) | Self::Optional(accepted) => starts[index] && accepted.contains(character),
                Self::Repeated(accepted) => ends[index] && accepted.contains(character),
                Self::Directories => has_started && character == '/',
            };
            ends[index + 1] = takes_character || (can_be_empty && starts[index + 1]);
            has_started |= starts[index];
        }
    }
}

impl Characters {
    /// `None` unless the text between the brackets has only letters, digits and ascending ranges of those.
    fn of_set(text: &str) -> Option<Self> {
        let mut bits = 0_u128;
        let mut rest = text.as_bytes();
        while let [first, others @ ..] = rest {
            let (last, others) = if let [b'-', last, others @ ..] = others { (last, others) } else { (first, others) };
            if !first.is_ascii_alphanumeric() || !last.is_ascii_alphanumeric() || first > last {
                return None;
            }
            bits |= (1_u128 << (last + 1)) - (1_u128 << first);
            rest = others;
        }
        (bits != 0).then_some(Self::Set(bits.to_le_bytes()))
    }

    fn contains(self, character: char) -> bool {
        match self {
            Self::Only(only) => character == only,
            Self::Set(bits) => character.is_ascii() && u128::from_le_bytes(bits) & (1 << u32::from(character)) != 0,
            Self::AllButSlash => character != '/',
            Self::All => true,
        }
    }
}

fn differs_before_wildcard<'a>(pairs: impl Iterator<Item = (&'a Part, &'a char)>) -> bool {
    for (part, character) in pairs {
        let Part::One(accepted) = part else { break };
        if !accepted.contains(*character) {
            return true;
        }
    }
    false
}
