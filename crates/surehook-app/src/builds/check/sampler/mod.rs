//! Reads the default branch and the open pull requests of one repository, and older heads until it is clear what is usual.
//!
//! A head gets its `due_at` last, so a failed request never makes a finding of one whose excuse is still unread.
//!
//! `default_branch` and `pull_requests` read the heads, and `ages` decides whether one is too recent or too old to judge.
//! `history` searches older commits for the last build, and `workflows` for a workflow that has stopped.
//! `again` reads a finding after the check.

mod again;
mod ages;
mod default_branch;
mod history;
mod pull_requests;
mod workflows;

use std::collections::HashSet;
use std::mem::discriminant;

use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::builds::UsualBuilds;
use surehook_core::model::builds::actions::ActionsOutlook;
use surehook_core::model::builds::sample::{LISTED_COMMITS_MAX, ListedWorkflow, RepositorySample, SampledHead};
use surehook_core::model::forges::ForgeError;
use surehook_core::model::message::{Message, Setting};
use surehook_forge::{Client, LatestRuns};
use surehook_runtime::DatabaseError;

use super::CheckRun;
use crate::builds::reader::{ReadError, Reader, has_matching_run};
use crate::builds::sql::samples::SampledRepository;
use crate::builds::sql::status_reads::{self, ForgeSource};
use crate::builds::sql::unbuilt_heads::{FoundHead, HeadChange, KeptHead};
use crate::builds::sql::{excuses, facts, precedents, records, statuses};

/// Why a repository's results could not all be read.
pub(super) enum Gap {
    /// It is followed without a forge connection, and nobody reports its statuses to surehook.
    NoConnection,
    Paused,
    /// This process cannot read its directory.
    NoFiles,
    Refused {
        reason: Message,
        /// What to grant. `None` unless the token lacks a permission.
        permission: Option<&'static str>,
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
    pub(super) has_pull_request_status: bool,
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
            (Self::Refused { reason, permission }, Self::Refused { reason: other, permission: other_permission }) => {
                reason.cause() == other.cause() && permission == other_permission
            }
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
    /// Present together with `forge`.
    reader: Option<Reader<'a>>,
    heads: Vec<SampledHead>,
    /// The pull requests whose heads have a matching pipeline in their forks. They are no findings, and teach nothing.
    built_in_forks: HashSet<i64>,
    workflows: Vec<ListedWorkflow>,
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
    let mut sampler = Sampler::new(run, repository).await?;
    match sampler.read_heads(earlier).await {
        Ok(()) => {}
        Err(ReadError::Database(error)) => return Err(error),
        Err(ReadError::Forge(error)) if error.cause() == Cause::CredentialsRejected => {
            sampler.gap = Some(Gap::Failed(error));
        }
        Err(ReadError::Forge(ForgeError::Rejected(reason))) => sampler.note_refusal(reason),
        Err(ReadError::Forge(error)) => sampler.gap = Some(Gap::Failed(error)),
    }

    let is_final = earlier.is_some() || sampler.forge.is_none() || sampler.gap.is_some() || sampler.is_dormant;
    let gap = sampler.gap.take().or_else(|| sampler.unseen_results());
    let Sampler { mut heads, known, workflows, unreadable_runs, is_dormant, .. } = sampler;
    drop_unused_commits(&mut heads);

    let others = facts::latest_statuses(run.database, repository.repository_id).await?;
    let mut sample = RepositorySample::new(&repository.name, &heads, &others, &known, &run.glob);
    if run.policy.expects_only_usual() {
        sample.find_stopped_workflows(&heads, &known);
    }
    sample.workflows = workflows;
    sample.accepts_previews = run.policy.chooses_contexts();
    sample.is_incomplete = gap.is_some() || !is_final;
    let has_pull_request_status = heads.iter().any(|head| head.pull_request.is_some() && !head.reports.is_empty());
    for head in &mut heads {
        head.reports = Vec::new();
    }
    Ok(RepositoryReading { sample, gap, is_final, is_dormant, has_pull_request_status, heads, unreadable_runs })
}

/// What has become of a head that an earlier check has found. `None` if that cannot be read now.
pub(super) async fn read_again(
    run: &CheckRun<'_>,
    repository: &SampledRepository,
    head: &KeptHead,
) -> Result<Option<HeadChange>, ReadError> {
    let mut sampler = Sampler::new(run, repository).await?;
    sampler.connect().await?;
    if sampler.gap.is_some() { Ok(None) } else { sampler.read_kept(head).await }
}

/// Whether path filters excuse a head that a check has found. That check may have had no mirror yet.
pub(super) async fn is_filtered(
    run: &CheckRun<'_>,
    repository: &SampledRepository,
    found: &FoundHead,
) -> Result<bool, DatabaseError> {
    let mut reading = Box::pin(read(run, repository, None)).await?;
    if found.pull_request.is_some() && !reading.is_final {
        reading = Box::pin(read(run, repository, Some(&reading))).await?;
    }
    Ok(reading.heads.iter().any(|head| head.commit == found.commit_sha && head.actions == ActionsOutlook::Filtered))
}

/// What the alert has learned about a repository.
async fn known_builds(run: &CheckRun<'_>, repository: &SampledRepository) -> Result<UsualBuilds, DatabaseError> {
    let mut precedents = precedents::of_repository(run.database, repository.repository_id).await?;
    let session = run.database.session().await?;
    let excuses = excuses::of_repository(&session, run.policy.endpoint_id, repository.repository_id).await?;
    let record = records::find_summary(&session, run.policy.endpoint_id, repository.repository_id).await?;

    let record = record.for_glob(run.policy.context());
    if run.policy.chooses_contexts() {
        precedents = record.usual_ci().own_precedents(precedents);
    }
    Ok(UsualBuilds { precedents, excuses, record })
}

/// Drops the oldest commits that show nothing, because a check holds the heads of all repositories.
fn drop_unused_commits(heads: &mut Vec<SampledHead>) {
    while let Some(last) = heads.last() {
        let is_empty_probe = heads.len() > LISTED_COMMITS_MAX && last.pull_request.is_none() && last.reports.is_empty();
        if !last.is_unread && !is_empty_probe {
            break;
        }
        heads.pop();
    }
    heads.shrink_to_fit();
}

impl<'a> Sampler<'a> {
    async fn new(run: &'a CheckRun<'a>, repository: &'a SampledRepository) -> Result<Self, DatabaseError> {
        Ok(Self {
            run,
            repository,
            known: known_builds(run, repository).await?,
            forge: None,
            reader: None,
            heads: Vec::new(),
            built_in_forks: HashSet::new(),
            workflows: Vec::new(),
            gap: None,
            unreadable_runs: None,
            is_dormant: false,
        })
    }

    /// Finds the source of the repository's statuses, or else sets the gap.
    async fn connect(&mut self) -> Result<(), ReadError> {
        let database = self.run.database;
        let repository_id = self.repository.repository_id;
        if let Some(source) = status_reads::source(database, repository_id).await? {
            if self.repository.is_paused || self.run.is_installation_paused {
                self.gap = Some(Gap::Paused);
                return Ok(());
            }
            let client = self.run.client_of(source.connection_id).await?;
            self.reader = Some(Reader::new(database, client.clone(), self.run.clock));
            self.forge = Some((client, source));
        } else if self.repository.is_followed && !statuses::has_had_any(database, repository_id).await? {
            self.gap = Some(Gap::NoConnection);
        }
        Ok(())
    }

    async fn read_heads(&mut self, earlier: Option<&RepositoryReading>) -> Result<(), ReadError> {
        if let Some(earlier) = earlier {
            self.resume(earlier).await?;
        }
        self.connect().await?;
        if self.gap.is_some() {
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
        self.workflows.clone_from(&earlier.sample.workflows);
        self.unreadable_runs.clone_from(&earlier.unreadable_runs);
        Ok(())
    }

    /// Reads the statuses of a head once. The connection's request budget applies, but not the budget for extra
    /// reads, which is left to the builds that are expected.
    async fn read_statuses(&mut self, index: usize) -> Result<(), ReadError> {
        if self.heads[index].is_unread {
            self.read_head(index, None).await?;
            self.mark_bystanders();
        }
        Ok(())
    }

    /// With the number of a pull request, it also reads the build of its merge, or the one that ran in its fork.
    async fn read_head(&mut self, index: usize, pull_number: Option<i64>) -> Result<(), ReadError> {
        let head = &mut self.heads[index];
        let repository_id = self.repository.repository_id;
        if let (Some((_, source)), Some(reader)) = (&self.forge, &mut self.reader) {
            let in_fork = Box::pin(reader.read_head(source, &head.commit, pull_number)).await?;
            if in_fork.is_some_and(|build| build.sha == head.commit && has_matching_run(&build, &self.run.glob)) {
                self.built_in_forks.extend(pull_number);
            }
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
        let (Some((_, source)), Some(reader)) = (&self.forge, &mut self.reader) else { return Ok(()) };
        reader.read_latest_runs(source).await?;

        for index in 0..self.heads.len() {
            let head = &self.heads[index];
            let has_run = self.latest_runs().is_some_and(|latest| !latest.ids_of(&head.commit).is_empty());
            if has_run && !head.is_unread && !head.is_built(&self.run.glob) {
                self.read_head(index, None).await?;
            }
        }
        self.mark_bystanders();
        Ok(())
    }

    /// `None` before [`Self::read_latest_runs`].
    fn latest_runs(&self) -> Option<&LatestRuns> {
        self.reader.as_ref()?.latest_runs(self.repository.repository_id)
    }

    fn mark_bystanders(&mut self) {
        if self.run.policy.chooses_contexts() {
            self.known.mark_bystanders(&mut self.heads);
        }
    }

    /// Whether the head counts as built only until it is known that another CI server is usual.
    fn may_have_only_bystanders(&self, head: &SampledHead) -> bool {
        self.run.policy.chooses_contexts() && head.is_built(&self.run.glob) && !self.known.has_known_build(head)
    }

    /// Why a build may exist that the successful requests have not shown.
    fn unseen_results(&self) -> Option<Gap> {
        if self.heads.iter().any(|head| head.is_partial && !head.is_built(&self.run.glob)) {
            return Some(Gap::TooManyResults);
        }
        // The check runs do not matter if the CI server's results arrive in another way.
        self.unreadable_runs.clone().filter(|_| !self.has_build()).map(Gap::Invisible)
    }

    fn has_build(&self) -> bool {
        self.heads.iter().any(|head| head.is_built(&self.run.glob))
    }

    fn note_refusal(&mut self, reason: Message) {
        let Some((client, _)) = &self.forge else {
            self.gap = Some(Gap::Failed(ForgeError::Rejected(reason)));
            return;
        };
        let permission = (reason.setting() == Some(Setting::Token)).then(|| client.results_permission());
        self.gap = Some(Gap::Refused { reason, permission });
    }
}
