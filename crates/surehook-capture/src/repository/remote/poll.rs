//! One poll of a followed repository: compare, fetch, capture, and record the outcome. Safe to cancel at any point.
//!
//! Each Git request costs a forge a token check and a process. So one `git fetch --dry-run` lists the refs and
//! downloads their objects, and surehook then updates the refs itself.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use secrecy::SecretString;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::budget::GIT_REFUSAL_HOLD;
use surehook_core::model::forges::remote::{PollError, RemoteProblem};
use surehook_git::command::Git;
use surehook_git::remote::{RefValues, Upstream};
use surehook_runtime::{DatabaseError, admission};
use surehook_store::forges::budgets::{self, Reservation};
use surehook_store::forges::remotes::secrets::{self, SecretKind};
use surehook_store::forges::remotes::{self, Remote, polls, waits};
use surehook_store::forges::{self, members};
use surehook_store::repositories::RepositoryState;
use uuid::Uuid;

use super::condition::{Condition, Recorded};
use super::mirror::{Mirror, Synced, in_directory, read_refs};
use super::plan::{self, Plan, Prune};
use super::replay::Replay;
use crate::capture::capturer::Capturer;
use crate::capture::directory;
use crate::repository::hosted::Storage;
use crate::repository::maintenance::Preemption;

/// A poll that takes this long may hang. It is reported once a push has waited too long for it.
const SLOW_AFTER: Duration = Duration::from_secs(15);

/// How much a poll does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PollMode {
    /// Stops after a cheap comparison if no ref differs.
    Check,
    /// Expects a change, and always updates the default branch.
    Fetch,
    /// Also waits for no webhook of the forge, as a command must.
    Immediate,
    /// Also applies deletions that need confirmation.
    Prune,
}

impl PollMode {
    pub(super) fn prune(self, remote: &Remote) -> Prune {
        match self {
            Self::Prune => Prune::Always,
            Self::Check | Self::Fetch | Self::Immediate if remote.deletions_held => Prune::Never,
            Self::Check | Self::Fetch | Self::Immediate => Prune::IfFew,
        }
    }
}

/// Polls the remotes of one storage.
#[derive(Clone)]
pub struct Poller {
    pub storage: Storage,
    pub capturer: Arc<Capturer>,
    pub preemption: Preemption,
    /// How long a remote may be unreachable before an alert opens.
    pub alert_after: Duration,
}

impl Poller {
    /// Returns the outcome that was recorded, or the error that prevented recording it. A remote of another storage moves
    /// to this one if the poll succeeds; otherwise nothing is recorded.
    ///
    /// The poll is charged to its connection's budget, but does not wait for it.
    /// `reservation` has the requests that the caller has reserved in it.
    pub async fn poll(
        &self,
        remote: &Remote,
        mode: PollMode,
        reservation: Option<Reservation>,
    ) -> Result<Result<Synced, PollError>, DatabaseError> {
        let mut requests = 0;
        let synced = tokio::select! {
            synced = Box::pin(admission::exempt(self.sync(remote, mode, &mut requests))) => synced,
            never = self.mark_when_slow(remote) => match never {},
        };
        let database = &self.storage.database;
        if let Some(connection_id) = remote.connection_id {
            let session = database.session().await?;
            if synced.as_ref().is_err_and(|error| error.is_rate_limited) {
                budgets::hold(&session, connection_id, GIT_REFUSAL_HOLD).await?;
            }
            match reservation {
                Some(reservation) => reservation.settle(&session, requests).await?,
                None => budgets::charge_git(&session, connection_id, requests.into()).await?,
            }
        }
        let storage_id = self.storage.storage_id;
        if let Ok(Synced { set_aside, .. }) = &synced
            && *set_aside != remote.set_aside
        {
            if let Some(refs) = set_aside {
                tracing::warn!(repository = remote.repository.name, "{refs}");
            }
            let session = self.storage.database.session().await?;
            polls::save_set_aside(&session, remote.repository.repository_id, set_aside.as_deref()).await?;
        }
        let outcome = synced.and_then(|synced| match synced.withheld {
            0 => Ok(synced),
            missing => Err(PollError {
                problem: RemoteProblem::RefsMissing,
                message: format!("the remote no longer lists {missing} of its refs; deleting them needs confirmation")
                    .into(),
                is_rate_limited: false,
                code: None,
            }),
        });
        let report_wait = outcome.as_ref().map(|synced| synced.report_wait);
        polls::record(database, storage_id, remote, report_wait, self.alert_after).await?;
        Ok(outcome)
    }

    /// Runs beside a poll, and never returns.
    async fn mark_when_slow(&self, remote: &Remote) -> Infallible {
        tokio::time::sleep(SLOW_AFTER).await;
        let mark = async { waits::mark_slow(&self.storage.database.session().await?, remote).await };
        if let Err(error) = mark.await {
            tracing::warn!(repository = remote.repository.name, %error, "cannot record that a poll is slow");
        }
        std::future::pending().await
    }

    /// Adds the number that Git has made to `requests`, even if it fails.
    async fn sync(&self, remote: &Remote, mode: PollMode, requests: &mut u32) -> Result<Synced, PollError> {
        let credential = self.credential(remote).await?;
        let synced = self.sync_as(remote, mode, credential.as_ref(), requests).await;
        let is_refused = synced.as_ref().is_err_and(|error| error.cause() == Cause::CredentialsRejected);
        if let Some(refused) = credential.filter(|_| is_refused)
            && let Some(token) = Box::pin(self.replace_token(remote, &refused)).await?
        {
            return Box::pin(self.sync_as(remote, mode, Some(&token), requests)).await;
        }
        synced
    }

    async fn sync_as(
        &self,
        remote: &Remote,
        mode: PollMode,
        credential: Option<&SecretString>,
        requests: &mut u32,
    ) -> Result<Synced, PollError> {
        // A new credential must not be sent to the old URL.
        self.require_unchanged(remote).await?;
        let git = self.storage.git_as_owner()?;
        let upstream = Upstream::resolve(&git, &remote.settings, credential).await?;
        let synced = self.sync_with(remote, &git, &upstream, mode).await;
        *requests += upstream.requests();
        synced
    }

    async fn sync_with(
        &self,
        remote: &Remote,
        git: &Git,
        upstream: &Upstream<'_>,
        mode: PollMode,
    ) -> Result<Synced, PollError> {
        let id = remote.repository.repository_id;
        let path = remote.repository.git_dir(&self.storage.root);
        let opened = in_directory(&path, move |path| Ok(directory::open(path, id).is_ok()));
        let is_here = remote.repository.storage_id == self.storage.storage_id && opened.await?;
        if remote.first_fetch.is_some() {
            return Box::pin(self.fetch_first(remote, git, upstream, mode, is_here && remote.is_cloned)).await;
        }

        if is_here
            && mode == PollMode::Check
            && let Some(synced) = self.check(remote, upstream).await?
        {
            return Ok(synced);
        }

        if let Some(hash) = Box::pin(self.unexpected_hash(remote, upstream)).await? {
            return self.rebuild(&self.with_hash(remote, hash).await?, git, upstream, mode).await;
        }
        if !is_here {
            return self.rebuild(remote, git, upstream, mode).await;
        }

        self.preemption.ask(id);
        let mirror = Mirror::lock(&path, id).await?;
        match self.fetch(remote, &mirror, git, upstream, mode).await? {
            Some(synced) => Ok(synced),
            None => self.rebuild(remote, git, upstream, mode).await,
        }
    }

    /// Clones a connection's repository whose refs have never been fetched.
    async fn fetch_first(
        &self,
        remote: &Remote,
        git: &Git,
        upstream: &Upstream<'_>,
        mode: PollMode,
        has_empty_mirror: bool,
    ) -> Result<Synced, PollError> {
        if has_empty_mirror && upstream.list_refs().await?.is_empty() {
            return Ok(Synced::default());
        }

        let _room = self.claim_room(remote, mode).await?;
        match upstream.list_refs().await?.into_values().next() {
            Some(value) => self.rebuild(&self.with_hash(remote, value.kind()).await?, git, upstream, mode).await,
            None => self.rebuild(remote, git, upstream, mode).await,
        }
    }

    /// Compares the refs without a lock or a download. Returns `None` if a fetch is needed.
    async fn check(&self, remote: &Remote, upstream: &Upstream<'_>) -> Result<Option<Synced>, PollError> {
        let reporter = self.reporter(remote).await?;
        if reporter.is_some_and(|reporter| reporter.has_evidence) || !self.is_captured(remote).await? {
            return Ok(None);
        }
        // Reports may yet explain any number of deletions.
        let prune = if reporter.is_some() { Prune::Always } else { PollMode::Check.prune(remote) };
        let plan = self.compare(remote, &upstream.list_refs().await?, prune).await?;
        let set_aside = plan::describe(&plan.set_aside);
        Ok(plan.is_empty().then(|| Synced { withheld: plan.withheld, set_aside, ..Synced::default() }))
    }

    /// An empty remote does not show its hash, so its mirror starts with SHA-1. Returns the hash of the remote's first
    /// refs, if that is another one.
    async fn unexpected_hash(
        &self,
        remote: &Remote,
        upstream: &Upstream<'_>,
    ) -> Result<Option<gix::hash::Kind>, PollError> {
        if remote.repository.last_sequence > 0 {
            return Ok(None);
        }
        let recorded = Recorded::read(&self.storage.database, &remote.repository).await.map_err(PollError::local)?;
        if !recorded.values().is_empty() {
            return Ok(None);
        }

        let hash = upstream.list_refs().await?.values().next().map(gix::ObjectId::kind);
        Ok(hash.filter(|hash| *hash != gix::hash::Kind::Sha1))
    }

    /// An empty repository, or that of a connection, is registered before its object format is known.
    async fn with_hash(&self, remote: &Remote, hash: gix::hash::Kind) -> Result<Remote, PollError> {
        if hash != remote.repository.hash_kind() {
            let session = self.storage.database.session().await.map_err(PollError::local)?;
            members::set_object_format(&session, remote.repository.repository_id, &hash.to_string())
                .await
                .map_err(PollError::local)?;
        }
        self.require_unchanged(remote).await
    }

    /// Updates and captures a locked mirror. Returns `None` if it must be cloned again.
    async fn fetch(
        &self,
        remote: &Remote,
        mirror: &Mirror,
        git: &Git,
        upstream: &Upstream<'_>,
        mode: PollMode,
    ) -> Result<Option<Synced>, PollError> {
        let id = remote.repository.repository_id;
        let path = remote.repository.git_dir(&self.storage.root);
        let current = self.require_unchanged(remote).await?;
        let recorded = Recorded::read(&self.storage.database, &current.repository).await.map_err(PollError::local)?;
        match in_directory(&path, move |path| Ok(recorded.condition_of(path))).await? {
            Condition::Captured => {}
            // These updates must not wait for an upstream that is unreachable.
            Condition::Ahead => self.capturer.capture(id).await.map(drop).map_err(PollError::local)?,
            Condition::Unusable => return Ok(None),
        }
        // After a problem, a download could fetch objects that the mirror will not use, again and again.
        let is_ordinary = current.failures == 0 && current.set_aside.is_none() && !current.deletions_held;
        // Listing under the lock keeps a slow poll from undoing a newer one.
        let downloaded = if is_ordinary {
            self.require_identity_before_download(remote).await?;
            upstream.list_and_download(&path).await?
        } else {
            None
        };
        let listed = match &downloaded {
            Some(listing) => listing.refs.clone(),
            None => upstream.list_refs().await?,
        };
        let reporter = self.reporter(remote).await?;
        // A replay judges only the deletions that remain without a report.
        let prune = if reporter.is_some() { Prune::Always } else { mode.prune(&current) };
        let mut plan = self.compare(remote, &listed, prune).await?;
        if !plan.is_empty() && !self.is_reported(remote, &plan).await.map_err(PollError::local)? {
            self.require_same_repository(remote).await?;
        }
        let apply = async {
            let listing = match downloaded {
                Some(listing) => listing,
                None => mirror.download(upstream, listed, prune).await?,
            };
            let Some(reporter) = reporter else {
                let synced =
                    mirror.apply(git, &Plan::new(&mirror.refs().await?, &listing.refs, prune), listing.head).await?;
                return self.capture(id, mode).await.map(|()| synced);
            };
            let replay = Replay { poller: self, remote: &current, reporter, mirror, git, mode };
            let (synced, known) = replay.run(upstream, listing).await?;
            // These were reported, or an earlier poll has counted them.
            plan.updates.retain(|name, _| !known.contains(name));
            Ok(synced)
        };
        let applied: Result<Synced, PollError> = Box::pin(apply).await;
        match applied {
            Ok(synced) => {
                self.note_unreported(remote, &plan).await?;
                Ok(Some(synced))
            }
            Err(error) if error.cause() == Cause::Corrupt => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub(super) async fn capture(&self, id: Uuid, mode: PollMode) -> Result<(), PollError> {
        let captured = match mode {
            PollMode::Prune => self.capturer.confirm_held(id).await,
            PollMode::Check | PollMode::Fetch | PollMode::Immediate => self.capturer.capture_push(id).await,
        };
        captured.map(drop).map_err(PollError::local)
    }

    /// Whether the mirror is active and has exactly the recorded values. Takes no lock.
    async fn is_captured(&self, remote: &Remote) -> Result<bool, PollError> {
        let repository = &remote.repository;
        let path = remote.repository.git_dir(&self.storage.root);
        let recorded = Recorded::read(&self.storage.database, repository).await.map_err(PollError::local)?;
        Ok(repository.state == RepositoryState::Active
            && read_refs(&path, repository.hash_kind()).await.is_ok_and(|refs| refs == recorded.values())
            && in_directory(&path, move |path| Ok(recorded.is_current(path))).await?)
    }

    /// Compares the mirror with a listing. A hold is saved at once, because the rest of the poll may fail.
    pub(super) async fn compare(&self, remote: &Remote, listed: &RefValues, prune: Prune) -> Result<Plan, PollError> {
        let repository = &remote.repository;
        let storage = &self.storage;
        let mirrored = read_refs(&repository.git_dir(&storage.root), repository.hash_kind()).await?;
        let plan = Plan::new(&mirrored, listed, prune);
        if plan.withheld > 0 {
            self.require_same_repository(remote).await?;
            polls::hold_deletions(&storage.database, repository.repository_id).await.map_err(PollError::local)?;
        }
        Ok(plan)
    }

    /// The token or SSH key for Git. A connection with a GitHub App has no stored token, and obtains one.
    pub(super) async fn credential(&self, remote: &Remote) -> Result<Option<SecretString>, PollError> {
        let session = self.storage.database.session().await.map_err(PollError::local)?;
        let stored = match remote.connection_id {
            Some(connection_id) => forges::secret(&session, connection_id, SecretKind::Credential).await,
            None => secrets::read(&session, remote.repository.repository_id, SecretKind::Credential).await,
        };
        drop(session);
        match stored.map_err(PollError::local)? {
            Some(stored) => Ok(Some(stored)),
            None => Box::pin(self.obtain_token(remote)).await,
        }
    }

    /// Returns the remote's current state, unless its settings or its location have changed.
    pub(super) async fn require_unchanged(&self, remote: &Remote) -> Result<Remote, PollError> {
        let session = self.storage.database.session().await.map_err(PollError::local)?;
        match remotes::find(&session, remote.repository.repository_id).await.map_err(PollError::local)? {
            Some(current)
                if current.settings == remote.settings
                    && current.connection_id == remote.connection_id
                    && current.repository.storage_id == remote.repository.storage_id
                    && current.repository.path == remote.repository.path =>
            {
                Ok(current)
            }
            _ => Err(PollError::unreachable("the remote was changed, moved or removed during the poll")),
        }
    }
}
