//! Makes the reads of a comparison that are due. One that fails gets its own backoff, and the others continue.

use std::time::{Duration, Instant};

use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::remote::RemoteProblem;
use surehook_core::model::forges::schedule::{Schedule, Work};
use surehook_forge::Profile;
use surehook_store::forges::pull_reads::{self, PullRead};
use surehook_store::forges::pull_requests;

use super::pull::{Candidate, Compared};
use super::{Comparer, GRACE};
use crate::builds::ReadError;

/// With ten seconds between runs, this stays below GitHub's 900 requests a minute.
const PULLS_PER_RUN_MAX: usize = 100;
const FAILURES_PER_RUN_MAX: usize = 5;
/// For the lists, and again for the pull requests, so that a run usually ends within its claim.
const READ_TIME_MAX: Duration = Duration::from_secs(25);

/// How far a run came with its lists, or with its pull requests.
#[derive(Clone, Copy)]
pub(super) enum Progress {
    Finished,
    /// More are due than one run makes.
    Unfinished,
    /// So many have failed that the forge or the token may be at fault.
    Failing,
}

impl Comparer<'_> {
    pub(super) async fn due_lists(&self) -> Result<Vec<PullRead>, ReadError> {
        Ok(pull_reads::due_lists(&self.app.database.session().await?, self.run.connection_id).await?)
    }

    /// Reads an even share of the lists that are due, which keeps their requests within the budget at any size.
    pub(super) async fn read_lists(&self) -> Result<Progress, ReadError> {
        let due = self.due_lists().await?;
        let runs = due.len().div_ceil(Profile::of(self.forge.settings.kind).compared_repositories_per_interval);
        self.read_all(&due, due.len().div_ceil(runs.max(1))).await
    }

    pub(super) async fn read_pulls(&self) -> Result<Progress, ReadError> {
        let id = self.run.connection_id;
        let due = pull_reads::due_pulls(&self.app.database.session().await?, id, PULLS_PER_RUN_MAX + 1).await?;
        self.read_all(&due, PULLS_PER_RUN_MAX).await
    }

    /// Makes up to `limit` of these reads. Fails only for a rate limit, or if a failure cannot be recorded.
    async fn read_all(&self, due: &[PullRead], limit: usize) -> Result<Progress, ReadError> {
        let started = Instant::now();
        let mut failures = 0;
        for (index, read) in due.iter().enumerate() {
            if index == limit || started.elapsed() > READ_TIME_MAX {
                return Ok(Progress::Unfinished);
            }
            let Err(error) = self.read(read).await else { continue };
            if error.requested_wait().is_some() {
                return Err(error);
            }
            let failure = error.about(&self.label(read));
            tracing::warn!(forge = self.forge.name, error = %failure, "cannot read pull requests; will retry");
            let schedule = Schedule::new(Work::Comparison, self.forge.settings.interval_s, read.failures);
            let wait = schedule.after_refusal(&failure, None);
            pull_reads::repeat(&self.app.database.session().await?, read.key, Some(&failure), wait).await?;
            // A missing permission says nothing about other repositories. Retries of pull requests count anyway: they
            // come last, and their number has no other limit.
            let is_forbidden = failure.problem == RemoteProblem::Rejected && matches!(failure.cause(), Cause::Http(_));
            let is_retried_pull = read.key.number > 0 && read.failures > 0;
            if !is_forbidden || is_retried_pull {
                failures += 1;
            }
            if failures == FAILURES_PER_RUN_MAX {
                return Ok(Progress::Failing);
            }
        }
        Ok(Progress::Finished)
    }

    /// Makes one read and deletes it, unless its change is too recent.
    async fn read(&self, read: &PullRead) -> Result<(), ReadError> {
        let database = &self.app.database;
        let key = read.key;
        // Another server has added the read for a repository that is newer than this run.
        let Some(repository) = self.repositories.get(&key.upstream_id) else { return Ok(()) };
        let Some(changed_at) = read.changed_at.filter(|_| key.number > 0) else {
            self.list(read, repository).await?;
            return Ok(pull_reads::finish(&database.session().await?, key).await?);
        };
        let recorded = pull_requests::find(&database.session().await?, key.connection_id, &[key]).await?.remove(&key);
        let updated_at = recorded.as_ref().map_or(changed_at, |recorded| recorded.state.updated_at.max(changed_at));
        // The baseline cannot wait, because it would miss a push that follows.
        if self.is_recent(updated_at) && (recorded.is_some() || !read.is_baseline) {
            return Ok(());
        }
        let candidate = Candidate {
            key,
            repository,
            updated_at,
            recorded,
            is_baseline: read.is_baseline,
            seen_head: read.seen_head.as_deref(),
        };
        let compared = self.compare(&candidate, self.skew()).await?;
        let session = database.session().await?;
        match compared {
            Compared::Done => pull_reads::finish(&session, key).await?,
            Compared::Later => pull_reads::repeat(&session, key, None, Duration::ZERO).await?,
            Compared::NewHead(head) => {
                // In this order, a crash between the two cannot shorten the wait.
                pull_reads::repeat(&session, key, None, GRACE).await?;
                pull_reads::set_seen_head(&session, key, &head).await?;
            }
        }
        Ok(())
    }

    /// `ORG/NAME`, with `#NUMBER` for a pull request.
    fn label(&self, read: &PullRead) -> String {
        let name = self.repositories.get(&read.key.upstream_id).map_or("", |repository| repository.name.as_str());
        match read.key.number {
            0 => name.to_owned(),
            number => format!("{name}#{number}"),
        }
    }
}
