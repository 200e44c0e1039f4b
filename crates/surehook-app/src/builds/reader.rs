//! Copies the facts about single builds from one forge connection: statuses, check runs, and the end of a pull request.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::pull_request::{PullRequestChange, number_in};
use surehook_core::model::builds::status::{AWAITS_APPROVAL, AWAITS_START, StatusOrigin, Trigger};
use surehook_core::model::builds::{ContextGlob, LabeledFacts, Update};
use surehook_core::model::forges::{ForgeError, ForgeStatus};
use surehook_forge::{ChangeSet, Client, ForkBuild, LatestRuns, PullDetails, if_visible};
use surehook_runtime::error::error_chain;
use surehook_runtime::{Database, DatabaseError};
use surehook_store::forges;
use uuid::Uuid;

use super::sql::forge_statuses::{self, DueRead, ReadStatus};
use super::sql::status_reads::{self, ForgeSource, ReadPermit, ReadTerms};
use super::sql::statuses::{CONTEXTS_MAX, NewStatus};
use super::sql::{expected, missing, pull_request_changes};
use super::statuses::{CONTEXT_CHARS_MAX, plain};
use super::triggers;

/// After this long, the remaining reads are left to the next run, so that the other connections get theirs.
pub(super) const READ_TIME_MAX: Duration = Duration::from_secs(10);
/// The differences that two equal clocks can show, because the forge's is read in whole seconds.
const EQUAL_CLOCKS_MS: std::ops::RangeInclusive<i128> = 0..=1100;

/// The outcome of a read outside the schedule.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExtraRead {
    Stored,
    /// The repository is not on a forge, or another read has just started.
    Unneeded,
    /// The forge failed, the budget is spent, the installation is paused, or this process cannot decrypt the token. The
    /// scheduled reads report a failure of the forge.
    Failed,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Forge(#[from] ForgeError),
    #[error(transparent)]
    Database(#[from] DatabaseError),
}

/// The database's clock.
#[derive(Clone, Copy)]
pub(super) struct DatabaseClock {
    pub(super) as_of: Timestamp,
    /// Just before `as_of`, so that the clock is never underestimated.
    pub(super) started: Instant,
}

/// One run on one connection.
pub(super) struct Reader<'a> {
    database: &'a Database,
    client: Client,
    clock: DatabaseClock,
    /// The repositories and commits that it has read, with the ids of the runs and jobs that it found.
    done: HashMap<(Uuid, String), HashSet<i64>>,
    /// By repository, where a verdict has needed them.
    latest_runs: HashMap<Uuid, LatestRuns>,
    /// Why the check runs of a repository cannot be read.
    notes: HashMap<Uuid, String>,
    /// The commits that have more results than it has stored.
    partial: HashSet<String>,
}

/// The API of a connection. It fails if this process cannot decrypt the token.
pub(super) async fn client_of(database: &Database, connection_id: Uuid) -> Result<Client, ReadError> {
    let forge = forges::find(&database.session().await?, connection_id).await?;
    let forge = forge.ok_or_else(|| ForgeError::NotFound("the connection was removed".into()))?;
    Ok(forge.client(database).await.map_err(|error| ForgeError::Unreachable(error_chain(&error).into()))??)
}

/// The number of the update's pull request.
pub(super) fn pull_number(update: &Update) -> Option<i64> {
    number_in(&update.target.ref_name).filter(|_| update.target.is_pull_request())?.parse().ok()
}

/// Whether a fork's pipeline has a matching context, and has not failed to start.
pub(super) fn has_matching_run(build: &ForkBuild, glob: &ContextGlob) -> bool {
    build.statuses.iter().any(|status| status.origin.start_failure.is_none() && glob.matches(&status.context))
}

/// Reads one commit outside the schedule, within the budget for that.
///
/// Only the client's limit for each request applies. One for the whole read would also count its pages, its waits for
/// the request budget and its writes, and so end reads from a forge that works.
pub(super) async fn read_now(
    database: &Database,
    client: Client,
    source: &ForgeSource,
    sha: &str,
    terms: impl Into<ReadTerms>,
) -> Result<ExtraRead, DatabaseError> {
    read_head_now(database, client, source, sha, None, terms.into()).await
}

/// Like [`read_now`], for the head of the pull request that has this number.
pub(super) async fn read_head_now(
    database: &Database,
    client: Client,
    source: &ForgeSource,
    sha: &str,
    pull_number: Option<i64>,
    terms: ReadTerms,
) -> Result<ExtraRead, DatabaseError> {
    let started = Instant::now();
    let as_of = match status_reads::start(database, source, sha, terms).await? {
        ReadPermit::Granted(as_of) => as_of,
        ReadPermit::TooSoon => return Ok(ExtraRead::Unneeded),
        ReadPermit::BudgetSpent => return Ok(ExtraRead::Failed),
    };
    let mut reader = Reader::new(database, client, DatabaseClock { as_of, started });
    match Box::pin(reader.read_head(source, sha, pull_number)).await {
        Ok(_) => status_reads::finish(database, source.repository_id, sha, as_of).await.map(|()| ExtraRead::Stored),
        Err(ReadError::Database(error)) => Err(error),
        Err(ReadError::Forge(_)) => Ok(ExtraRead::Failed),
    }
}

impl<'a> Reader<'a> {
    pub(super) fn new(database: &'a Database, client: Client, clock: DatabaseClock) -> Self {
        Self {
            database,
            client,
            clock,
            done: HashMap::new(),
            latest_runs: HashMap::new(),
            notes: HashMap::new(),
            partial: HashSet::new(),
        }
    }

    /// Why the check runs of a repository could not be read.
    pub(super) fn note(&self, repository_id: Uuid) -> Option<&str> {
        self.notes.get(&repository_id).map(String::as_str)
    }

    /// Whether a commit has more results than were stored.
    pub(super) fn is_partial(&self, sha: &str) -> bool {
        self.partial.contains(sha)
    }

    /// Stores a commit's statuses, unless this run already has.
    pub(super) async fn read_commit(&mut self, source: &ForgeSource, sha: &str) -> Result<(), ReadError> {
        let commit = (source.repository_id, sha.to_owned());
        if self.done.contains_key(&commit) {
            return Ok(());
        }
        let identity =
            forges::identities::find(&self.database.session().await?, source.connection_id, source.repository_id)
                .await?;
        let is_private = identity.is_some_and(|identity| identity.is_private == Some(true));
        let found = match self.fetch(source, &source.name, sha, is_private).await {
            // The repository may have been renamed, deleted or hidden from the token since the last listing.
            Err(error @ (ForgeError::NotFound(_) | ForgeError::Rejected(_))) => {
                match self.client.repository(source.upstream_id).await? {
                    Some(now) if now.full_name != source.name => {
                        self.fetch(source, &now.full_name, sha, is_private).await
                    }
                    Some(_) => Err(error),
                    None => {
                        let text =
                            format!("the {} cannot see {} ({error})", self.client.credential_noun(), source.name);
                        Err(ForgeError::Rejected(text.into()))
                    }
                }
            }
            found => found,
        };
        let found = match found {
            // The repository is readable. A forge forgets a commit that no ref leads to.
            Err(ForgeError::NotFound(_)) => Vec::new(),
            found => found?,
        };

        let run_ids = HashSet::from_iter(found.iter().filter_map(|status| status.origin.run_id));
        self.store(source, sha, found).await?;
        self.done.insert(commit, run_ids);
        Ok(())
    }

    /// Like [`Self::read_commit`]. With the number of a pull request, it also stores the repository's build
    /// of the merge. A build that ran in the fork is only returned, because every stored status can decide a result.
    pub(super) async fn read_head(
        &mut self,
        source: &ForgeSource,
        sha: &str,
        pull_number: Option<i64>,
    ) -> Result<Option<ForkBuild>, ReadError> {
        self.read_commit(source, sha).await?;

        let Some(number) = pull_number else { return Ok(None) };
        let Some(build) = self.client.fork_build(source.upstream_id, number).await? else { return Ok(None) };
        if build.is_in_fork {
            return Ok(Some(build));
        }
        self.store(source, &build.sha, build.statuses).await?;
        Ok(None)
    }

    /// Reads a repository's newest runs once, because the forge's list for a commit can lag. Later reads include them,
    /// and a commit whose read has missed one counts as unread again. Returns whether there is such a commit.
    pub(super) async fn read_latest_runs(&mut self, source: &ForgeSource) -> Result<bool, ReadError> {
        if self.latest_runs.contains_key(&source.repository_id) {
            return Ok(false);
        }
        let latest = self.client.latest_runs(&source.name).await?;

        let read_commits = self.done.len();
        self.done.retain(|(repository_id, sha), run_ids| {
            *repository_id != source.repository_id || latest.ids_of(sha).iter().all(|id| run_ids.contains(id))
        });
        self.latest_runs.insert(source.repository_id, latest);
        Ok(self.done.len() < read_commits)
    }

    /// What [`Self::read_latest_runs`] has found.
    pub(super) fn latest_runs(&self, repository_id: Uuid) -> Option<&LatestRuns> {
        self.latest_runs.get(&repository_id)
    }

    /// Ends the expectation of a pull request that is closed or a draft, because the webhook for that may be lost.
    /// Returns whether it did. For an open one, it records what can explain the lack of a build. A push has no such state.
    pub(super) async fn end_pull_request(&self, read: &DueRead, labeled: &LabeledFacts) -> Result<bool, ReadError> {
        let (source, build) = (&read.source, &read.build.push);
        let number = number_in(&build.ref_name).filter(|_| build.is_pull_request());
        let Some(number) = number.and_then(|number| number.parse().ok()) else { return Ok(false) };
        // The token may be limited to statuses, and that must not hide a missing build.
        let pull = if_visible(self.client.pull_request(source.upstream_id, &source.name, number).await)?;
        let Some(pull) = pull.flatten() else { return Ok(false) };

        let state = &pull.state;
        if state.is_open && !state.is_draft {
            let has_conflict = Box::pin(self.can_conflict_stop_build(read, labeled, &pull)).await?;
            missing::record_conflict(&self.database.session().await?, &read.build, has_conflict).await?;
            // A pull request joins its stack only after the event that opens it.
            if let Some(base) = pull.stack_base().filter(|_| labeled.facts.update(build).stack_base.is_none()) {
                pull_request_changes::save_stack_base(&self.database.session().await?, build.event_id, &base).await?;
            }
            if read.is_deciding && read.build.expectation.started_at.is_none() {
                Box::pin(self.read_for_actions(read, labeled, &pull)).await?;
            }
            return Ok(false);
        }

        let session = self.database.session().await?;
        let change = if state.is_open { PullRequestChange::Draft } else { PullRequestChange::Closed };
        pull_request_changes::insert_ending(&session, build.event_id, change, state.updated_at).await?;
        Ok(true)
    }

    /// Records whether an overdue tag has a release, without which no run of a release is expected. A tag that is moved
    /// keeps its release, which starts nothing again.
    pub(super) async fn read_release(&self, read: &DueRead, labeled: &LabeledFacts) -> Result<(), ReadError> {
        let update = labeled.facts.update(&read.build.push);
        let Some(tag) = update.target.ref_name.strip_prefix("refs/tags/").filter(|_| update.is_created) else {
            return Ok(());
        };

        let is_needed = labeled.precedents.as_ref().is_some_and(|precedents| precedents.depend_on_release(&update));
        match self.client.has_release(&read.source.name, tag).await {
            Ok(true) => Ok(expected::record_release(self.database, &read.build).await?),
            Err(error) if is_needed => Err(error.into()),
            Ok(false) | Err(_) => Ok(()),
        }
    }

    /// The Actions of Gitea build a head despite its conflict, so there it explains nothing.
    async fn can_conflict_stop_build(
        &self,
        read: &DueRead,
        labeled: &LabeledFacts,
        pull: &PullDetails,
    ) -> Result<bool, DatabaseError> {
        if pull.has_blocking_conflict() || !pull.has_conflict() {
            return Ok(pull.has_blocking_conflict());
        }
        Ok(!triggers::builds_despite_conflict(self.database, &read.build, labeled).await?)
    }

    /// Where only Actions are usual, a conflict or a path filter spares the page. So it waits for the forge to find a
    /// conflict, and requests the files of a fork, whose head is not mirrored.
    async fn read_for_actions(
        &self,
        read: &DueRead,
        labeled: &LabeledFacts,
        pull: &PullDetails,
    ) -> Result<(), ReadError> {
        let DueRead { build, source, .. } = read;
        if !triggers::read_history(self.database, build, labeled).await?.is_some_and(|history| history.is_only_ci()) {
            return Ok(());
        }
        if pull.is_conflict_unknown() {
            missing::await_merge(&self.database.session().await?, build, labeled.policy.within_s()).await?;
        }

        let update = labeled.facts.update(&build.push);
        if update.is_from_fork && update.listed_paths.is_none() && pull.state.head == build.push.commit_sha {
            let change = ChangeSet::PullRequest(pull.number);
            let paths = if_visible(self.client.changed_paths(source.upstream_id, &source.name, change).await)?;
            if let Some(paths) = paths.flatten() {
                let session = self.database.session().await?;
                pull_request_changes::save_listed_paths(&session, build.push.event_id, &paths).await?;
            }
        }
        Ok(())
    }

    async fn fetch(
        &mut self,
        source: &ForgeSource,
        name: &str,
        sha: &str,
        is_private: bool,
    ) -> Result<Vec<ForgeStatus>, ForgeError> {
        let none = LatestRuns::default();
        let latest = self.latest_runs.get(&source.repository_id).unwrap_or(&none);
        let results = self.client.results(source.upstream_id, name, sha, is_private, latest).await?;
        if let Some(reason) = results.unreadable {
            self.notes.insert(source.repository_id, reason);
        }

        // Scheduled runs must not displace the build of the push.
        let mut statuses = results.statuses;
        if statuses.len() > CONTEXTS_MAX as usize {
            statuses.retain(|status| status.origin.trigger != Some(Trigger::Unrelated));
        }

        if results.is_partial || statuses.len() > CONTEXTS_MAX as usize {
            self.partial.insert(sha.to_owned());
        }
        Ok(statuses)
    }

    async fn store(&self, source: &ForgeSource, sha: &str, mut found: Vec<ForgeStatus>) -> Result<(), DatabaseError> {
        found.reverse();
        found.sort_by_key(|status| (status.reported_at, status.id));
        found.drain(..found.len().saturating_sub(CONTEXTS_MAX as usize));

        let mut keys = Vec::new();
        for status in &mut found {
            status.context = plain(&status.context).chars().take(CONTEXT_CHARS_MAX).collect();
            status.description = status.description.as_deref().map(plain);
            status.creator = status.creator.as_deref().map(plain);
            // A job keeps its state and its time while it waits for an approval or its start.
            let is_waiting = matches!(status.description.as_deref(), Some(AWAITS_APPROVAL | AWAITS_START));
            let wait = if is_waiting { " waiting" } else { "" };
            keys.push(format!("{} {} {}{wait}", status.id, status.state, status.reported_at));
        }

        let DatabaseClock { as_of, started } = self.clock;
        let now = as_of.checked_add(started.elapsed()).unwrap_or(as_of);
        let forge_now = self.client.clock().unwrap_or(now);
        let local = |time| local_time(time, forge_now, now);

        let mut new = Vec::new();
        for (found, key) in found.iter().zip(&keys) {
            let status = NewStatus {
                sha,
                state: found.state,
                context: &found.context,
                description: found.description.as_deref(),
                target_url: found.target_url.as_deref(),
                creator: found.creator.as_deref().unwrap_or("forge"),
            };
            let origin = StatusOrigin { started_at: found.origin.started_at.map(local), ..found.origin.clone() };
            new.push(ReadStatus { status, key, created_at: local(found.reported_at), origin });
        }
        forge_statuses::insert(self.database, source.repository_id, &new).await
    }
}

/// Converts a time of the forge to the latest one that it can stand for on the database's clock. An earlier one could
/// date a quick build before its push.
fn local_time(time: Timestamp, forge_now: Timestamp, now: Timestamp) -> Timestamp {
    let offset = Some(now.duration_since(forge_now)).filter(|offset| !EQUAL_CLOCKS_MS.contains(&offset.as_millis()));
    let rounding = SignedDuration::from_secs((time.subsec_nanosecond() == 0).into());
    time.checked_add(offset.unwrap_or(SignedDuration::ZERO) + rounding).unwrap_or(now).max(Timestamp::UNIX_EPOCH)
}
