//! Reads the default branch and the open pull requests of one repository, and older heads until it is clear what is usual.
//!
//! A head gets its `due_at` last, so a failed request never makes a finding of one whose excuse is still unread.

mod default_branch;
mod pull_requests;

use std::mem::discriminant;

use jiff::Timestamp;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::builds::sample::{RepositorySample, SampledHead, UsualBuilds};
use surehook_core::model::forges::ForgeError;
use surehook_forge::Client;
use surehook_outbox::DatabaseError;
use surehook_store::builds::samples::SampledRepository;
use surehook_store::builds::status_reads::{self, ForgeSource};
use surehook_store::builds::{excuses, facts, precedents, statuses};

use super::CheckRun;
use crate::builds::reader::{ReadError, Reader, client_of};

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
    /// A commit has no matching build among its newest results, and the older ones are not read.
    TooManyResults,
}

/// What has been read of one repository.
pub(super) struct RepositoryReading {
    pub(super) sample: RepositorySample,
    pub(super) gap: Option<Gap>,
    /// False while its pull requests remain to be read.
    pub(super) is_final: bool,
    /// Nothing more was read.
    pub(super) is_dormant: bool,
    /// Without their statuses, of which there can be thousands.
    heads: Vec<SampledHead>,
    unreadable_runs: Option<String>,
}

impl Gap {
    pub(super) fn is_failure(&self) -> bool {
        !matches!(self, Self::Invisible(_) | Self::TooManyResults)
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
    /// What the alert has learned.
    known: UsualBuilds,
    is_dormant: bool,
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
    let precedents = precedents::of_repository(run.database, repository.repository_id).await?;
    let excuses =
        excuses::of_repository(&run.database.session().await?, run.endpoint_id, repository.repository_id).await?;
    let known = UsualBuilds { precedents, excuses };

    let mut sampler = Sampler {
        run,
        repository,
        known,
        forge: None,
        heads: Vec::new(),
        gap: None,
        unreadable_runs: None,
        is_dormant: false,
    };
    match sampler.read_heads(earlier).await {
        Ok(()) => {}
        Err(ReadError::Database(error)) => return Err(error),
        Err(ReadError::Forge(error)) if error.cause() == Cause::CredentialsRejected => {
            sampler.gap = Some(Gap::Failed(error));
        }
        Err(ReadError::Forge(ForgeError::Rejected(reason))) => sampler.note_refusal(reason.to_string()),
        Err(ReadError::Forge(error)) => sampler.gap = Some(Gap::Failed(error)),
    }

    let is_final = earlier.is_some() || sampler.forge.is_none() || sampler.gap.is_some() || sampler.is_dormant;
    let gap = sampler.gap.take().or_else(|| sampler.unseen_results());
    let Sampler { mut heads, known, unreadable_runs, is_dormant, .. } = sampler;
    heads.truncate(heads.iter().rposition(|head| !head.is_unread).map_or(0, |last| last + 1));
    heads.shrink_to_fit();

    let others = facts::latest_statuses(run.database, repository.repository_id).await?;
    let mut sample = RepositorySample::new(&repository.name, &heads, &others, &known, &run.glob);
    sample.accepts_previews = run.chooses_contexts;
    sample.is_incomplete = gap.is_some() || !is_final;
    for head in &mut heads {
        head.reports = Vec::new();
    }
    Ok(RepositoryReading { sample, gap, is_final, is_dormant, heads, unreadable_runs })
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
            self.forge = Some((client_of(database, source.connection_id).await?.keeping_reserve(), source));
        } else if self.repository.is_followed && !statuses::has_had_any(database, repository_id).await? {
            self.gap = Some(Gap::NoConnection);
            return Ok(());
        }

        if earlier.is_some() {
            return Box::pin(self.read_pull_requests()).await;
        }
        if self.run.lacks_recent_push(self.repository) && !Box::pin(self.has_recent_pull_request()).await? {
            self.is_dormant = true;
            return Ok(());
        }
        Box::pin(self.read_default_branch()).await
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

    /// Reads the statuses of a head once. The connection's request budget applies, but not the budget for extra
    /// reads, which is left to the builds that are expected.
    async fn read_statuses(&mut self, index: usize) -> Result<(), ReadError> {
        self.read_head(index, None).await
    }

    /// Like [`Self::read_statuses`], with the build in the fork of the pull request that has this number.
    async fn read_head(&mut self, index: usize, fork_number: Option<i64>) -> Result<(), ReadError> {
        let head = &mut self.heads[index];
        if !head.is_unread {
            return Ok(());
        }

        let repository_id = self.repository.repository_id;
        if let Some((client, source)) = &self.forge {
            let mut reader = Reader::new(self.run.database, client.clone(), self.run.clock);
            Box::pin(reader.read_head(source, &head.commit, fork_number)).await?;
            self.unreadable_runs = reader.note(repository_id).map(String::from);
            head.is_partial = reader.is_partial(&head.commit);
        }

        let mut stored = facts::statuses_of(self.run.database, repository_id, &[&head.commit]).await?;
        head.reports = stored.remove(&head.commit).unwrap_or_default();
        head.is_unread = false;
        Ok(())
    }

    /// Reads the unbuilt heads again that have one of the repository's latest runs, because the forge's list for a
    /// commit can lag.
    async fn read_latest_runs(&mut self) -> Result<(), ReadError> {
        let Some((client, source)) = &self.forge else { return Ok(()) };
        let mut reader = Reader::new(self.run.database, client.clone(), self.run.clock);
        reader.read_latest_runs(source).await?;

        for head in &mut self.heads {
            if head.is_unread
                || head.is_built(&self.run.glob)
                || !reader.has_latest_run(source.repository_id, &head.commit)
            {
                continue;
            }
            Box::pin(reader.read_commit(source, &head.commit)).await?;
            let mut stored = facts::statuses_of(self.run.database, source.repository_id, &[&head.commit]).await?;
            head.reports = stored.remove(&head.commit).unwrap_or_default();
        }
        Ok(())
    }

    /// Why a build may exist that the successful requests have not shown.
    fn unseen_results(&self) -> Option<Gap> {
        if self.heads.iter().any(|head| head.is_partial && !head.is_built(&self.run.glob)) {
            return Some(Gap::TooManyResults);
        }
        // The check runs do not matter if the CI server's results arrive in another way.
        self.unreadable_runs.clone().filter(|_| !self.has_build()).map(Gap::Invisible)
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
