//! The blocking phase of a capture: reads the refs, derives their updates and reads the commits of each. It writes
//! nothing, but syncs the refs that it read.

use std::collections::BTreeMap;
use std::path::Path;

use gix::ObjectId;
use surehook_git::hooks::records::Records;
use surehook_git::imported::WATCHED_BY_KEY;
use surehook_git::scope::RefScope;
use surehook_store::repositories::evidence::Progress;

use super::backlog::Backlog;
use super::directory;
use super::evidence::{self, Held};
use super::order::{self, Chains, Step};
use super::prepared::{FactsCache, PrepareRequest, Prepared};
use super::snapshot::{self, Found};
use super::transitions::{Disappearance, Transition};
use crate::payload::facts::{Limits, Update};
use crate::payload::objects::Objects;

/// Why a repository cannot be captured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PrepareError {
    /// The directory is missing or unreadable, or contains a different repository.
    Unavailable(String),
    /// So many refs are gone that an operator must confirm it.
    Held(String),
}

/// Reads the next ref updates. The repository's identity is verified before and after, to detect an unmounted volume.
pub fn prepare(request: &PrepareRequest<'_>, limits: &Limits, cache: &FactsCache) -> Result<Prepared, PrepareError> {
    let mut differences = Differences::read(request, None)?;
    let none = Records::default();
    differences.apply_records(request, [&none, &none], &Progress::default());
    Ok(differences.into_backlog(request, limits, cache)?.batch)
}

/// The uncaptured updates of a repository, before their commits are read.
pub(super) struct Differences {
    repository: gix::Repository,
    found: Found,
    /// Filled by [`Self::apply_records`].
    chains: Chains,
}

impl Differences {
    /// Compares the refs in `names`, or else all refs, with their cursors.
    pub(super) fn read(request: &PrepareRequest<'_>, names: Option<&[Vec<u8>]>) -> Result<Self, PrepareError> {
        let PrepareRequest { git_dir, cursors, deletions, .. } = *request;
        let repository = open(request)?;
        let kind = repository.object_hash();
        let scope = RefScope::of(&repository);

        let found = match names {
            Some(names) => snapshot::scan_refs(git_dir, kind, scope, names, cursors, deletions),
            None => snapshot::scan_within(git_dir, kind, scope, cursors, deletions),
        };

        directory::verify(git_dir, request.repository_id).map_err(PrepareError::Unavailable)?;
        match found.unreadable {
            Some(reason) => Err(PrepareError::Unavailable(format!("its refs cannot be read: {reason}"))),
            None => Ok(Self { repository, found, chains: Chains::new() }),
        }
    }

    /// Completes the updates from the hook records that were read before and after the refs.
    pub(super) fn apply_records(&mut self, request: &PrepareRequest<'_>, records: [&Records; 2], progress: &Progress) {
        self.chains = evidence::apply_records(request, &self.repository, &mut self.found, records, progress);
    }

    /// Takes out the refs of a watched repository that appeared in bulk without a push.
    pub(super) fn take_unproven(
        &mut self,
        request: &PrepareRequest<'_>,
        records: &Records,
        progress: &Progress,
    ) -> Held {
        if self.repository.config_snapshot().string(WATCHED_BY_KEY).is_none() {
            return Held::default();
        }
        evidence::take_unproven(request, &mut self.chains, records, progress)
    }

    /// The updates of each ref.
    pub(super) fn into_chains(self) -> Chains {
        self.chains
    }

    /// Orders the updates that no hook recorded by the times of their files.
    pub(super) fn add_file_times(&mut self, git_dir: &Path) {
        order::add_file_times(git_dir, &mut self.chains);
    }

    /// Whether the cursors of unchanged refs matter: to list the commits of a new branch, or to judge a disappearance.
    pub(super) fn need_all_cursors(&self) -> bool {
        let mut objects = Objects::new(&self.repository);
        self.found.disappearance.is_some()
            || self.chains.iter().any(|(name, chain)| {
                chain.iter().any(|&Step { transition: Transition { before, after, .. }, .. }| {
                    after.is_null() || Update { name, before, after }.needs_known_commits(&mut objects)
                })
            })
    }

    /// Syncs the updated refs to disk and prepares the first batch.
    pub(super) fn into_backlog(
        self,
        request: &PrepareRequest<'_>,
        limits: &Limits,
        cache: &FactsCache,
    ) -> Result<Backlog, PrepareError> {
        let Self { repository, found, mut chains } = self;
        if let Some(Disappearance::Mass { known, gone }) = found.disappearance
            && !request.confirmed
        {
            return Err(PrepareError::Held(format!("{gone} of {known} refs disappeared at once")));
        }

        chains.retain(|name, _| match request.only {
            Some(only) => name == only,
            None => !request.aside.contains(name),
        });

        if !chains.is_empty() {
            directory::sync_refs(request.git_dir, chains.keys().map(Vec::as_slice))
                .map_err(|error| PrepareError::Unavailable(format!("cannot sync the refs to disk: {error}")))?;
        }

        let batch = Prepared {
            high_water: directory::read_high_water(request.git_dir),
            default_branch: directory::default_branch(request.git_dir),
            found,
            ..Prepared::default()
        };
        let mut backlog = Backlog::new(batch, order::merge(chains, order::ages(&repository)), request.cursors);
        backlog.fill(&repository, limits, cache);
        Ok(backlog)
    }
}

/// Reads the current value and reflog position of each ref, for use as initial cursors.
pub fn baseline(
    request: &PrepareRequest<'_>,
) -> Result<BTreeMap<Vec<u8>, (ObjectId, super::reflog::Position)>, PrepareError> {
    let repository = open(request)?;
    snapshot::baseline(request.git_dir, repository.object_hash()).map_err(PrepareError::Unavailable)
}

fn open(request: &PrepareRequest<'_>) -> Result<gix::Repository, PrepareError> {
    let repository = directory::open(request.git_dir, request.repository_id).map_err(PrepareError::Unavailable)?;
    let format = repository.object_hash().to_string();
    if format != request.object_format {
        return Err(PrepareError::Unavailable(format!(
            "{} has object format {format}, not {}",
            request.git_dir.display(),
            request.object_format
        )));
    }
    Ok(repository)
}
