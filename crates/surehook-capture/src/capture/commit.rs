//! The commit phase of a capture: attributes a batch to its pushes, and commits it between the two marks on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use surehook_core::model::repositories::cursor::HighWater;
use surehook_runtime::crash::point;
use surehook_runtime::{DatabaseError, Transaction};
use surehook_store::forges::reports::captured;
use surehook_store::repositories::evidence;
use surehook_store::repositories::sequence::LockedRepository;
use uuid::Uuid;

use super::accept::{Accepted, Batch, Planned, RefUpdate};
use super::backlog::Backlog;
use super::budget::Pushed;
use super::capturer::CaptureError;
use super::directory;
use super::numbering::Numbering;
use super::prepared::{Prepared, PreparedUpdate};
use super::provenance::Provenance;
use super::read::PushRecords;
use super::reservation::Reservation;
use super::run::Run;
use crate::payload::native::{Detail, Push, event_id};

/// A transaction ends with the event at which its payloads reach this size, over all formats and endpoints.
const TRANSACTION_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The most event ids in one log line.
const LOGGED_EVENTS_MAX: usize = 20;

impl Run<'_> {
    /// Commits as many of the first updates as fit, at least one. Returns their count and the last sequence number, or
    /// `None` if another capture came first.
    pub(super) async fn accept(
        &self,
        transaction: Transaction<'_>,
        repository: &LockedRepository,
        backlog: &Backlog,
        push_records: &PushRecords,
        locked_first: bool,
    ) -> Result<Option<(usize, HighWater)>, CaptureError> {
        let id = repository.id;
        let prepared = &backlog.batch;
        let provenances = provenances(&transaction, repository, &prepared.steps, push_records).await?;
        let pushed: Vec<Pushed<'_>> = prepared
            .steps
            .iter()
            .zip(&provenances)
            .map(|(update, provenance)| (&update.step, provenance.push_id))
            .collect();
        let exceeding = self.capturer.budgets.exceeding(id, &pushed);

        let planned = self.plan(prepared, &provenances, exceeding);
        let rendered = self.render(&transaction, repository, &planned, prepared.high_water, locked_first).await?;
        let Some(batch) = rendered else { return Ok(None) };

        let (high_water, event_ids) = match batch.write(&transaction, repository).await? {
            Accepted::Written { high_water, event_ids } => (high_water, event_ids),
            Accepted::Raced => return Ok(None),
            Accepted::Refused(state) => return Err(CaptureError::NotFollowed(state)),
        };
        let zero = self.repository.hash_kind().null();
        evidence::advance_records(&transaction, id, zero, &record_times_ns(backlog, batch.updates())).await?;
        if repository.is_mirror {
            let advances = Vec::from_iter(batch.updates().iter().map(RefUpdate::advance));
            captured::record(&transaction, id, &advances, &event_ids).await?;
        }

        // The first mark says that these numbers may have been used, and the second that they were committed.
        let reservation = Reservation::new(high_water, &event_ids);
        self.write_mark(move |git_dir| reservation.write(git_dir)).await?;
        point("accept_push.written");

        transaction.commit().await?;
        point("accept_push.committed");
        self.capturer.budgets.spend(id, &pushed, batch.sizes());

        self.write_mark(move |git_dir| directory::write_high_water(git_dir, high_water)).await?;
        point("announce.marked");

        self.log_recorded(batch.updates(), &event_ids, high_water.sequence, exceeding > 0);
        Ok(Some((event_ids.len(), high_water)))
    }

    /// Chooses the updates of one transaction. The first `exceeding` are over their push's budget, and get brief
    /// payloads unless they update the default branch.
    fn plan<'s>(
        &'s self,
        prepared: &'s Prepared,
        provenances: &'s [Provenance<'s>],
        exceeding: usize,
    ) -> Vec<Planned<'s>> {
        let branch = prepared.default_branch.as_deref();
        let updates_max = self.updates_max.load(Ordering::Relaxed);

        let mut planned = Vec::new();
        for (update, provenance) in prepared.steps.iter().zip(provenances).take(updates_max) {
            let is_default = branch.is_some() && update.step.name.strip_prefix(b"refs/heads/") == branch;
            let is_over_budget = planned.len() < exceeding;
            let detail = if is_over_budget && !is_default { Detail::Brief } else { Detail::Full };
            let update = self.update(update, provenance, branch);
            planned.push(Planned { update, detail, pusher_id: provenance.pusher_id });
        }
        planned
    }

    /// Operators follow the event id from this line to the delivery and the receiver.
    fn log_recorded(&self, updates: &[RefUpdate<'_>], event_ids: &[Uuid], sequence: i64, is_over_budget: bool) {
        let ids = event_ids.iter().take(LOGGED_EVENTS_MAX).map(ToString::to_string).collect::<Vec<_>>().join(" ");
        tracing::info!(
            repository = %self.repository.name, events = event_ids.len(), sequence, event_id = %ids,
            pusher = pusher_names(updates).as_deref(),
            over_budget = is_over_budget.then_some(true), "push recorded"
        );
    }

    /// Numbers and renders as many of the first updates as fit. Returns `None` if the refs must be read again.
    async fn render<'s>(
        &self,
        transaction: &Transaction<'_>,
        repository: &LockedRepository,
        mut planned: &[Planned<'s>],
        mark: Option<HighWater>,
        locked_first: bool,
    ) -> Result<Option<Batch<'s>>, CaptureError> {
        let committed = repository.committed;
        let limits = &self.capturer.limits;
        let reservation = self.read_reservation().await?;

        loop {
            let mut updates = planned.to_vec();
            let numbering = match &reservation {
                Some(reservation) => {
                    let is_reserved_order =
                        reservation.arrange(committed, &mut updates, |planned| planned.update.event_id(repository.id));
                    if !is_reserved_order && !locked_first {
                        // Another process may have reserved updates that happened after this one read the refs.
                        return Ok(None);
                    }
                    Numbering::from_reservation(committed, mark, reservation, is_reserved_order)
                }
                None => Numbering::from_mark(committed, mark),
            };

            let batch =
                Batch::render(transaction, repository, &updates, numbering, limits, TRANSACTION_BYTES_MAX).await?;
            let fitting = batch.updates().len();
            if fitting == planned.len() || reservation.as_ref().is_none_or(|reserved| reserved.last() == committed) {
                return Ok(Some(batch));
            }

            // The order and the numbering assumed that every reserved event is in the batch.
            planned = &planned[..fitting];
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

async fn provenances<'n>(
    transaction: &Transaction<'_>,
    repository: &LockedRepository,
    updates: &[PreparedUpdate],
    push_records: &'n PushRecords,
) -> Result<Vec<Provenance<'n>>, DatabaseError> {
    if !repository.is_mirror {
        return Ok(updates.iter().map(|update| Provenance::of(update, push_records)).collect());
    }
    let id_of = |PreparedUpdate { step, seq, .. }: &PreparedUpdate| {
        event_id(repository.id, &step.name, *seq, step.transition.before, step.transition.after)
    };
    let event_ids = Vec::from_iter(updates.iter().map(id_of));
    let reported = captured::details(transaction, &event_ids).await?;
    Ok(event_ids.iter().map(|event_id| Provenance::fetched(reported.get(event_id))).collect())
}

/// The time of the last hook record that `updates` capture for each ref.
fn record_times_ns(backlog: &Backlog, updates: &[RefUpdate<'_>]) -> BTreeMap<Vec<u8>, i64> {
    let mut times_ns = BTreeMap::new();
    for RefUpdate { push, seq, .. } in updates {
        if let Some(time_ns) = backlog.record_time_ns(push.name, *seq) {
            times_ns.insert(push.name.to_vec(), time_ns);
        }
    }
    times_ns
}

/// The known pushers of a batch, which can span several pushes.
fn pusher_names(updates: &[RefUpdate<'_>]) -> Option<String> {
    let names: BTreeSet<&str> = updates.iter().filter_map(|update| Some(update.push.pusher?.name.as_str())).collect();
    (!names.is_empty()).then(|| Vec::from_iter(names).join(", "))
}
