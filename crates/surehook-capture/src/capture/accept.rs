//! Writes ref updates in one transaction: their events and deliveries, the cursors, and the repository's row.
//!
//! A small push can render to gigabytes, because each ref repeats its commits and each format repeats the event. The
//! events are therefore rendered first, and a transaction takes only as many as fit into its limit.

use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_core::model::repositories::cursor::{HighWater, Position};
use surehook_outbox::store::lanes::rehearsal;
use surehook_outbox::store::lanes::repeats::note_restored;
use surehook_outbox::store::operate::parking;
use surehook_outbox::store::publishing::batch::RoutedBatch;
use surehook_outbox::store::publishing::enqueue::NewEvent;
use surehook_runtime::crash::point;
use surehook_runtime::{DatabaseError, Transaction};
use surehook_store::repositories::cursors::{Advance, Advanced, advance_refs};
use surehook_store::repositories::sequence::{self, LockedRepository};
use surehook_store::repositories::{RepositoryState, recapture};
use uuid::Uuid;

use super::numbering::Numbering;
use crate::payload::facts::Limits;
use crate::payload::native::{Detail, Numbers, Push, event_id, render_with_urls};
use crate::routing::EventRouter;

/// The directory of the self-check's repository, and the group in its name. No other name starts with a dot.
pub const SELF_CHECK_GROUP: &str = ".self-check";

/// A ref update to record.
#[derive(Clone, Copy, Debug)]
pub struct RefUpdate<'a> {
    /// The content of the event.
    pub push: Push<'a>,
    /// The number of the update within its ref.
    pub seq: i64,
    /// The cursor's position after the update.
    pub place: Position,
}

/// The outcome of [`accept_push`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Accepted {
    /// Everything is written; it takes effect with the caller's commit.
    Written {
        /// The last sequence number assigned.
        high_water: HighWater,
        /// The ids of the events, in the order of the steps.
        event_ids: Vec<Uuid>,
    },
    /// Another capture moved a cursor first.
    Raced,
    /// The repository is not captured in this state.
    Refused(RepositoryState),
}

/// Records ref updates in the caller's transaction. The updates of each ref must be in order and without gaps.
/// `high_water` is the mark on disk: if the database is behind it, a new epoch starts.
///
/// Commit after [`Accepted::Written`], and roll back after any other result.
pub async fn accept_push(
    transaction: &Transaction<'_>,
    repository_id: Uuid,
    updates: &[RefUpdate<'_>],
    high_water: Option<HighWater>,
    limits: &Limits,
) -> Result<Accepted, DatabaseError> {
    let repository = sequence::lock(transaction, repository_id).await?;
    let numbering = Numbering::from_mark(repository.committed, high_water);
    let planned =
        Vec::from_iter(updates.iter().map(|&update| Planned { update, detail: Detail::Full, pusher_id: None }));
    let batch = Batch::render(transaction, &repository, &planned, numbering, limits, usize::MAX).await?;
    batch.write(transaction, &repository).await
}

/// An update to render.
#[derive(Clone, Copy)]
pub(super) struct Planned<'a> {
    pub(super) update: RefUpdate<'a>,
    /// How much its payload lists.
    pub(super) detail: Detail,
    /// The id of the pusher's account in the forge.
    pub(super) pusher_id: Option<i64>,
}

/// Events that are rendered for all endpoints, but not written yet.
pub(super) struct Batch<'a> {
    updates: Vec<RefUpdate<'a>>,
    /// The id and the payload of each.
    events: Vec<(Uuid, Vec<u8>)>,
    routed: RoutedBatch,
    numbering: Numbering,
    epoch: Uuid,
}

impl<'a> Batch<'a> {
    /// Renders the first `updates` of a locked repository, until they reach `bytes_max` in all formats; at least one.
    pub(super) async fn render(
        transaction: &Transaction<'_>,
        repository: &LockedRepository,
        updates: &[Planned<'a>],
        numbering: Numbering,
        limits: &Limits,
        bytes_max: usize,
    ) -> Result<Self, DatabaseError> {
        point("accept_push.locked");
        // A repository that was restored with the database has no mark of the numbers that were used after the backup.
        let is_continued = numbering == Numbering::Continue && !repository.needs_new_epoch;
        let epoch = if is_continued { repository.committed.epoch } else { Uuid::new_v4() };
        let mut events = render_native(repository, updates, epoch, limits, bytes_max);

        let mut routed = RoutedBatch::default();
        let aggregate_id = repository.id.to_string();
        let name = &repository.identity.name;
        routed.route(transaction, &EventRouter, &new_events(&events, &aggregate_id, name), bytes_max).await?;

        // Other formats take space too, so fewer events may fit.
        events.truncate(routed.sizes().len());
        let updates = updates.iter().take(events.len()).map(|planned| planned.update).collect();
        Ok(Self { updates, events, routed, numbering, epoch })
    }

    /// The updates that fit.
    pub(super) fn updates(&self) -> &[RefUpdate<'a>] {
        &self.updates
    }

    /// The bytes that each event stores, in all formats.
    pub(super) fn sizes(&self) -> &[usize] {
        self.routed.sizes()
    }

    /// Like [`accept_push`], in the transaction that rendered the batch.
    pub(super) async fn write(
        &self,
        transaction: &Transaction<'_>,
        repository: &LockedRepository,
    ) -> Result<Accepted, DatabaseError> {
        if let Some(state) = repository.state.filter(|state| !state.is_followed()) {
            return Ok(Accepted::Refused(state));
        }

        let updates = &self.updates;
        let advances: Vec<Advance<'_>> = updates.iter().map(RefUpdate::advance).collect();
        let high_water =
            HighWater { sequence: repository.committed.sequence + updates.len() as i64, epoch: self.epoch };
        let commit = updates
            .iter()
            .rev()
            .filter(|update| !update.push.after.is_null())
            .find_map(|update| update.push.facts.head_id);

        let (cursors, numbered) = tokio::join!(
            biased;
            advance_refs(transaction, repository.id, &advances),
            sequence::advance(transaction, repository.id, high_water, commit),
        );
        if cursors? == Advanced::Raced {
            return Ok(Accepted::Raced);
        }
        numbered?;
        point("accept_push.cursors_moved");

        let aggregate_id = repository.id.to_string();
        if let Numbering::Restored { lost_events } = self.numbering {
            note_restored(transaction, &aggregate_id, lost_events).await?;
        }

        let events = new_events(&self.events, &aggregate_id, &repository.identity.name);
        self.routed.record(transaction, &events, &[]).await?;

        let event_ids = Vec::from_iter(self.events.iter().map(|(id, _)| *id));
        // A watch finds a repository again that was created after the backup.
        let is_found_again = repository.committed.sequence == 0 && matches!(self.numbering, Numbering::Restored { .. });
        if repository.awaits_recapture
            || (is_found_again && recapture::begin_if_restored(transaction, repository.id).await?)
        {
            parking::park_events(transaction, &event_ids).await?;
        }
        Ok(Accepted::Written { high_water, event_ids })
    }
}

/// The id and the native payload of each of the first `updates`, until the payloads reach `bytes_max`.
fn render_native(
    repository: &LockedRepository,
    updates: &[Planned<'_>],
    epoch: Uuid,
    limits: &Limits,
    bytes_max: usize,
) -> Vec<(Uuid, Vec<u8>)> {
    let identity = &repository.identity;
    let mut events = Vec::new();
    let mut bytes = 0;
    for (Planned { update, detail, pusher_id }, sequence) in updates.iter().zip(repository.committed.sequence + 1..) {
        let event_id = update.event_id(repository.id);
        let numbers = Numbers { event_id, sequence, sequence_epoch: epoch, repository_name: &identity.name };
        let payload = render_with_urls(&update.push, &numbers, Some(identity), *pusher_id, limits, *detail);

        bytes += payload.len();
        events.push((event_id, payload));
        if bytes >= bytes_max {
            break;
        }
    }
    events
}

fn new_events<'e>(events: &'e [(Uuid, Vec<u8>)], aggregate_id: &'e str, name: &'e str) -> Vec<NewEvent<'e>> {
    // An endpoint for all repositories must not match the self-check's.
    let event_type = if name.starts_with(SELF_CHECK_GROUP) { rehearsal::EVENT_TYPE } else { EVENT_TYPE };
    events
        .iter()
        .map(|(id, payload)| NewEvent {
            event_type,
            aggregate_id,
            payload,
            event_id: Some(*id),
            aggregate_name: Some(name),
            ..NewEvent::default()
        })
        .collect()
}

impl<'a> RefUpdate<'a> {
    pub(super) fn event_id(&self, repository_id: Uuid) -> Uuid {
        event_id(repository_id, self.push.name, self.seq, self.push.before, self.push.after)
    }

    pub(super) fn advance(&self) -> Advance<'a> {
        let Push { name, before, after, .. } = self.push;
        Advance { name, before, after, seq: self.seq, position: self.place }
    }
}
