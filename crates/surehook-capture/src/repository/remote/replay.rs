//! Moves the refs of a connection's mirror through the updates that its forge has reported, and captures each.
//!
//! The mirror gets only the values that are to be sent, so the capture needs no rules of its own for reports.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use jiff::SignedDuration;
use surehook_core::config::timings::Timings;
use surehook_core::model::forges::ForgeKind;
use surehook_core::model::forges::remote::PollError;
use surehook_core::model::forges::reports::{ReplayPlan, ReplayStep, ReportAudit, ReportKind, UpdateShape};
use surehook_core::model::pushes::payload::PushEvent;
use surehook_core::text::text;
use surehook_forge::Profile;
use surehook_git::command::Git;
use surehook_git::remote::{Listing, RefValues, Upstream};
use surehook_runtime::{DatabaseError, Session};
use surehook_store::forges::remotes::Remote;
use surehook_store::forges::reports::audit::{self, EvidenceByRef, Reporter};
use surehook_store::forges::waiting_events;
use surehook_store::repositories::cursors;

use super::mirror::{Mirror, Synced, in_directory};
use super::objects::{self, OpenObjects};
use super::plan::{Plan, Prune};
use super::poll::{PollMode, Poller};
use crate::capture::directory;
use crate::payload::formats::ForgeFormat as _;
use crate::payload::native::event_id;
use crate::routing::EventRouter;

/// The part of a poll that follows the download.
pub(super) struct Replay<'a> {
    pub(super) poller: &'a Poller,
    /// As it was read before the refs were listed.
    pub(super) remote: &'a Remote,
    pub(super) reporter: Reporter,
    pub(super) mirror: &'a Mirror,
    pub(super) git: &'a Git,
    pub(super) mode: PollMode,
}

impl Poller {
    /// The connection of a mirror, if it has reports or they can be expected.
    pub(super) async fn reporter(&self, remote: &Remote) -> Result<Option<Reporter>, PollError> {
        if remote.connection_id.is_none() {
            return Ok(None);
        }
        let session = self.storage.database.session().await.map_err(PollError::local)?;
        let reporter = audit::reporter(&session, remote.repository.repository_id).await.map_err(PollError::local)?;
        Ok(reporter.filter(|reporter| reporter.is_working || reporter.has_evidence))
    }
}

impl Replay<'_> {
    /// Sends the reported updates, and then those whose wait has ended. The objects of `listing` must be downloaded.
    /// Also returns the refs that had evidence before this poll.
    pub(super) async fn run(
        &self,
        upstream: &Upstream<'_>,
        listing: Listing,
    ) -> Result<(Synced, BTreeSet<Vec<u8>>), PollError> {
        let repository = &self.remote.repository;
        let id = repository.repository_id;
        self.mirror.set_head(listing.head).await?;
        self.end_reported_holds().await?;
        let evidence = audit::evidence(&self.session().await?, repository).await.map_err(PollError::local)?;
        let known = evidence.keys().cloned().collect();
        self.request_overwritten(upstream, &evidence).await?;
        let mut plan = self.plan(&listing.refs, evidence).await?;
        audit::remove_unused(&self.session().await?, id, &plan).await.map_err(PollError::local)?;
        if !plan.discarded.is_empty() {
            let reports = plan.discarded.len();
            tracing::info!(repository = repository.name, reports, "discarded webhooks that match no unsent ref update");
        }
        let replayed = self.apply_steps(&mut plan).await?;

        let mut wanted = listing.refs;
        wanted.extend(std::mem::take(&mut plan.deferred));
        wanted.retain(|_, value| !value.is_null());
        let rest = self.poller.compare(self.remote, &wanted, self.mode.prune(self.remote)).await?;
        let mut synced = self.mirror.apply(self.git, &rest, None).await?;
        if !rest.is_empty() || plan.steps.is_empty() {
            self.poller.capture(id, self.mode).await?;
        }
        audit::save_awaited(&self.session().await?, id, &plan, self.remote.as_of).await.map_err(PollError::local)?;
        self.release_events().await?;
        synced.updated += replayed.updated;
        synced.deleted += replayed.deleted;
        synced.report_wait = plan.due_at.map(|due_at| due_at.duration_since(self.remote.as_of).unsigned_abs());
        Ok((synced, known))
    }

    /// A first fetch can overtake the reports of a first push, and hold its refs.
    async fn end_reported_holds(&self) -> Result<(), PollError> {
        let repository = &self.remote.repository;
        let names = audit::reported_held_refs(&self.session().await?, repository.repository_id).await;
        let names = names.map_err(PollError::local)?;
        if names.is_empty() {
            return Ok(());
        }
        let deletions = names.iter().map(|name| (name.clone(), self.mirror.hash.null())).collect();
        self.mirror.apply(self.git, &Plan::setting(deletions), None).await?;
        audit::forget_held_refs(&self.session().await?, repository, &names).await.map_err(PollError::local)
    }

    /// Requests the reported values that a force push or a deletion removed before the fetch, unless the forge would
    /// also hand out the commits of a fork.
    async fn request_overwritten(&self, upstream: &Upstream<'_>, evidence: &EvidenceByRef) -> Result<(), PollError> {
        if Profile::of(self.reporter.kind).hooks.shares_commits_with_forks {
            return Ok(());
        }
        let id = self.remote.repository.repository_id;
        let reports = evidence.values().flat_map(|evidence| &evidence.reports);
        let listed = reports.filter(|report| report.received_at <= self.remote.as_of);
        let values = listed.flat_map(|report| [report.before, report.after]).flatten().collect();
        let missing = objects::missing(&self.mirror.path, id, values).await?;
        if missing.is_empty() || audit::has_fork_commits(&self.session().await?, id).await.map_err(PollError::local)? {
            return Ok(());
        }
        objects::request(upstream, &self.mirror.path, &missing).await;
        Ok(())
    }

    /// Those of these refs whose last update the database has rejected, with their values in the mirror.
    async fn uncaptured(&self, names: Vec<Vec<u8>>) -> Result<RefValues, PollError> {
        if names.is_empty() {
            return Ok(RefValues::new());
        }
        let rows = cursors::read_named_refs(&self.session().await?, self.remote.repository.repository_id, &names).await;
        let mut rows = rows.map_err(PollError::local)?;
        rows.retain(|_, row| row.set_aside.is_some());
        let mut uncaptured = RefValues::new();
        if rows.is_empty() {
            return Ok(uncaptured);
        }
        let mirrored = self.mirror.refs().await?;
        for (name, row) in rows {
            let value = mirrored.get(&name).copied().unwrap_or(self.mirror.hash.null());
            if value != row.cursor.value {
                uncaptured.insert(name, value);
            }
        }
        Ok(uncaptured)
    }

    /// An uncaptured ref keeps its value. The reports that led there are still pending, and would be applied again.
    async fn plan(&self, listed: &RefValues, mut evidence: EvidenceByRef) -> Result<ReplayPlan, PollError> {
        let uncaptured = self.uncaptured(evidence.keys().cloned().collect()).await?;
        if uncaptured.is_empty() {
            return self.audit(listed, evidence).await;
        }
        let excluded = EvidenceByRef::from_iter(uncaptured.keys().filter_map(|name| evidence.remove_entry(name)));
        let mut targets = listed.clone();
        targets.extend(uncaptured.clone());
        targets.retain(|_, value| !value.is_null());
        let mut plan = self.audit(&targets, evidence).await?;
        for (name, value) in uncaptured {
            if listed.contains_key(&name) || value.is_null() {
                plan.deferred.insert(name, value);
            } else {
                // Deleting it in the forge is the remedy for a ref that can never be captured.
                plan.discarded.extend(excluded[&name].reports.iter().map(|report| report.report_id));
                plan.awaited.insert(name, None);
            }
        }
        Ok(plan)
    }

    async fn audit(&self, listed: &RefValues, evidence: EvidenceByRef) -> Result<ReplayPlan, PollError> {
        let mirrored = self.mirror.refs().await?;
        // A ref that cannot be stored has nothing to wait for.
        let listed = Plan::new(&mirrored, listed, Prune::Always).apply(&mirrored);
        let wanted_kinds = self.wanted_kinds(&evidence).await.map_err(PollError::local)?;
        let wait = SignedDuration::try_from(self.wait()).unwrap_or_default();
        let id = self.remote.repository.repository_id;
        let forge = self.reporter.kind;
        let listed_at = self.remote.as_of;
        in_directory(&self.mirror.path, move |path| {
            let repository = directory::open(path, id).map_err(io::Error::other)?;
            let audit = ReportAudit {
                mirrored: &mirrored,
                listed: &listed,
                evidence: &evidence,
                objects: &OpenObjects::new(&repository),
                needed_kinds: &|shape| needed_kinds(forge, shape, &wanted_kinds),
                null: repository.object_hash().null(),
                listed_at,
                wait,
            };
            Ok(audit.plan())
        })
        .await
    }

    /// Withheld deletions have already waited. Waiting again would end their hold.
    fn wait(&self) -> Duration {
        let is_scheduled = matches!(self.mode, PollMode::Check | PollMode::Fetch);
        if is_scheduled && self.reporter.is_working && !self.remote.deletions_held {
            Timings::get().report_wait
        } else {
            Duration::ZERO
        }
    }

    /// The kinds of reports whose bodies are worth a wait.
    async fn wanted_kinds(&self, evidence: &EvidenceByRef) -> Result<Vec<ReportKind>, DatabaseError> {
        let mut kinds = vec![ReportKind::Push];
        let reports = evidence.values().flat_map(|evidence| &evidence.reports);
        let has_creation_or_deletion =
            reports.flat_map(|report| [report.before, report.after]).flatten().any(|value| value.is_null());
        if has_creation_or_deletion {
            let session = self.poller.storage.database.session().await?;
            kinds.extend(audit::selected_kinds(&session, &self.remote.repository, self.reporter.kind).await?);
        }
        Ok(kinds)
    }

    /// Applies and captures the steps. If Git rejects one, the rest of its ref waits, or else is reconstructed.
    /// If the database rejects one, the rest of its ref waits.
    async fn apply_steps(&self, plan: &mut ReplayPlan) -> Result<Synced, PollError> {
        let mut replayed = Synced::default();
        let mut rejected: BTreeSet<Vec<u8>> = BTreeSet::new();
        // A capture has its own order, and holds many deletions, so each step gets one.
        for step in &plan.steps {
            if rejected.contains(&step.ref_name) {
                continue;
            }
            self.release_events().await?;
            self.assign(step).await.map_err(PollError::local)?;
            let values = [(step.ref_name.clone(), step.after)].into();
            let synced = self.mirror.apply(self.git, &Plan::setting(values), None).await?;
            let captured = self.poller.capturer.capture_push(self.remote.repository.repository_id).await;
            if captured.map_err(PollError::local)?.set_aside > 0 {
                let uncaptured = self.uncaptured(vec![step.ref_name.clone()]).await?;
                rejected.extend(uncaptured.keys().cloned());
                plan.deferred.extend(uncaptured);
            }
            replayed.updated += synced.updated;
            replayed.deleted += synced.deleted;
            if synced.set_aside.is_none() || self.mirror.refs().await?.get(&step.ref_name) == Some(&step.after) {
                continue;
            }
            rejected.insert(step.ref_name.clone());
            // The report that deletes a conflicting ref may still arrive.
            if plan.due_at.is_some() {
                plan.deferred.insert(step.ref_name.clone(), step.before);
            } else {
                audit::discard(&self.session().await?, &step.report_ids).await.map_err(PollError::local)?;
            }
        }
        Ok(replayed)
    }

    async fn assign(&self, step: &ReplayStep) -> Result<(), DatabaseError> {
        let id = self.remote.repository.repository_id;
        let session = self.poller.storage.database.session().await?;
        let rows = cursors::read_named_refs(&session, id, std::slice::from_ref(&step.ref_name)).await?;
        let seq = rows.get(&step.ref_name).map_or(0, |row| row.cursor.seq) + 1;
        audit::assign(&session, step, event_id(id, &step.ref_name, seq, step.before, step.after)).await
    }

    /// Sends the relayed events that have waited for the updates so far.
    async fn release_events(&self) -> Result<(), PollError> {
        let released = waiting_events::release_ready(&self.poller.storage.database, &EventRouter, self.reporter.key);
        if Box::pin(released).await.map_err(PollError::local)? {
            self.poller.capturer.wake_workers();
        }
        Ok(())
    }

    async fn session(&self) -> Result<Session, PollError> {
        self.poller.storage.database.session().await.map_err(PollError::local)
    }
}

/// Those of `wanted` that the forge sends for such an update.
fn needed_kinds(forge: ForgeKind, shape: UpdateShape<'_>, wanted: &[ReportKind]) -> Vec<ReportKind> {
    let push = PushEvent {
        name: text(shape.ref_name),
        created: shape.is_creation,
        deleted: shape.is_deletion,
        ..PushEvent::default()
    };
    let sent = forge.events_for(&push).iter().map(|event| event.report_kind());
    sent.filter(|kind| wanted.contains(kind)).collect()
}
