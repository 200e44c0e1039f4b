//! Finds the dialect and the profile of a kind of forge.

use surehook_core::model::forges::ForgeKind;

use crate::dialect::Dialect;
use crate::{Profile, gitea, github, gitlab};

pub(crate) fn dialect_of(kind: ForgeKind) -> &'static dyn Dialect {
    match kind {
        ForgeKind::Github => &github::Github,
        ForgeKind::Gitea => &gitea::Gitea,
        ForgeKind::Gitlab => &gitlab::Gitlab,
    }
}

impl Profile {
    /// The profile of this kind.
    pub fn of(kind: ForgeKind) -> &'static Self {
        dialect_of(kind).profile()
    }

    /// The stored names of the kinds whose profile meets a condition, for `kind = ANY($1)`.
    pub fn kinds_with(condition: impl Fn(&Self) -> bool) -> Vec<&'static str> {
        ForgeKind::ALL.into_iter().filter(|kind| condition(Self::of(*kind))).map(ForgeKind::as_str).collect()
    }
}
