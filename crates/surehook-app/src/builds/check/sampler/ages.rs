//! Decides whether an unbuilt head is too recent for its build to be due, or so old that its results may be deleted.

use jiff::Timestamp;
use surehook_core::model::builds::UsualBuilds;

use super::Sampler;
use crate::builds::reader::ReadError;
use crate::builds::sql::facts;

/// The times between which a head has got its present commit.
pub(super) struct PushPeriod {
    pub(super) from: Timestamp,
    /// The last activity of its repository or pull request, which can also be a comment or another branch's push.
    pub(super) until: Timestamp,
}

impl Sampler<'_> {
    /// When the first status is due. `branch` is the one whose pushes move the head, if the repository has it.
    pub(super) async fn due_at(&self, period: PushPeriod, branch: Option<&str>) -> Result<Timestamp, ReadError> {
        let recent_since = self.run.clock.as_of - self.run.within;
        let mut pushed_at = period.until.max(period.from);
        if period.from <= recent_since
            && period.until > recent_since
            && let Some(branch) = branch
            && !self.may_have_push_since(branch, recent_since).await?
        {
            pushed_at = period.from;
        }
        Ok(pushed_at.checked_add(self.run.within).unwrap_or(Timestamp::MAX))
    }

    /// Whether a build from this time may have left no result. The latest runs must have been read.
    pub(super) async fn may_have_deleted_results(&self, built_at: Timestamp) -> Result<bool, ReadError> {
        let (Some((client, source)), Some(latest)) = (&self.forge, self.latest_runs()) else { return Ok(false) };
        if self.heads.iter().any(|head| head.was_built_by(built_at)) {
            return Ok(false);
        }
        Ok(client.may_have_deleted_results(&source.name, built_at, latest).await?)
    }

    /// Whether a head lacks a build that is usual. With a filter for paths that is unknown, because a head does not show
    /// which files its push has changed.
    pub(super) fn lacks_usual_build(&self, index: usize, usual: &UsualBuilds) -> bool {
        let head = &self.heads[index];
        self.run.rules.filter.paths.is_empty() && !head.is_built(&self.run.glob) && usual.expect_more_of(head)
    }

    async fn may_have_push_since(&self, branch: &str, since: Timestamp) -> Result<bool, ReadError> {
        if let Some((client, source)) = &self.forge {
            return Ok(client.may_have_push_since(source.upstream_id, &source.name, branch, since).await?);
        }
        let ref_name = format!("refs/heads/{branch}");
        let pushes = facts::latest_pushes(self.run.database, self.repository.repository_id, &ref_name, since).await?;
        Ok(!pushes.is_empty())
    }
}
