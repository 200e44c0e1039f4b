//! Selects statuses by their contexts.

use globset::{GlobBuilder, GlobMatcher};

/// The glob that leaves the choice of contexts to surehook.
pub const ANY_CONTEXT: &str = "*";

/// A glob for contexts. Like contexts, it ignores case.
#[derive(Clone, Debug)]
pub enum ContextGlob {
    /// The usual one, `*`, needs no matcher.
    Any,
    Matcher(GlobMatcher),
    /// It matches nothing.
    Invalid,
}

impl ContextGlob {
    pub fn parse(text: &str) -> Result<Self, String> {
        if text == ANY_CONTEXT {
            return Ok(Self::Any);
        }
        let glob = GlobBuilder::new(text).case_insensitive(true).build().map_err(|error| error.kind().to_string())?;
        Ok(Self::Matcher(glob.compile_matcher()))
    }

    /// A context such as `test [linux]` also matches itself.
    pub fn matches(&self, context: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Matcher(matcher) => matcher.is_match(context) || matcher.glob().glob() == context,
            Self::Invalid => false,
        }
    }

    /// Whether it selects a context without the help of a wildcard, as `{lint,test-*}` selects `lint`.
    pub(crate) fn names(&self, context: &str) -> bool {
        let Self::Matcher(matcher) = self else { return false };
        // No context has a control character.
        let without_wildcards = matcher.glob().glob().replace(['*', '?'], "\0");
        Self::parse(&without_wildcards).is_ok_and(|glob| glob.matches(context))
    }
}
