//! Ref filter options shared by `endpoint add`, `endpoint set` and `receive`.

use clap::Args;
use surehook_core::model::endpoints::filter::{Pattern, RefFilter};

/// Which refs to act on.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct RefFilterArgs {
    /// Only branches that match this glob; '!GLOB' excludes. May be repeated
    #[arg(long = "branch", value_name = "GLOB", value_parser = Pattern::branch, help_heading = "Filters")]
    branches: Vec<Pattern>,
    /// Only tags that match this glob; '!GLOB' excludes. May be repeated
    #[arg(long = "tag", value_name = "GLOB", value_parser = Pattern::tag, help_heading = "Filters")]
    tags: Vec<Pattern>,
    /// Only refs whose full name matches this glob; '!GLOB' excludes. An endpoint gets the refs of pull requests only if one matches. May be repeated
    #[arg(long = "ref", value_name = "GLOB", value_parser = Pattern::full_ref, help_heading = "Filters")]
    refs: Vec<Pattern>,
}

impl RefFilterArgs {
    pub(crate) fn into_filter(self) -> RefFilter {
        RefFilter { branches: self.branches, tags: self.tags, refs: self.refs }
    }
}
