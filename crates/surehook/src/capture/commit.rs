//! The commit phase of a capture: attributes a batch to its pushes, and commits it between the two marks on disk.

use std::collections::BTreeSet;

use surehook_outbox::crash::point;
use surehook_outbox::store::Transaction;

use super::accept::{Accepted, RefUpdate, accept_locked};
use super::capturer::CaptureError;
use super::directory;
use super::numbering::Numbering;
use super::prepare::{FACTS_BYTES, Prepared, PreparedUpdate};
use super::provenance::Provenance;
use super::reservation::Reservation;
use super::run::Run;
use crate::model::cursor::HighWater;
use crate::payload::native::Push;
use crate::store::sequence::LockedRepository;

/// The most event ids in one log line.
const LOGGED_EVENTS_MAX: usize = 20;

impl Run<'_> {
    /// Commits as many of the first updates as fit, at least one. Returns their count and the last sequence number, or
    /// `None` if another capture came first.
    pub(super) async fn accept(
        &self,
        transaction: Transaction<'_>,
        repository: &LockedRepository,
        prepared: &Prepared,
        locked_first: bool,
    ) -> Result<Option<(usize, HighWater)>, CaptureError> {
        let id = repository.id;
        // A push is recorded before it moves a ref, so reading the records after the refs finds all that matter.
        let push_records = self.read_push_records(&transaction).await?;
        let provenance =
            |update| if repository.is_mirror { Provenance::FETCHED } else { Provenance::of(update, &push_records) };
        let provenances: Vec<Provenance<'_>> = prepared.steps.iter().map(provenance).collect();
        let mut updates: Vec<RefUpdate<'_>> = fitting(&prepared.steps, &provenances)
            .iter()
            .zip(&provenances)
            .map(|(update, provenance)| self.update(update, provenance, prepared.default_branch.as_deref()))
            .collect();
        let numbering = match self.read_reservation().await? {
            Some(reservation) => {
                let is_reserved_order =
                    reservation.arrange(repository.committed, &mut updates, |update| update.event_id(id));
                if !is_reserved_order && !locked_first {
                    // Another process may have reserved updates that happened after this one read the refs.
                    return Ok(None);
                }
                Numbering::from_reservation(repository.committed, prepared.high_water, &reservation, is_reserved_order)
            }
            None => Numbering::from_mark(repository.committed, prepared.high_water),
        };
        let accepted = accept_locked(&transaction, repository, &updates, numbering, &self.capturer.limits).await?;
        match accepted {
            Accepted::Raced => Ok(None),
            Accepted::Refused(state) => Err(CaptureError::NotFollowed(state)),
            Accepted::Written { high_water, event_ids } => {
                let reservation = Reservation::new(high_water, &event_ids);
                self.write_mark(move |git_dir| reservation.write(git_dir)).await?;
                point("accept_push.written");
                transaction.commit().await?;
                point("accept_push.committed");
                self.write_mark(move |git_dir| directory::write_high_water(git_dir, high_water)).await?;
                point("announce.marked");
                let sequence = high_water.sequence;
                // Operators follow the event id from here to the delivery and the receiver.
                let ids =
                    event_ids.iter().take(LOGGED_EVENTS_MAX).map(ToString::to_string).collect::<Vec<_>>().join(" ");
                tracing::info!(
                    repository = %self.repository.name, events = event_ids.len(), sequence, event_id = %ids,
                    pusher = pushers(&updates).as_deref(), "push recorded"
                );
                Ok(Some((event_ids.len(), high_water)))
            }
        }
    }

    fn update<'s>(
        &'s self,
        prepared: &'s PreparedUpdate,
        provenance: &'s Provenance<'s>,
        branch: Option<&'s [u8]>,
    ) -> RefUpdate<'s> {
        let transition = &prepared.step.transition;
        let push = Push {
            repository_id: self.repository.repository_id,
            default_branch: branch,
            name: &prepared.step.name,
            before: transition.before,
            after: transition.after,
            reconstructed: provenance.reconstructed,
            facts: &prepared.facts,
            pusher: provenance.pusher.as_ref(),
            push_options: provenance.options,
        };
        RefUpdate { push, seq: prepared.seq, place: transition.place }
    }
}

/// The known pushers of a batch, which can span several pushes.
fn pushers(updates: &[RefUpdate<'_>]) -> Option<String> {
    let names: BTreeSet<&str> = updates.iter().filter_map(|update| Some(update.push.pusher?.name.as_str())).collect();
    (!names.is_empty()).then(|| Vec::from_iter(names).join(", "))
}

/// The updates that fit into one transaction, at least one. Each event repeats the options of its push.
fn fitting<'s>(updates: &'s [PreparedUpdate], provenances: &[Provenance<'_>]) -> &'s [PreparedUpdate] {
    let mut bytes = 0;
    let fits = |(update, provenance): &(&PreparedUpdate, &Provenance<'_>)| {
        // In JSON a byte may take six.
        bytes += update.facts.bytes() + 6 * provenance.options.iter().map(Vec::len).sum::<usize>();
        bytes <= FACTS_BYTES
    };
    let count = updates.iter().zip(provenances).take_while(fits).count();
    &updates[..count.max(1)]
}
