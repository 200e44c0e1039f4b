//! Finds the pull requests that may have changed, and stores their reads.
//!
//! The organization's search finds most. If it is refused, each repository is listed instead. A slow sweep lists each
//! repository's open pull requests regardless, because a search can be hours behind.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::forges::budget::{Backlog, Priority, PullSweep};
use surehook_core::model::forges::comparison::{ListedVerdict, PullSource, PullState, judge_listed};
use surehook_forge::ListedPull;
use surehook_runtime::DatabaseError;
use surehook_store::forges::comparisons::{self, ComparedRepository};
use surehook_store::forges::pull_reads::{self, ChangedPull, PullRead};
use surehook_store::forges::pull_requests::PullKey;
use surehook_store::forges::{budgets, pull_requests};

use super::Comparer;
use crate::builds::ReadError;

/// Each search goes this far behind the position, because its index lags and pages can shift.
const OVERLAP: SignedDuration = SignedDuration::from_mins(15);
/// A search starts at a multiple of this, so that most requests are conditional.
const ROUNDING_S: i64 = 300;

impl Comparer<'_> {
    /// Stores the reads for all changes since the position, and advances it.
    pub(super) async fn search(&self) -> Result<(), ReadError> {
        let database = &self.app.database;
        let is_baseline = self.run.baseline_at.is_none();
        let since = self.run.listed_until.and_then(|until| {
            let second = until.as_second() - OVERLAP.as_secs();
            Timestamp::from_second(second - second.rem_euclid(ROUNDING_S)).ok()
        });
        if let Some(listed) = self.client.pull_requests(since).await? {
            self.add_changed(listed, is_baseline).await?;
        } else {
            let session = database.session().await?;
            pull_reads::add_lists(&session, self.run.connection_id, &self.upstream_ids, since, is_baseline).await?;
        }
        // The changes of a new repository stay ahead until a listing has found it.
        let listed_until = (self.run.started_at + self.skew()).min(self.forge.listed_at);
        Ok(comparisons::advance(&database.session().await?, &self.run, listed_until).await?)
    }

    /// Stores the reads of the repositories whose turn has come, unless the budget is short.
    pub(super) async fn sweep(&self) -> Result<(), DatabaseError> {
        let id = self.run.connection_id;
        let selected = self.repositories.values().filter(|repository| !repository.endpoint_ids.is_empty());
        let mut upstream_ids = Vec::from_iter(selected.map(|repository| repository.upstream_id));
        let elapsed = Duration::try_from(self.run.started_at.duration_since(self.run.swept_at)).unwrap_or_default();
        let turns = PullSweep::after(elapsed, self.forge.settings.kind, upstream_ids.len());
        let swept = upstream_ids.partition_point(|upstream_id| *upstream_id <= self.run.swept_id);
        upstream_ids.rotate_left(swept);
        upstream_ids.truncate(turns.repositories);
        // Before the baseline, every open pull request would look new.
        let Some(last_id) = upstream_ids.last().filter(|_| self.run.baseline_at.is_some()) else { return Ok(()) };
        let session = self.app.database.session().await?;
        let total = budgets::find(&session, id).await?.map(|account| account.backlog.total).unwrap_or_default();
        let api_backlog = Backlog { total, git: Duration::ZERO };
        if !api_backlog.admits(Priority::Sweep) {
            return Ok(());
        }
        pull_reads::add_lists(&session, id, &upstream_ids, None, false).await?;
        comparisons::advance_sweep(&session, id, *last_id, self.run.started_at - turns.remainder).await
    }

    /// Reads one repository's list, and stores the reads that it calls for.
    pub(super) async fn list(&self, read: &PullRead, repository: &ComparedRepository) -> Result<(), ReadError> {
        let mut listed =
            self.client.pull_requests_of(repository.upstream_id, &repository.name, read.changed_at).await?;
        if read.changed_at.is_none() {
            let numbers = Vec::from_iter(listed.iter().map(|pull| pull.number));
            pull_reads::add_unlisted(&self.app.database.session().await?, read.key, &numbers).await?;
        }
        if read.changed_at.is_none() && !read.is_baseline {
            // A repository that joins the connection brings open pull requests, whose webhooks were never due.
            let followed_since = repository.created_at + self.skew() - OVERLAP;
            listed.retain(|pull| pull.updated_at >= followed_since);
        }
        Ok(self.add_changed(listed, read.is_baseline).await?)
    }

    /// Stores the reads of those that only a webhook has shown, because a search omits what the token may not read.
    pub(super) async fn add_uncompared(&self) -> Result<(), DatabaseError> {
        let session = self.app.database.session().await?;
        pull_reads::add_uncompared(&session, self.run.connection_id, &self.upstream_ids).await
    }

    /// Stores the reads of those listed pull requests whose event may be missing.
    async fn add_changed(&self, listed: Vec<ListedPull>, is_baseline: bool) -> Result<(), DatabaseError> {
        let connection_id = self.run.connection_id;
        let by_name = BTreeMap::from_iter(self.repositories.values().map(|found| (found.name.to_lowercase(), found)));
        let mut by_key = BTreeMap::new();
        for pull in listed {
            let repository = match pull.repository_id {
                Some(id) => self.repositories.get(&id),
                None => pull.repository_name.as_ref().and_then(|name| by_name.get(&name.to_lowercase()).copied()),
            };
            if let Some(repository) = repository {
                by_key
                    .insert(PullKey { connection_id, upstream_id: repository.upstream_id, number: pull.number }, pull);
            }
        }
        if by_key.is_empty() {
            return Ok(());
        }

        let keys = Vec::from_iter(by_key.keys().copied());
        let recorded = pull_requests::find(&self.app.database.session().await?, connection_id, &keys).await?;
        let mut changed = Vec::new();
        for (key, pull) in by_key {
            if is_baseline
                && let Some(state) = self.state_without_event(&pull)
                && self.record_first_state(key, state).await?
            {
                continue;
            }
            if judge_listed(recorded.get(&key), pull.updated_at, pull.state.as_ref()) == ListedVerdict::Changed {
                changed.push(ChangedPull { key, changed_at: pull.updated_at });
            }
        }
        pull_reads::add_changed(&self.app.database.session().await?, connection_id, &changed, is_baseline).await
    }

    /// The listed state of an open pull request that is older than all endpoints. A read for the baseline would only
    /// record that state, and thousands of reads would spend the rate limit.
    fn state_without_event<'p>(&self, pull: &'p ListedPull) -> Option<&'p PullState> {
        let created_at = pull.created_at?.checked_sub(self.skew()).ok()?;
        if self.run.selections.values().any(|since| *since <= created_at) || self.is_recent(pull.updated_at) {
            return None;
        }
        pull.state.as_ref().filter(|state| state.is_open && !state.head.is_empty())
    }

    /// Returns false if the pull request already has a state, as after a webhook.
    async fn record_first_state(&self, key: PullKey, state: &PullState) -> Result<bool, DatabaseError> {
        let mut session = self.app.database.session().await?;
        let transaction = session.transaction().await?;
        let is_first = pull_requests::lock(&transaction, key).await?.is_none();
        if is_first {
            pull_requests::save(&transaction, key, state, PullSource::Unsent, None).await?;
            pull_requests::set_compared(&transaction, key, Some(state.updated_at)).await?;
        }
        transaction.commit().await?;
        Ok(is_first)
    }
}
