//! Ends the hold of a repository, and shows beforehand what that sends.
//!
//! The reflogs of a stale copy have lines from before the copy was made, and lines of the pushes since it was put in
//! place. Only the latter are news. They continue from the values that receivers know: see `copies.rs`.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;

use gix::ObjectId;
use surehook_core::model::repositories::cursor::{Cursor, HighWater};
use surehook_store::forges::remotes;
use surehook_store::repositories::cursors as store;
use uuid::Uuid;

use super::capturer::{CaptureError, Captured, Capturer};
use super::copies::Cursors;
use super::markers::{is_marked, marker};
use super::order::Chains;
use super::prepare::Differences;
use super::prepared::PrepareRequest;
use super::read::Recorded;
use super::reflog::{Log, Position, Update};
use super::run::{Confirmed, Run};
use super::transitions::baseline_position;
use super::{directory, snapshot};

/// The most that the clock of the reflogs is assumed to differ from the database's.
const CLOCK_DIFFERENCE_SECONDS: i64 = 300;

/// What to do about the refs that went back or disappeared without a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// Send them as force pushes and deletions.
    Send,
    /// Send nothing for them until they are pushed again.
    Skip,
}

/// An update that ending a hold sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedUpdate {
    pub name: Vec<u8>,
    pub before: ObjectId,
    pub after: ObjectId,
}

/// What ending a hold does.
#[derive(Debug)]
pub struct HoldPlan {
    repository_id: Uuid,
    /// Whether the directory lacks pushes that were recorded.
    pub is_stale_copy: bool,
    /// By ref name, and in order within each ref.
    pub updates: Vec<PlannedUpdate>,
    /// The number of refs that remain different from what receivers know.
    pub skipped_refs: usize,
    /// The cursors that get a new position, with that position.
    realigned: Cursors,
}

impl Capturer {
    /// Works out what [`Self::end_hold`] would send. Changes nothing.
    pub async fn plan_hold(&self, repository_id: Uuid, resolution: Resolution) -> Result<HoldPlan, CaptureError> {
        let run = Run::new(self, self.repository(repository_id).await?, Confirmed::Yes);
        run.read_hook_records().await?;

        let session = self.database.session().await?;
        let recorded = Arc::new(run.read_database(&session, None).await?);
        let is_mirror = remotes::is_mirror(&session, repository_id).await?;
        drop(session);

        let committed = run.repository.last_sequence;
        let is_stale_copy = committed > 0 && !is_mirror && run.is_behind(committed).await?;

        // First find the updates that a confirmed capture would send with the present cursors.
        let chains = run.compare(&recorded, recorded.cursors.clone()).await?;
        let is_unmarked = |name: &&Vec<u8>| recorded.cursors.get(*name).is_some_and(|cursor| !is_marked(cursor));
        let names: Vec<Vec<u8>> = chains.keys().filter(is_unmarked).cloned().collect();

        // The resolution decides which of those cursors get another position.
        let positions = match (is_stale_copy, resolution) {
            (true, _) => run.positions_in_copy(&recorded, names, resolution).await?,
            (false, Resolution::Send) => BTreeMap::new(),
            (false, Resolution::Skip) => {
                let zero = run.repository.hash_kind().null();
                let has_vanished = |name: &Vec<u8>| {
                    !recorded.deletions.contains(name)
                        && chains[name].last().is_some_and(|step| step.transition.after.is_null())
                };
                names.into_iter().filter(has_vanished).map(|name| (name, marker(zero))).collect()
            }
        };

        // Then compare again, as the capture will once those positions are stored.
        let mut realigned = Cursors::new();
        for (name, cursor) in &recorded.cursors {
            if let Some(position) = positions.get(name) {
                realigned.insert(name.clone(), Cursor { place: Some(*position), ..*cursor });
            }
        }
        let mut cursors = recorded.cursors.clone();
        cursors.extend(realigned.clone());
        let chains = if realigned.is_empty() { chains } else { run.compare(&recorded, cursors).await? };

        let is_skipped = |(name, cursor): &(&Vec<u8>, &_)| is_marked(cursor) && !chains.contains_key(*name);
        let skipped_refs = if resolution == Resolution::Skip { realigned.iter().filter(is_skipped).count() } else { 0 };

        let mut updates = Vec::new();
        for (name, steps) in chains {
            for step in steps {
                let transition = &step.transition;
                updates.push(PlannedUpdate { name: name.clone(), before: transition.before, after: transition.after });
            }
        }
        Ok(HoldPlan { repository_id, is_stale_copy, updates, skipped_refs, realigned })
    }

    /// Carries out a plan: captures the repository, and makes it active again.
    pub async fn end_hold(&self, plan: &HoldPlan) -> Result<Captured, CaptureError> {
        let id = plan.repository_id;
        let mut session = self.database.session().await?;
        let transaction = session.transaction().await?;
        let committed: HighWater = self.lock(&transaction, id).await?.committed;
        store::realign(&transaction, id, &plan.realigned).await?;
        transaction.commit().await?;
        drop(session);
        let captured = self.confirm_held(id).await?;
        // Otherwise the capture has written the mark.
        if plan.is_stale_copy && captured.events == 0 {
            let run = Run::new(self, self.repository(id).await?, Confirmed::Yes);
            run.write_mark(move |git_dir| directory::write_high_water(git_dir, committed)).await?;
        }
        Ok(captured)
    }
}

impl Run<'_> {
    /// The updates that a confirmed capture would find, if the repository had these cursors.
    async fn compare(&self, recorded: &Arc<Recorded>, cursors: Cursors) -> Result<Chains, CaptureError> {
        let recorded = Arc::clone(recorded);
        let repository_id = self.repository.repository_id;
        let object_format = self.repository.object_format.clone();
        self.read_as_owner(move |git_dir| {
            let request = PrepareRequest {
                git_dir,
                repository_id,
                object_format: &object_format,
                cursors: &cursors,
                aside: &[],
                only: None,
                deletions: &recorded.deletions,
                confirmed: true,
            };

            let mut differences = Differences::read(&request, None)?;
            differences.apply_records(&request, [&recorded.hook_records; 2], &recorded.progress);
            differences.take_unproven(&request, &recorded.hook_records, &recorded.progress);
            let mut chains = differences.into_chains();
            chains.retain(|_, steps| !steps.is_empty());
            Ok(chains)
        })
        .await
    }

    /// The new cursor positions of those of `names` for which a stale copy must not be taken at its word.
    async fn positions_in_copy(
        &self,
        recorded: &Arc<Recorded>,
        names: Vec<Vec<u8>>,
        resolution: Resolution,
    ) -> Result<BTreeMap<Vec<u8>, Position>, CaptureError> {
        let last_push = self.repository.last_pushed_at.map_or(0, jiff::Timestamp::as_second);
        let since = last_push - CLOCK_DIFFERENCE_SECONDS;

        // The values that receivers got around the last push.
        let session = self.capturer.database.session().await?;
        let id = self.repository.repository_id;
        let sent: HashMap<Vec<u8>, Vec<ObjectId>> =
            store::sent_values(&session, id, &names, since - CLOCK_DIFFERENCE_SECONDS).await?;
        drop(session);

        let recorded = Arc::clone(recorded);
        let kind = self.repository.hash_kind();
        self.read_as_owner(move |git_dir: &Path| {
            let names: Vec<&[u8]> = names.iter().map(Vec::as_slice).collect();
            let mut positions = BTreeMap::new();
            for (name, disk, log) in snapshot::histories(git_dir, kind, &names) {
                let known = recorded.cursors[name].value;
                let was_sent = |value| value == known || sent.get(name).is_some_and(|sent| sent.contains(&value));
                let base = value_before(disk, &log, |update| update.seconds >= since && !was_sent(update.new));
                if base == known {
                    let position = if base.is_null() { Position::START } else { baseline_position(base, &log) };
                    positions.insert(name.to_vec(), position);
                } else if base != disk || resolution == Resolution::Skip {
                    positions.insert(name.to_vec(), marker(base));
                }
            }
            Ok(positions)
        })
        .await
    }
}

/// The value that a ref had before the last updates in its reflog for which `is_new` holds.
fn value_before(disk: ObjectId, log: &Log, is_new: impl Fn(&Update) -> bool) -> ObjectId {
    let mut value = disk;
    for update in log.lines.iter().rev().filter_map(|line| line.update.as_ref()) {
        // Any other line belongs to a push that failed.
        if update.new == value {
            if !is_new(update) {
                break;
            }
            value = update.old;
        }
    }
    value
}
