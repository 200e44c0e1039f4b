//! The read phase of a capture: loads cursors and push records, then reads the repository on a blocking thread.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use surehook_outbox::crash::point;
use surehook_outbox::store::{Sql, Transaction};
use uuid::Uuid;

use super::backlog::Backlog;
use super::capturer::CaptureError;
use super::directory;
use super::prepare::{Differences, PrepareRequest};
use super::run::{Confirmed, Findings, Run, Scope, interrupted, owner_error};
use crate::git::hooks::records::Records;
use crate::git::owner::Owner;
use crate::model::cursor::Cursor;
use crate::model::push::NotedPush;
use crate::store::repositories::Origin;
use crate::store::{cursors as store, pushes};

/// The push records read so far.
#[derive(Clone, Default)]
pub(super) struct PushRecords {
    /// The newest first.
    pub(super) pushes: Vec<Arc<NotedPush>>,
    /// The refs that any of them asks to delete.
    deletions: Arc<BTreeSet<Vec<u8>>>,
    /// The updates that did not go through this server.
    pub(super) hook_records: Arc<Records>,
}

impl PushRecords {
    fn into_deletions(mut self) -> Arc<BTreeSet<Vec<u8>>> {
        for name in self.hook_records.deletions() {
            Arc::make_mut(&mut self.deletions).insert(name.clone());
        }
        self.deletions
    }
}

/// The database's side of the comparison.
struct Recorded {
    cursors: BTreeMap<Vec<u8>, Cursor>,
    aside: Vec<Vec<u8>>,
    deletions: Arc<BTreeSet<Vec<u8>>>,
    /// It has only the cursors of changed refs, and no deletions.
    is_partial: bool,
}

impl Run<'_> {
    /// Reads the uncaptured updates. Without a `transaction`, no connection is held while the disk is read.
    pub(super) async fn read(
        &self,
        scope: Scope<'_>,
        transaction: Option<&Transaction<'_>>,
        findings: &mut Findings,
    ) -> Result<Backlog, CaptureError> {
        // Most pushes need only their own cursors. The others take a second pass with all of them.
        let mut names = if let Scope::Changed(names) = scope { Some(names) } else { None };
        let (recorded, backlog) = loop {
            let recorded = Arc::new(match transaction {
                Some(transaction) => self.read_database(transaction, names.take()).await?,
                None => self.read_database(&self.capturer.database.session().await?, names.take()).await?,
            });
            point("announce.cursors_read");
            match self.read_disk(scope, Arc::clone(&recorded)).await {
                Ok(Some(backlog)) => break (recorded, backlog),
                Ok(None) => {}
                Err(held @ CaptureError::Held(_)) => {
                    // Git may have recorded the deletions since the records were read.
                    let records = self.read_hook_records().await?;
                    if records.deletions().all(|name| recorded.deletions.contains(name)) {
                        return Err(held);
                    }
                }
                Err(error) => return Err(error),
            }
        };
        if !backlog.is_empty() {
            let before = Arc::clone(&self.push_records.lock().hook_records);
            let after = self.read_hook_records().await?;
            self.rule_out_removal(&backlog, [&before, &after]).await?;
            self.detect_forge(&after, transaction).await?;
        }
        let found = &backlog.batch.found;
        let (unknown, aside) = (found.unknown.clone(), recorded.aside.clone());
        *findings = Findings { unsettled: found.unsettled, unknown, aside, names: BTreeSet::new() };
        let moved: Vec<_> = found
            .moved
            .iter()
            .filter_map(|(name, position)| Some((name.as_slice(), recorded.cursors.get(name)?.seq, *position)))
            .collect();
        if !moved.is_empty() {
            let session = self.capturer.database.session().await?;
            store::move_positions(&session, self.repository.repository_id, &moved).await?;
        }
        Ok(backlog)
    }

    /// Reads the commits of the next batch. The refs are not read again: the commit detects a cursor that has moved.
    pub(super) async fn next_batch(&self, mut backlog: Backlog) -> Result<Backlog, CaptureError> {
        let (id, limits, cache) = (self.repository.repository_id, self.capturer.limits, Arc::clone(&self.cache));
        self.read_as_owner(move |git_dir| {
            backlog.fill(&directory::open(git_dir, id).map_err(CaptureError::Unavailable)?, &limits, &cache);
            Ok(backlog)
        })
        .await
    }

    /// Runs blocking work on the repository, as its owner if it is imported.
    pub(super) async fn read_as_owner<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Path) -> Result<T, CaptureError> + Send + 'static,
    ) -> Result<T, CaptureError> {
        let (git_dir, origin) = (self.git_dir.clone(), self.repository.origin);
        crate::blocking::run(move || match origin {
            Origin::Hosted => read(&git_dir),
            Origin::Imported => Owner::read(&git_dir, || read(&git_dir)).map_err(owner_error)?,
        })
        .await
        .map_err(interrupted)?
    }

    /// Returns the repository's push records, fetching only the new ones.
    pub(super) async fn read_push_records(&self, client: &impl Sql) -> Result<PushRecords, CaptureError> {
        let known: Vec<Uuid> = self.push_records.lock().pushes.iter().map(|push| push.push_id).collect();
        let new = pushes::noted(client, self.repository.repository_id, &known).await?;
        let mut push_records = self.push_records.lock();
        if !new.is_empty() {
            push_records.pushes.splice(..0, new.into_iter().map(Arc::new));
            let updates = push_records.pushes.iter().flat_map(|push| &push.updates);
            let deletions = updates.filter(|(_, id)| id.is_null()).map(|(name, _)| name.clone()).collect();
            push_records.deletions = Arc::new(deletions);
        }
        Ok(push_records.clone())
    }

    async fn read_database(&self, client: &impl Sql, names: Option<&[Vec<u8>]>) -> Result<Recorded, CaptureError> {
        let id = self.repository.repository_id;
        let (rows, deletions) = match names {
            Some(names) => (store::read_named_refs(client, id, names).await?, Arc::default()),
            None => (store::read_refs(client, id).await?, self.read_push_records(client).await?.into_deletions()),
        };
        let aside = rows.iter().filter(|(_, row)| row.set_aside.is_some()).map(|(name, _)| name.clone()).collect();
        let cursors = rows.into_iter().map(|(name, row)| (name, row.cursor)).collect();
        Ok(Recorded { cursors, aside, deletions, is_partial: names.is_some() })
    }

    /// Returns `None` if `recorded` is partial and the updates need all cursors.
    async fn read_disk(&self, scope: Scope<'_>, recorded: Arc<Recorded>) -> Result<Option<Backlog>, CaptureError> {
        let (names, only) = match scope {
            Scope::Healthy => (None, None),
            Scope::Changed(names) => (Some(names.to_vec()), None),
            Scope::Only(name) => (None, Some(name.to_vec())),
        };
        let (repository_id, object_format) = (self.repository.repository_id, self.repository.object_format.clone());
        let (confirmed, limits, cache) = (self.confirmed, self.capturer.limits, Arc::clone(&self.cache));
        self.read_as_owner(move |git_dir| {
            let request = PrepareRequest {
                git_dir,
                repository_id,
                object_format: &object_format,
                cursors: &recorded.cursors,
                aside: &recorded.aside,
                only: only.as_deref(),
                deletions: &recorded.deletions,
                confirmed: confirmed == Confirmed::Yes,
            };
            let differences = Differences::read(&request, names.as_deref())?;
            if recorded.is_partial && differences.need_all_cursors() {
                return Ok(None);
            }
            Ok(Some(differences.into_backlog(&request, &limits, &cache)?))
        })
        .await
    }
}
