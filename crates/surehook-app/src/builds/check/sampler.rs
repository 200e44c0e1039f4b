//! Reads the default branch and the open pull requests of one repository, and older heads until it is clear what is usual.

use std::mem::discriminant;
use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use surehook_capture::repository::heads;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::builds::Report;
use surehook_core::model::builds::sample::{BranchCommit, RepositorySample, SampledHead, is_conclusive};
use surehook_core::model::endpoints::filter::{DeliveredChange, Demand};
use surehook_core::model::forges::ForgeError;
use surehook_forge::{Client, ListedPull};
use surehook_outbox::DatabaseError;
use surehook_store::builds::samples::SampledRepository;
use surehook_store::builds::status_reads::{self, ForgeSource};
use surehook_store::builds::{facts, statuses};

use super::CheckRun;
use crate::builds::heads::read_repository;
use crate::builds::reader::{ReadError, Reader, client_of};
use crate::builds::survey::{SAMPLED_HEADS_MAX, head_of};

/// Stands for the default branch while its name is unknown.
const UNNAMED_BRANCH: &str = "HEAD";
/// The most open pull requests that are read, and the most others.
const PULL_REQUESTS_MAX: usize = 3;
/// A pull request that has not changed for longer may predate the CI server.
const PULL_REQUEST_AGE_MAX: SignedDuration = SignedDuration::from_hours(30 * 24);

/// Why a repository's results could not all be read.
pub(super) enum Gap {
    /// It is followed without a forge connection, and nobody reports its statuses to surehook.
    NoConnection,
    Paused,
    /// This process cannot read its directory.
    NoFiles,
    Refused {
        reason: String,
        permission: &'static str,
    },
    Failed(ForgeError),
    /// It has no matching build, and some kinds of result are invisible for this reason.
    Invisible(String),
}

/// What has been read of one repository.
pub(super) struct RepositoryReading {
    pub(super) sample: RepositorySample,
    pub(super) gap: Option<Gap>,
    /// False while its pull requests remain to be read.
    pub(super) is_final: bool,
    /// Without their statuses, of which there can be thousands.
    heads: Vec<SampledHead>,
    unreadable_runs: Option<String>,
}

impl Gap {
    pub(super) fn is_failure(&self) -> bool {
        !matches!(self, Self::Invisible(_))
    }

    /// The texts of errors cannot be compared, because each names its own request.
    pub(super) fn has_same_cause(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Failed(error), Self::Failed(other)) => error.cause() == other.cause(),
            (Self::Refused { permission, .. }, Self::Refused { permission: other, .. }) => permission == other,
            _ => discriminant(self) == discriminant(other),
        }
    }
}

struct Sampler<'a> {
    run: &'a CheckRun<'a>,
    repository: &'a SampledRepository,
    forge: Option<(Client, ForgeSource)>,
    heads: Vec<SampledHead>,
    gap: Option<Gap>,
    /// Why its check runs cannot be read.
    unreadable_runs: Option<String>,
}

/// Reads the default branch, or adds the pull requests to an `earlier` reading.
pub(super) async fn read(
    run: &CheckRun<'_>,
    repository: &SampledRepository,
    earlier: Option<&RepositoryReading>,
) -> Result<RepositoryReading, DatabaseError> {
    let mut sampler = Sampler { run, repository, forge: None, heads: Vec::new(), gap: None, unreadable_runs: None };
    match sampler.read_heads(earlier).await {
        Ok(()) => {}
        Err(ReadError::Database(error)) => return Err(error),
        Err(ReadError::Forge(error)) if error.cause() == Cause::CredentialsRejected => {
            sampler.gap = Some(Gap::Failed(error));
        }
        Err(ReadError::Forge(ForgeError::Rejected(reason))) => sampler.note_refusal(reason.to_string()),
        Err(ReadError::Forge(error)) => sampler.gap = Some(Gap::Failed(error)),
    }
    let others = facts::latest_statuses(run.database, repository.repository_id).await?;
    let mut sample = RepositorySample::new(&repository.name, &sampler.heads, &others);
    let is_final = earlier.is_some() || sampler.forge.is_none() || sampler.gap.is_some();
    // The check runs do not matter if the CI server's results arrive in another way.
    if sampler.gap.is_none() && !sampler.has_build() {
        sampler.gap = sampler.unreadable_runs.clone().map(Gap::Invisible);
    }
    let Sampler { mut heads, gap, unreadable_runs, .. } = sampler;
    sample.is_incomplete = gap.is_some() || !is_final;
    for head in &mut heads {
        head.reports = Vec::new();
    }
    Ok(RepositoryReading { sample, gap, is_final, heads, unreadable_runs })
}

impl Sampler<'_> {
    async fn read_heads(&mut self, earlier: Option<&RepositoryReading>) -> Result<(), ReadError> {
        let database = self.run.database;
        let repository_id = self.repository.repository_id;
        if let Some(earlier) = earlier {
            self.resume(earlier).await?;
        }
        if let Some(source) = status_reads::source(database, repository_id).await? {
            if self.repository.is_paused || self.run.is_installation_paused {
                self.gap = Some(Gap::Paused);
                return Ok(());
            }
            self.forge = Some((client_of(database, source.connection_id).await?, source));
        } else if self.repository.is_followed && !statuses::has_had_any(database, repository_id).await? {
            self.gap = Some(Gap::NoConnection);
            return Ok(());
        }
        match earlier {
            None => Box::pin(self.read_default_branch()).await,
            Some(_) => Box::pin(self.read_pull_requests()).await,
        }
    }

    async fn resume(&mut self, earlier: &RepositoryReading) -> Result<(), DatabaseError> {
        let commits = Vec::from_iter(earlier.heads.iter().map(|head| head.commit.as_str()));
        let mut stored = facts::statuses_of(self.run.database, self.repository.repository_id, &commits).await?;
        for head in &earlier.heads {
            self.heads.push(SampledHead { reports: stored.remove(&head.commit).unwrap_or_default(), ..head.clone() });
        }
        self.unreadable_runs.clone_from(&earlier.unreadable_runs);
        Ok(())
    }

    async fn read_default_branch(&mut self) -> Result<(), ReadError> {
        let Some((branch, commits)) = self.default_branch().await? else { return Ok(()) };
        for commit in commits {
            let needs_build = self.heads.is_empty() && !commit.has_skip_marker;
            // A commit can be much older than its push.
            let pushed_at = commit.committed_at.max(self.repository.active_at.unwrap_or(Timestamp::MIN));
            let due_at = if needs_build { self.due_at(pushed_at) } else { None };
            let reports = self.read_statuses(&commit.id).await?;
            self.heads.push(SampledHead {
                branch: branch.clone(),
                pull_request: None,
                commit: commit.id,
                due_at,
                reports,
            });
            if is_conclusive(&self.heads, &self.run.glob) {
                break;
            }
        }
        if branch == UNNAMED_BRANCH {
            self.name_default_branch().await?;
        }
        if let Some(head) = self.heads.first_mut()
            && self.run.rules.filter.refs.check(&format!("refs/heads/{}", head.branch)).is_err()
        {
            head.due_at = None;
        }
        Ok(())
    }

    /// Its name and its latest commits: from the disk, or else from the forge.
    async fn default_branch(&mut self) -> Result<Option<(String, Vec<BranchCommit>)>, ReadError> {
        if self.forge.is_none() || !self.repository.is_outdated {
            let read = |git_dir: &Path, id| heads::default_branch(git_dir, id, SAMPLED_HEADS_MAX);
            if let Some(found) = read_repository(self.run.database, self.repository.repository_id, read).await? {
                return Ok(Some(found));
            }
        }
        let Some((client, source)) = &self.forge else {
            self.gap = Some(Gap::NoFiles);
            return Ok(None);
        };
        let commits = client.first_parents(source.upstream_id, &source.name, UNNAMED_BRANCH, SAMPLED_HEADS_MAX).await?;
        Ok(Some((UNNAMED_BRANCH.to_owned(), commits)))
    }

    /// The name costs a request, and matters only if the head can become a finding.
    async fn name_default_branch(&mut self) -> Result<(), ReadError> {
        let Some((client, source)) = &self.forge else { return Ok(()) };
        if self.heads.iter().skip(1).all(|parent| parent.reports.is_empty()) {
            return Ok(());
        }
        let found = client.repository(source.upstream_id).await?;
        if let Some(name) = found.and_then(|found| found.default_branch) {
            for head in &mut self.heads {
                head.branch.clone_from(&name);
            }
        }
        Ok(())
    }

    async fn read_pull_requests(&mut self) -> Result<(), ReadError> {
        let Some((client, source)) = self.forge.clone() else { return Ok(()) };
        let listed = client.latest_pull_requests(source.upstream_id, &source.name).await?;
        if listed.incomplete_until == Some(Timestamp::MAX) {
            self.note_refusal("the forge refuses to list the pull requests".into());
        }
        let (open, others): (Vec<ListedPull>, Vec<ListedPull>) =
            listed.pulls.into_iter().partition(|pull| self.needs_build(pull));
        let first = self.heads.len();
        for pull in open.iter().take(PULL_REQUESTS_MAX) {
            let Some(mut head) = self.read_pull_request(pull).await? else { continue };
            // The mirror lacks the commits of forks.
            let is_skipped = !head.is_built(&self.run.glob) && {
                let commits = client.first_parents(source.upstream_id, &source.name, &head.commit, 1).await?;
                commits.iter().any(|commit| commit.has_skip_marker)
            };
            if !is_skipped {
                head.due_at = self.due_at(pull.updated_at);
            }
            self.heads.push(head);
        }
        for pull in others.iter().take(PULL_REQUESTS_MAX) {
            if (open.is_empty() && self.has_build()) || is_conclusive(&self.heads[first..], &self.run.glob) {
                break;
            }
            let head = self.read_pull_request(pull).await?;
            self.heads.extend(head);
        }
        Ok(())
    }

    async fn read_pull_request(&mut self, pull: &ListedPull) -> Result<Option<SampledHead>, ReadError> {
        let Some(commit) = head_of(pull) else { return Ok(None) };
        let reports = self.read_statuses(commit).await?;
        let branch = pull.branch.clone().unwrap_or_default();
        Ok(Some(SampledHead { branch, pull_request: Some(pull.number), commit: commit.into(), due_at: None, reports }))
    }

    /// It leaves the budget for extra reads to the builds that are expected. The connection's request budget applies.
    async fn read_statuses(&mut self, commit: &str) -> Result<Vec<Report>, ReadError> {
        let repository_id = self.repository.repository_id;
        if let Some((client, source)) = &self.forge {
            let mut reader = Reader::new(self.run.database, client.clone(), self.run.clock);
            Box::pin(reader.read_commit(source, commit)).await?;
            self.unreadable_runs = reader.note(repository_id).map(String::from);
        }
        let mut stored = facts::statuses_of(self.run.database, repository_id, &[commit]).await?;
        Ok(stored.remove(commit).unwrap_or_default())
    }

    fn needs_build(&self, pull: &ListedPull) -> bool {
        pull.state.as_ref().is_some_and(|state| state.is_open && !state.is_draft)
            && self.run.clock.as_of.duration_since(pull.updated_at) <= PULL_REQUEST_AGE_MAX
            && !pull.facts.has_skip_marker
            && matches!(self.run.rules.demand(DeliveredChange::PullRequest(&pull.facts)), Demand::Build { .. })
    }

    /// `None` with a filter for paths, because a head does not show which files its push has changed.
    fn due_at(&self, changed_at: Timestamp) -> Option<Timestamp> {
        if self.run.rules.filter.paths.is_empty() { changed_at.checked_add(self.run.within).ok() } else { None }
    }

    fn has_build(&self) -> bool {
        self.heads.iter().any(|head| head.is_built(&self.run.glob))
    }

    fn note_refusal(&mut self, reason: String) {
        self.gap = Some(match &self.forge {
            Some((client, _)) => Gap::Refused { reason, permission: client.results_permission() },
            None => Gap::Failed(ForgeError::Rejected(reason.into())),
        });
    }
}
