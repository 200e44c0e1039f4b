//! The commit phase of a capture: attributes a batch to its pushes, and commits it between the two marks on disk.

use std::sync::Arc;

use surehook_outbox::crash::point;
use surehook_outbox::store::Transaction;

use super::accept::{Accepted, Step, accept_locked};
use super::announce::AnnounceError;
use super::folder;
use super::numbering::Numbering;
use super::prepare::{FACTS_BYTES, Prepared, PreparedStep};
use super::read::Noted;
use super::reservation::Reservation;
use super::run::Run;
use super::transitions::{Evidence, RefTransition};
use crate::model::cursor::HighWater;
use crate::model::push::NotedPush;
use crate::payload::facts::Person;
use crate::payload::native::Push;
use crate::payload::text::Encoding;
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
    ) -> Result<Option<(usize, HighWater)>, AnnounceError> {
        let id = repository.id;
        // A push is recorded before it moves a ref, so reading the records after the refs finds all that matter.
        let Noted { pushes, .. } = self.read_notes(&transaction).await?;
        let pushes: Vec<Option<&NotedPush>> = prepared.steps.iter().map(|step| push_of(step, &pushes)).collect();
        let fitting = fitting(&prepared.steps, &pushes);
        let pushers: Vec<Option<Person>> =
            fitting.iter().zip(&pushes).map(|(step, push)| pusher(step, *push)).collect();
        let mut steps: Vec<Step<'_>> = fitting
            .iter()
            .zip(pushes.iter().zip(&pushers))
            .map(|(step, (push, pusher))| self.step(step, *push, pusher.as_ref(), prepared.default_branch.as_deref()))
            .collect();
        let numbering = match self.read_reservation().await? {
            Some(reservation) => {
                let is_honoured = reservation.arrange(repository.committed, &mut steps, |step| step.event_id(id));
                if !is_honoured && !locked_first {
                    // Another process may have reserved updates that happened after this one read the refs.
                    return Ok(None);
                }
                Numbering::from_reservation(repository.committed, prepared.high_water, &reservation, is_honoured)
            }
            None => Numbering::from_mark(repository.committed, prepared.high_water),
        };
        let accepted = accept_locked(&transaction, repository, &steps, numbering, &self.announcer.limits).await?;
        match accepted {
            Accepted::Raced => Ok(None),
            Accepted::Refused(state) => Err(AnnounceError::NotFollowed(state)),
            Accepted::Written { high_water, event_ids } => {
                let reservation = Reservation::new(high_water, &event_ids);
                self.write_mark(move |git_dir| reservation.write(git_dir)).await?;
                point("accept_push.written");
                transaction.commit().await?;
                point("accept_push.committed");
                self.write_mark(move |git_dir| folder::write_high_water(git_dir, high_water)).await?;
                point("announce.marked");
                let sequence = high_water.sequence;
                // Operators follow the event id from here to the delivery and the receiver.
                let ids =
                    event_ids.iter().take(LOGGED_EVENTS_MAX).map(ToString::to_string).collect::<Vec<_>>().join(" ");
                tracing::info!(
                    repository = %self.repository.name, events = event_ids.len(), sequence, event_id = %ids, "push recorded"
                );
                Ok(Some((event_ids.len(), high_water)))
            }
        }
    }

    fn step<'s>(
        &'s self,
        prepared: &'s PreparedStep,
        noted: Option<&'s NotedPush>,
        pusher: Option<&'s Person>,
        branch: Option<&'s [u8]>,
    ) -> Step<'s> {
        let transition = &prepared.step.transition;
        let reconstructed = match transition.evidence {
            Evidence::Exact => false,
            Evidence::Reconstructed => true,
            // Git deletes the reflog with the ref, so this is normal for a deletion.
            Evidence::Unexplained => !transition.after.is_null(),
        };
        let push = Push {
            repository_id: self.repository.repository_id,
            default_branch: branch,
            name: &prepared.step.name,
            before: transition.before,
            after: transition.after,
            reconstructed,
            facts: &prepared.facts,
            pusher,
            push_options: noted.map_or(&[], |push| &push.push_options),
        };
        Step { push, seq: prepared.seq, place: transition.place }
    }
}

/// The updates that fit into one transaction, at least one. Each event repeats the options of its push.
fn fitting<'s>(steps: &'s [PreparedStep], pushes: &[Option<&NotedPush>]) -> &'s [PreparedStep] {
    let options = |push: &NotedPush| push.push_options.iter().map(Vec::len).sum::<usize>();
    let mut bytes = 0;
    let fits = |(step, push): &(&PreparedStep, &Option<&NotedPush>)| {
        // In JSON a byte may take six.
        bytes += step.facts.bytes() + 6 * push.map_or(0, options);
        bytes <= FACTS_BYTES
    };
    let count = steps.iter().zip(pushes).take_while(fits).count();
    &steps[..count.max(1)]
}

/// The push that requested this update. Among several, prefers the one whose pusher is in the reflog, then the newest.
fn push_of<'p>(prepared: &PreparedStep, pushes: &'p [Arc<NotedPush>]) -> Option<&'p NotedPush> {
    let RefTransition { name, transition } = &prepared.step;
    let mut asked =
        pushes.iter().map(AsRef::as_ref).filter(|push: &&NotedPush| push.updates.get(name) == Some(&transition.after));
    // git leaves out some of the punctuation.
    let plain = |name: &[u8]| name.iter().copied().filter(u8::is_ascii_alphanumeric).collect::<Vec<u8>>();
    let who = transition.identity.as_ref().map(|identity| plain(&identity.name));
    let newest = asked.next()?;
    let is_in_the_log = |push: &&NotedPush| push.pusher.as_deref().map(|name| plain(name.as_bytes())) == who;
    std::iter::once(newest).chain(asked).find(is_in_the_log).or(Some(newest))
}

/// The pusher from the push record, or else from the reflog.
fn pusher(prepared: &PreparedStep, noted: Option<&NotedPush>) -> Option<Person> {
    if let Some(name) = noted.and_then(|push| push.pusher.clone()) {
        return Some(Person { name, email: None });
    }
    let identity = prepared.step.transition.identity.as_ref()?;
    Some(Person::decode(Encoding::Utf8, &identity.name, &identity.email))
}
