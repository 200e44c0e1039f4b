//! One capture of one repository: reads and commits in rounds until no update is left.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use surehook_outbox::crash::point;
use surehook_outbox::error_chain;
use surehook_outbox::store::enqueue::FORMAT_NOT_RENDERED;
use surehook_outbox::store::{Sql, Transaction};
use uuid::Uuid;

use super::accept::{Accepted, Step, accept_locked};
use super::announce::{AnnounceError, Announced, Announcer};
use super::folder;
use super::numbering::Numbering;
use super::prepare::{FACTS_BYTES, FactsCache, Prepared, PreparedStep, Question, prepare};
use super::reflog::Place;
use super::reservation::Reservation;
use super::transitions::{Cursor, Evidence, RefTransition};
use crate::git::backend::NotedPush;
use crate::git::owner::Owner;
use crate::payload::facts::Person;
use crate::payload::native::Push;
use crate::payload::text::{Encoding, text};
use crate::store::announce::{self as store, RefRow};
use crate::store::repositories::{self, Origin, Repository, RepositoryState, StateChange};
use crate::store::{pushes, sequence};

/// The most event ids in one log line.
const LOGGED_EVENTS_MAX: usize = 20;

/// After losing this many races, a capture locks the repository before reading it.
const RACES_MAX: usize = 3;
/// The most rounds in one capture. The next capture continues from there.
const ROUNDS_MAX: usize = 10_000;
/// The most extra rounds for refs that change while they are read.
const UNSETTLED_ROUNDS_MAX: usize = 5;

/// Whether an operator has confirmed a mass disappearance.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Confirmed {
    Yes,
    No,
}

/// The outcome of one transaction.
enum Round {
    Committed { events: usize, sequence: i64 },
    Raced,
    Nothing,
}

/// The refs that a round records.
#[derive(Clone, Copy)]
enum Scope<'a> {
    /// All that were not set aside.
    Healthy,
    /// A single ref.
    Only(&'a [u8]),
}

/// One capture of one repository.
pub(super) struct Run<'a> {
    pub(super) announcer: &'a Announcer,
    pub(super) repository: Repository,
    pub(super) git_dir: PathBuf,
    pub(super) noted: Mutex<Noted>,
    pub(super) confirmed: Confirmed,
    pub(super) cache: FactsCache,
}

/// The push records read so far.
#[derive(Clone, Default)]
pub(super) struct Noted {
    /// The newest first.
    pushes: Vec<Arc<NotedPush>>,
    /// The refs that any of them asks to delete.
    deletions: Arc<BTreeSet<Vec<u8>>>,
}

/// The findings of a round, apart from its events.
#[derive(Default)]
struct Findings {
    more: bool,
    unsettled: usize,
    unknown: Vec<String>,
    names: Vec<Vec<u8>>,
    aside: Vec<Vec<u8>>,
}

impl Run<'_> {
    /// Captures all pending updates.
    pub(super) async fn all(&self) -> Result<Announced, AnnounceError> {
        let mut announced = Announced::default();
        let findings = match self.scope(Scope::Healthy, &mut announced).await {
            Ok(findings) => findings,
            Err((error, findings)) if is_data_error(&error) => {
                self.one_by_one(&error, findings, &mut announced).await?
            }
            Err((error, _)) => return Err(error),
        };
        for name in &findings.aside {
            match self.scope(Scope::Only(name), &mut announced).await {
                Ok(_) => {}
                Err((error, _)) if is_data_error(&error) => announced.set_aside += 1,
                Err((error, _)) => return Err(error),
            }
        }
        announced.unsettled = findings.unsettled;
        announced.unknown = findings.unknown;
        for reason in &announced.unknown {
            tracing::error!(repository = %self.repository.name, reason, "skipped an unreadable ref");
        }
        Ok(announced)
    }

    /// Retries a rejected transaction ref by ref, and sets aside the refs that still fail.
    async fn one_by_one(
        &self,
        error: &AnnounceError,
        findings: Findings,
        announced: &mut Announced,
    ) -> Result<Findings, AnnounceError> {
        tracing::error!(repository = %self.repository.name, error = %error_chain(error), "the database rejected a capture; retrying each ref separately");
        for name in &findings.names {
            match self.scope(Scope::Only(name), announced).await {
                Ok(_) => {}
                Err((error, _)) if is_data_error(&error) => {
                    announced.set_aside += 1;
                    self.set_aside(name, &error_chain(&error)).await?;
                }
                Err((error, _)) => return Err(error),
            }
        }
        // Continue with the updates that did not fit. This terminates, because each pass records or sets aside a ref.
        match Box::pin(self.scope(Scope::Healthy, announced)).await {
            Ok(left) => Ok(Findings { aside: Vec::new(), ..left }),
            Err((error, left)) if is_data_error(&error) && left.names != findings.names => {
                Box::pin(self.one_by_one(&error, left, announced)).await
            }
            Err((error, _)) => Err(error),
        }
    }

    async fn set_aside(&self, name: &[u8], reason: &str) -> Result<(), AnnounceError> {
        tracing::error!(repository = %self.repository.name, name = %text(name), reason, "cannot record a ref; it is set aside and other refs continue");
        let session = self.announcer.database.session().await?;
        let kind = hash_kind(&self.repository);
        Ok(store::set_aside(&session, self.repository.repository_id, name, kind.null(), reason).await?)
    }

    /// Runs rounds until no update is left.
    async fn scope(&self, scope: Scope<'_>, announced: &mut Announced) -> Result<Findings, (AnnounceError, Findings)> {
        let (mut races, mut unsettled_rounds) = (0, 0);
        let mut findings = Findings::default();
        for _ in 0..ROUNDS_MAX {
            findings = Findings::default();
            match self.round(scope, races >= RACES_MAX, &mut findings).await {
                Ok(Round::Committed { events, sequence }) => {
                    announced.events += events;
                    announced.last_sequence = Some(sequence);
                    (self.announcer.wake)();
                    // Committed facts are not needed again, and a large push would exhaust memory.
                    self.cache.lock().unwrap_or_else(PoisonError::into_inner).clear();
                    races = 0;
                }
                Ok(Round::Raced) => {
                    races += 1;
                    continue;
                }
                Ok(Round::Nothing) => {}
                Err(AnnounceError::Database(error)) if store::is_contention(&error) && races < RACES_MAX => {
                    races += 1;
                    continue;
                }
                Err(error) => return Err((error, findings)),
            }
            if findings.unsettled > 0 && unsettled_rounds < UNSETTLED_ROUNDS_MAX {
                unsettled_rounds += 1;
            } else if !findings.more {
                break;
            }
        }
        Ok(findings)
    }

    /// Reads the refs and commits their updates. The row lock is taken last, unless `lock_first` is set.
    async fn round(&self, scope: Scope<'_>, lock_first: bool, findings: &mut Findings) -> Result<Round, AnnounceError> {
        let id = self.repository.repository_id;
        let mut session = self.announcer.database.session().await?;
        if lock_first {
            let transaction = session.transaction().await?;
            store::bound_lock_waits(&transaction).await?;
            store::lock(&transaction, id).await?;
            let rows = store::read_refs(&transaction, id).await?;
            let noted = self.read_notes(&transaction).await?;
            let prepared = self.look(scope, rows, noted, findings).await?;
            return self.accept(transaction, &prepared, lock_first, findings).await;
        }
        let rows = store::read_refs(&session, id).await?;
        let noted = self.read_notes(&session).await?;
        // Release the connection during the slow part.
        drop(session);
        point("announce.cursors_read");
        let prepared = self.look(scope, rows, noted, findings).await?;
        if prepared.steps.is_empty() {
            return Ok(Round::Nothing);
        }
        point("announce.disk_read");
        let mut session = self.announcer.database.session().await?;
        let transaction = session.transaction().await?;
        store::bound_lock_waits(&transaction).await?;
        self.accept(transaction, &prepared, lock_first, findings).await
    }

    /// Returns the repository's push records, fetching only the new ones.
    async fn read_notes(&self, client: &impl Sql) -> Result<Noted, AnnounceError> {
        let known: Vec<Uuid> = self.noted().pushes.iter().map(|push| push.push_id).collect();
        let new = pushes::noted(client, self.repository.repository_id, &known).await?;
        let mut noted = self.noted();
        if !new.is_empty() {
            noted.pushes.splice(..0, new.into_iter().map(Arc::new));
            let updates = noted.pushes.iter().flat_map(|push| &push.updates);
            let deletions = updates.filter(|(_, id)| id.is_null()).map(|(name, _)| name.clone()).collect();
            noted.deletions = Arc::new(deletions);
        }
        Ok(noted.clone())
    }

    fn noted(&self) -> MutexGuard<'_, Noted> {
        self.noted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn look(
        &self,
        scope: Scope<'_>,
        rows: BTreeMap<Vec<u8>, RefRow>,
        noted: Noted,
        findings: &mut Findings,
    ) -> Result<Prepared, AnnounceError> {
        let aside: Vec<Vec<u8>> =
            rows.iter().filter(|(_, row)| row.set_aside.is_some()).map(|(name, _)| name.clone()).collect();
        findings.aside.clone_from(&aside);
        let cursors: BTreeMap<Vec<u8>, Cursor> = rows.into_iter().map(|(name, row)| (name, row.cursor)).collect();
        let seqs: BTreeMap<Vec<u8>, i64> = cursors.iter().map(|(name, cursor)| (name.clone(), cursor.seq)).collect();
        let only = match scope {
            Scope::Healthy => None,
            Scope::Only(name) => Some(name.to_vec()),
        };
        let (git_dir, repository_id) = (self.git_dir.clone(), self.repository.repository_id);
        let object_format = self.repository.object_format.clone();
        let (confirmed, limits, cache) = (self.confirmed, self.announcer.limits, Arc::clone(&self.cache));
        let read = move || {
            let question = Question {
                git_dir: &git_dir,
                repository_id,
                object_format: &object_format,
                cursors: &cursors,
                aside: &aside,
                only: only.as_deref(),
                deletions: &noted.deletions,
                confirmed: confirmed == Confirmed::Yes,
            };
            prepare(&question, &limits, &cache)
        };
        let prepared = match self.repository.origin {
            Origin::Hosted => blocking(read).await??,
            Origin::Imported => {
                let git_dir = self.git_dir.clone();
                blocking(move || Owner::read(&git_dir, read)).await?.map_err(owner_error)??
            }
        };
        findings.more = prepared.more;
        findings.unsettled = prepared.found.unsettled;
        findings.unknown.clone_from(&prepared.found.unknown);
        findings.names = prepared.steps.iter().map(|prepared| prepared.step.name.clone()).collect();
        findings.names.sort_unstable();
        findings.names.dedup();
        let known = |name: &Vec<u8>| seqs.get(name).copied();
        let moved: Vec<(&[u8], i64, Place)> = prepared
            .found
            .moved
            .iter()
            .filter_map(|(name, place)| Some((name.as_slice(), known(name)?, *place)))
            .collect();
        if !moved.is_empty() {
            let session = self.announcer.database.session().await?;
            store::move_places(&session, repository_id, &moved).await?;
        }
        Ok(prepared)
    }

    async fn accept(
        &self,
        transaction: Transaction<'_>,
        prepared: &Prepared,
        locked_first: bool,
        findings: &mut Findings,
    ) -> Result<Round, AnnounceError> {
        if prepared.steps.is_empty() {
            return Ok(Round::Nothing);
        }
        let id = self.repository.repository_id;
        // A push is recorded before it moves a ref, so reading the records after the refs finds all that matter.
        let Noted { pushes, .. } = self.read_notes(&transaction).await?;
        let pushes: Vec<Option<&NotedPush>> = prepared.steps.iter().map(|step| push_of(step, &pushes)).collect();
        let fitting = fitting(&prepared.steps, &pushes);
        findings.more |= fitting.len() < prepared.steps.len();
        let pushers: Vec<Option<Person>> =
            fitting.iter().zip(&pushes).map(|(step, push)| pusher(step, *push)).collect();
        let mut steps: Vec<Step<'_>> = fitting
            .iter()
            .zip(pushes.iter().zip(&pushers))
            .map(|(step, (push, pusher))| self.step(step, *push, pusher.as_ref(), prepared.default_branch.as_deref()))
            .collect();
        let repository = sequence::lock(&transaction, id).await?;
        let numbering = match self.read_reservation().await? {
            Some(reservation) => {
                let is_honoured = reservation.arrange(repository.committed, &mut steps, |step| step.event_id(id));
                if !is_honoured && !locked_first {
                    // Another process may have reserved updates that happened after this one read the refs.
                    return Ok(Round::Raced);
                }
                Numbering::from_reservation(repository.committed, prepared.high_water, &reservation, is_honoured)
            }
            None => Numbering::from_mark(repository.committed, prepared.high_water),
        };
        let accepted = accept_locked(&transaction, &repository, &steps, numbering, &self.announcer.limits).await?;
        match accepted {
            Accepted::Raced => Ok(Round::Raced),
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
                Ok(Round::Committed { events: event_ids.len(), sequence })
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

    /// Saves the state in which the capture found the repository.
    pub(super) async fn set_state(&self, state: RepositoryState, reason: Option<&str>) -> Result<(), AnnounceError> {
        if self.repository.state == state && self.repository.state_reason.as_deref() == reason {
            return Ok(());
        }
        let (database, repository) = (&self.announcer.database, &self.repository);
        let change = repositories::set_observed_state(database, repository, state, reason).await?;
        match (change, state) {
            (StateChange::Unchanged, _) => {}
            (StateChange::Changed, RepositoryState::Active) => {
                tracing::info!(repository = %repository.name, "the repository is active again");
            }
            (StateChange::Changed, _) => {
                tracing::error!(
                    repository = %repository.name,
                    state = state.as_str(),
                    reason = reason.unwrap_or_default(),
                    "capture is suspended until the repository is fixed"
                );
            }
        }
        Ok(())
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

pub(super) fn hash_kind(repository: &Repository) -> gix::hash::Kind {
    if repository.object_format == "sha256" { gix::hash::Kind::Sha256 } else { gix::hash::Kind::Sha1 }
}

/// Runs `work` on the blocking thread pool.
pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, AnnounceError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| AnnounceError::Broken(error.to_string()))
}

/// The error for a failure to switch to the owner of an imported repository.
pub(super) fn owner_error(error: std::io::Error) -> AnnounceError {
    AnnounceError::Unavailable(format!("it cannot be read as its owner: {error}"))
}

/// Whether the transaction's data caused the failure, as opposed to a full, stopping, corrupt or read-only server.
fn is_data_error(error: &AnnounceError) -> bool {
    let of_the_server = |code: &str| ["25", "53", "57", "58", "XX"].iter().any(|class| code.starts_with(class));
    match error {
        AnnounceError::Database(error) => {
            !error.is_away()
                && !store::is_contention(error)
                && error.sqlstate() != Some(FORMAT_NOT_RENDERED)
                && !error.sqlstate().is_some_and(of_the_server)
        }
        _ => false,
    }
}
