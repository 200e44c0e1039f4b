//! What the earlier commits of a default branch teach a check that has seen none of its pushes.
//!
//! Suppose that `main` has, newest first, three unbuilt commits of a release bot, each on top of a person's built one.
//! The alert would have counted two misses, so the head is excused. A person who pushes three commits at once also
//! leaves two unbuilt, so a commit is a miss only if it was probably the head of a push.

use jiff::{SignedDuration, Timestamp};

use super::{HeadVerdict, SampledHead};
use crate::model::builds::facts::context_glob::ContextGlob;
use crate::model::builds::usual::excuses::{Excuses, MISSES_TO_EXCUSE};
use crate::model::builds::usual::memories::UsualBuilds;

/// One page of a forge's list.
pub const LISTED_COMMITS_MAX: usize = 100;
/// The latest commits, which a check reads one by one. A survey reads as many heads of each class, so that both agree.
pub const LATEST_COMMITS_MAX: usize = 8;
/// Only this many can teach an excuse.
const TEACHING_COMMITS_MAX: usize = 30;
/// The commits of one rebase are closer together.
const MERGE_GAP_MIN: SignedDuration = SignedDuration::from_mins(10);

/// The positions in `chain` at which to search for a build: the latest commits, ever fewer older ones, and the oldest.
pub fn probed_depths(chain: &[SampledHead]) -> Vec<usize> {
    let mut depths = Vec::new();
    let mut depth = 0;
    while depth + 1 < chain.len() {
        depths.push(depth);
        // Each older one is half as deep again, so 100 commits cost six further reads.
        depth += if depth + 1 < LATEST_COMMITS_MAX { 1 } else { depth.div_ceil(2) };
    }
    depths.extend(chain.len().checked_sub(1));
    depths
}

/// The commits of the default branch, which precede the pull requests.
pub(super) fn default_branch_of(heads: &[SampledHead]) -> &[SampledHead] {
    &heads[..heads.iter().take_while(|head| head.pull_request.is_none()).count()]
}

/// The positions of one committer's commits from the last build on. Empty if they cannot teach an excuse.
pub fn teaching_depths(chain: &[SampledHead], committer: &str, glob: &ContextGlob) -> Vec<usize> {
    let Some(last_build) = chain.iter().position(|commit| commit.is_built(glob)) else { return Vec::new() };
    let end = chain.len().min(TEACHING_COMMITS_MAX);
    let own = Vec::from_iter((last_build..end).filter(|depth| chain[*depth].person == committer));

    let former_heads = own.iter().filter(|depth| was_head(chain, **depth)).count();
    if former_heads < MISSES_TO_EXCUSE as usize { Vec::new() } else { own }
}

impl UsualBuilds {
    /// Adds the precedents that these heads prove, and the excuses that the alert would have learned from those of the
    /// default branch. A count that the alert already has stays as it is.
    pub fn with_history(&self, heads: &[SampledHead], glob: &ContextGlob) -> Self {
        let mut usual = self.with(heads);

        let mut learned = Excuses::default();
        // Only the order matters, which the dates of commits do not always show.
        let mut pushed_at = Timestamp::UNIX_EPOCH;
        for (depth, commit) in default_branch_of(heads).iter().enumerate().rev() {
            pushed_at += SignedDuration::from_secs(1);
            if commit.is_built(glob) {
                learned.record_build(&commit.keys(), pushed_at);
            } else if was_head(heads, depth) && usual.judge(commit) == HeadVerdict::Missing {
                learned.record_miss(&commit.keys(), pushed_at);
            }
        }

        for (key, count) in learned.0 {
            usual.excuses.0.entry(key).or_insert(count);
        }
        usual
    }
}

/// Whether the next commit belongs to a later push: it has another committer, or was merged separately.
fn was_head(chain: &[SampledHead], depth: usize) -> bool {
    let Some(child) = chain[..depth].last() else { return true };
    let commit = &chain[depth];
    let gap = child.changed_at.duration_since(commit.changed_at);
    child.person != commit.person || (commit.has_other_author && gap > MERGE_GAP_MIN)
}
