//! Writes ref updates in one transaction: their events and deliveries, the cursors, and the repository's row.

use surehook_outbox::crash::point;
use surehook_outbox::store::enqueue::NewEvent;
use surehook_outbox::store::repeats::note_restored;
use surehook_outbox::store::routing::enqueue_routed;
use surehook_outbox::store::{DatabaseError, Transaction};
use uuid::Uuid;

use super::numbering::Numbering;
pub use crate::compat::in_accept::*;
use crate::model::cursor::{HighWater, Position};
use crate::model::event::EVENT_TYPE;
use crate::payload::facts::Limits;
use crate::payload::native::{Numbers, Push, event_id, render_with_urls};
use crate::routing::{EventRouter, warnings};
use crate::store::cursors::{Advance, Advanced, advance_refs};
use crate::store::repositories::RepositoryState;
use crate::store::sequence::{self, LockedRepository};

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
    accept_locked(transaction, &repository, updates, numbering, limits).await
}

/// Like [`accept_push`], for a caller that has locked the repository and chosen the numbering.
pub(super) async fn accept_locked(
    transaction: &Transaction<'_>,
    repository: &LockedRepository,
    updates: &[RefUpdate<'_>],
    numbering: Numbering,
    limits: &Limits,
) -> Result<Accepted, DatabaseError> {
    point("accept_push.locked");
    if let Some(state) = repository.state.filter(|state| !state.is_followed()) {
        return Ok(Accepted::Refused(state));
    }
    let advances: Vec<Advance<'_>> = updates.iter().map(RefUpdate::advance).collect();
    if advance_refs(transaction, repository.id, &advances).await? == Advanced::Raced {
        return Ok(Accepted::Raced);
    }
    point("accept_push.cursors_moved");
    let epoch = match numbering {
        Numbering::Continue => repository.committed.epoch,
        Numbering::NewEpoch => Uuid::new_v4(),
        Numbering::Restored { lost_events } => {
            note_restored(transaction, &repository.id.to_string(), lost_events).await?;
            Uuid::new_v4()
        }
    };
    let event_ids = enqueue(transaction, repository, updates, epoch, limits).await?;
    let high_water = HighWater { sequence: repository.committed.sequence + updates.len() as i64, epoch };
    let commit =
        updates.iter().rev().filter(|update| !update.push.after.is_null()).find_map(|update| update.push.facts.head_id);
    sequence::advance(transaction, repository.id, high_water, commit).await?;
    Ok(Accepted::Written { high_water, event_ids })
}

/// Renders and enqueues one event per update, and returns their ids.
async fn enqueue(
    transaction: &Transaction<'_>,
    repository: &LockedRepository,
    updates: &[RefUpdate<'_>],
    sequence_epoch: Uuid,
    limits: &Limits,
) -> Result<Vec<Uuid>, DatabaseError> {
    let (aggregate_id, repository_name) = (repository.id.to_string(), repository.identity.name.as_str());
    let mut rendered = Vec::with_capacity(updates.len());
    for (update, sequence) in updates.iter().zip(repository.committed.sequence + 1..) {
        let numbers = Numbers { event_id: update.event_id(repository.id), sequence, sequence_epoch, repository_name };
        rendered.push((numbers.event_id, render_with_urls(&update.push, &numbers, Some(&repository.identity), limits)));
    }
    let events: Vec<NewEvent<'_>> = rendered
        .iter()
        .map(|(id, payload)| NewEvent {
            event_type: EVENT_TYPE,
            aggregate_id: &aggregate_id,
            payload,
            event_id: Some(*id),
            aggregate_name: Some(repository_name),
            ..NewEvent::default()
        })
        .collect();
    let refs: Vec<&[u8]> = updates.iter().map(|update| update.push.name).collect();
    warnings::log_review_refs(transaction, repository.id, &refs).await?;
    enqueue_routed(transaction, &EventRouter, &events, &[]).await?;
    Ok(rendered.iter().map(|(id, _)| *id).collect())
}

impl<'a> RefUpdate<'a> {
    pub(super) fn event_id(&self, repository_id: Uuid) -> Uuid {
        event_id(repository_id, self.push.name, self.seq, self.push.before, self.push.after)
    }

    fn advance(&self) -> Advance<'a> {
        let Push { name, before, after, .. } = self.push;
        Advance { name, before, after, seq: self.seq, position: self.place }
    }
}
