//! Accepts the webhooks of a forge connection. Ref updates are stored for a poll, and other events go into the outbox.

use http::HeaderMap;
use sha2::{Digest as _, Sha256};
use surehook_capture::payload::relayed::Relayed;
use surehook_capture::routing::EventRouter;
use surehook_core::model::forges::comparison::{HookVerdict, PullSource, judge_hook};
use surehook_core::model::forges::{ForgeKind, name_in};
use surehook_forge::Profile;
use surehook_forge::hooks::{Change, HookError, PullHook, ReceivedHook, Subject};
use surehook_runtime::{DatabaseError, Sql, Transaction};
use surehook_store::forges::pull_requests::{self, PullKey};
use surehook_store::forges::relay::{self, ID_BYTES_MAX};
use surehook_store::forges::silence::{self, HookTopic};
use surehook_store::forges::{self, Forge, SecretKind, access, identities, members, remotes, waiting_events};
use uuid::Uuid;

use super::relay_target::{RelayedEvent, Target};
use super::remotes::hook::{Proof, SECRET_DISCARDED, Verifier, unknown};
use super::{Coverage, push_hooks};
use crate::{App, AppError};

const NAME_BYTES_MAX: usize = 512;
const HASHED_BYTES_PER_TURN: usize = 256 * 1024;

/// The effect of a valid webhook. The forge shows it in its log of deliveries.
#[derive(Clone, Copy, strum::Display)]
pub enum HookOutcome {
    #[strum(to_string = "Stored for the endpoints that select this event.")]
    Stored,
    #[strum(to_string = "This delivery was already accepted.")]
    Duplicate,
    #[strum(
        to_string = "Accepted, but not relayed: this change of the pull request, or a newer one, was already sent."
    )]
    Superseded,
    #[strum(to_string = "Accepted. Ref updates are sent after a fetch.")]
    RefUpdate,
    #[strum(to_string = "Accepted, but not relayed: no endpoint can select this event.")]
    OtherEvent,
    #[strum(to_string = "Accepted, but not relayed: it is not about a repository of this connection.")]
    OtherRepository,
    #[strum(
        to_string = "Accepted, but not stored: no endpoint selects it, and today's limit on such events is reached."
    )]
    Unselected,
}

/// A connection's webhook that is being received.
pub struct ConnectionHook {
    forge: Forge,
    verifier: Verifier,
}

/// The mirror of a webhook's repository.
struct Mirror {
    repository_id: Uuid,
    name: String,
    /// The webhook has its name and its creation time, and not only its id.
    is_certain: bool,
}

impl ConnectionHook {
    /// `None` if no connection has this id.
    pub async fn open(app: &App, id: Uuid) -> Result<Option<Self>, AppError> {
        let session = app.database.session().await?;
        let Some(forge) = forges::find(&session, id).await? else { return Ok(None) };
        let Some(secret) = forges::secret(&session, id, SecretKind::Hook).await? else {
            forges::count_rejected_hook(&session, id, SECRET_DISCARDED).await?;
            return Err(unknown());
        };
        Ok(Some(Self { forge, verifier: Verifier::new(secret) }))
    }

    /// Counts the webhook as rejected.
    pub async fn reject(self, app: &App, reason: &str) -> Result<(), AppError> {
        Ok(forges::count_rejected_hook(&app.database.session().await?, self.forge.connection_id, reason).await?)
    }

    /// Verifies the webhook, and commits its id together with its event. May be repeated.
    pub async fn accept(
        self,
        app: &App,
        proof: Proof<'_>,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Result<HookOutcome, AppError> {
        let Self { forge, mut verifier } = self;
        for chunk in body.chunks(HASHED_BYTES_PER_TURN) {
            verifier.update(chunk);
            tokio::task::yield_now().await;
        }
        let (id, kind) = (forge.connection_id, forge.settings.kind);
        let request = verifier.verify(proof).and_then(|()| read(kind, headers, body));
        let mut session = app.database.session().await?;
        let request = match request {
            Ok(request) => request,
            Err((reason, error)) => {
                forges::count_rejected_hook(&session, id, reason).await?;
                return Err(error);
            }
        };
        // These precede the transaction, which would otherwise lock the connection's row against its other webhooks.
        forges::record_hook(&session, id, request.site_headers.as_ref()).await?;
        let upstream_id = request.subject.as_ref().and_then(|subject| subject.id);
        let mirror = mirror_of(&session, id, request.subject.as_ref()).await?;
        let is_identified = mirror.as_ref().is_some_and(|mirror| mirror.is_certain);
        if upstream_id.is_some() {
            note_topic(&session, id, &request).await?;
        }
        if let Some(is_from_organization) = request.is_from_organization {
            let is_from_own_app = request.is_from_app && forges::credentials::app_id(&session, id).await?.is_some();
            access::record_hook_source(&session, id, is_from_organization || is_from_own_app).await?;
        }
        let target = locate(&session, &forge, mirror, &request).await?;
        silence::refute(&session, id, upstream_id, forge.last_hook_at).await?;

        let transaction = session.transaction().await?;
        let outcome = store(&transaction, &forge, target.as_ref(), &request, body, is_identified).await?;
        transaction.commit().await?;
        let Some(key) = target.map(|target| target.key(&forge)) else { return Ok(outcome) };
        if request.is_ref_update() {
            push_hooks::trigger_poll(&session, key).await?;
        }
        drop(session);
        if matches!(outcome, HookOutcome::Stored) {
            Box::pin(waiting_events::release_ready(&app.database, &EventRouter, key)).await?;
            app.wake_workers().await;
        }
        Ok(outcome)
    }
}

/// Sends the relayed events whose wait for a push has ended without a poll, as after a crash or during a failure.
pub async fn release_waiting(app: &App) -> Result<(), AppError> {
    let repositories = waiting_events::repositories(&app.database.session().await?).await?;
    for key in repositories {
        if waiting_events::release_ready(&app.database, &EventRouter, key).await? {
            app.wake_workers().await;
        }
    }
    Ok(())
}

/// Stores the id of a webhook together with its event or its report.
async fn store(
    transaction: &Transaction<'_>,
    forge: &Forge,
    target: Option<&Target>,
    request: &ReceivedHook<'_>,
    body: &[u8],
    is_identified: bool,
) -> Result<HookOutcome, DatabaseError> {
    let id = forge.connection_id;
    let delivery_id = delivery_id(request, body);
    let relayed = Relayed::new(forge.settings.kind, &request.name, request.subtype);
    let mut is_new = relay::store_id(transaction, id, &delivery_id).await?;
    if is_new && let Some(level) = request.level {
        let event_hash = hash(request, request.subtype, body);
        is_new = relay::store_arrival(transaction, id, &event_hash, level).await?;
    }
    let outcome = match (is_new, relayed, target) {
        (false, ..) => HookOutcome::Duplicate,
        (true, Some(relayed), Some(target)) => {
            let event = RelayedEvent { name: &delivery_id, relayed, body, outline: &request.outline };
            if is_superseded(transaction, forge, target, request, body).await? {
                HookOutcome::Superseded
            } else if target.enqueue(transaction, &EventRouter, forge, event).await? {
                HookOutcome::Stored
            } else {
                HookOutcome::Unselected
            }
        }
        (true, _, None) => HookOutcome::OtherRepository,
        (true, None, Some(target)) if request.is_ref_update() => {
            push_hooks::store(transaction, forge, target, request, body, is_identified).await?;
            HookOutcome::RefUpdate
        }
        (true, None, _) => HookOutcome::OtherEvent,
    };
    if matches!(outcome, HookOutcome::OtherRepository | HookOutcome::Unselected) {
        relay::mark_dropped(transaction, id, &delivery_id).await?;
    }
    Ok(outcome)
}

/// Stores what the webhook is shown to subscribe to.
async fn note_topic(client: &impl Sql, connection_id: Uuid, request: &ReceivedHook<'_>) -> Result<(), DatabaseError> {
    if let Some(branch) = request.push.as_ref().and_then(|push| push.branch) {
        push_hooks::expect_more(client, connection_id, branch).await?;
    } else if request.pull.is_some() {
        silence::expect(client, connection_id, &[HookTopic::PullRequest]).await?;
    }
    Ok(())
}

/// Whether a webhook reports a change of a pull request that must not be sent. Otherwise it stores the new state.
async fn is_superseded(
    transaction: &Transaction<'_>,
    forge: &Forge,
    target: &Target,
    request: &ReceivedHook<'_>,
    body: &[u8],
) -> Result<bool, DatabaseError> {
    let Some(PullHook { number, action, state }) = &request.pull else { return Ok(false) };
    let connection_id = forge.connection_id;
    let key = PullKey { connection_id, upstream_id: target.upstream_id, number: *number };
    let recorded = pull_requests::lock(transaction, key).await?;
    // A replay with a new delivery id is recognized by its body. Somebody has asked for it, so it is sent.
    let is_replay = Profile::of(forge.settings.kind).hooks.replays_with_new_id
        && !relay::store_id(transaction, connection_id, &format!("body {}", hex::encode(Sha256::digest(body)))).await?;
    match judge_hook(recorded.as_ref(), *action, state) {
        _ if is_replay => Ok(false),
        HookVerdict::Advance => {
            pull_requests::save(transaction, key, state, PullSource::Hook, None).await.map(|()| false)
        }
        HookVerdict::RelayOnly => Ok(false),
        // The next comparison confirms that nothing is missing.
        HookVerdict::Superseded => pull_requests::set_compared(transaction, key, None).await.map(|()| true),
    }
}

/// Finds the repository of a webhook, and triggers the listing that it calls for.
async fn locate(
    client: &impl Sql,
    forge: &Forge,
    mirror: Option<Mirror>,
    request: &ReceivedHook<'_>,
) -> Result<Option<Target>, DatabaseError> {
    let id = forge.connection_id;
    let subject = request.subject.as_ref();
    let name = subject.and_then(|subject| subject.full_name.as_deref());
    let is_storable = |name: &&str| name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control);
    let name = name.filter(is_storable);
    let mut needs_listing = request.can_change_listing || (request.is_ref_update() && name.is_none());
    let mut target = None;
    if let Some((upstream_id, subject)) = subject.and_then(|subject| subject.id).zip(subject) {
        let (repository_id, mirror_name) = mirror.map(|mirror| (mirror.repository_id, mirror.name)).unzip();
        let is_in_org = |name: &&str| name_in(name, &forge.settings.org).is_some();
        match repository_id.zip(subject.change.as_ref()) {
            Some((_, Change::Transferred(name))) if is_in_org(&name.as_str()) => needs_listing = true,
            Some((repository_id, Change::Deleted | Change::Transferred(_))) => {
                members::record_removal(client, repository_id).await?;
                needs_listing = true;
            }
            _ => {}
        }
        // The forge's name is newer than the mirror's: Gitea sends no webhook for a rename.
        let current = match (name.filter(is_in_org), repository_id) {
            (Some(name), _) => Coverage::of(&forge.settings).includes(name).then(|| name.to_owned()),
            (None, Some(repository_id)) => {
                let is_followed =
                    remotes::find(client, repository_id).await?.is_some_and(|remote| remote.stopped.is_none());
                mirror_name.clone().filter(|_| is_followed)
            }
            (None, None) => None,
        };
        // Before the listing is triggered, which looks for it.
        match (&subject.change, &current) {
            (Some(Change::Deleted), _) => access::record_removed(client, id, upstream_id).await?,
            (Some(Change::Transferred(name)), _) if !is_in_org(&name.as_str()) => {
                access::record_removed(client, id, upstream_id).await?;
            }
            (_, Some(name)) => needs_listing |= access::record_reported(client, id, upstream_id, name).await?,
            (_, None) => {}
        }
        if let Some(current) = current {
            needs_listing |= name.is_some() && name != mirror_name.as_deref();
            target = Some(Target { upstream_id, repository_id, name: current });
        }
    }
    if needs_listing {
        forges::signal(client, id).await?;
    }
    Ok(target)
}

/// `None` also if a mirror has only the same id as the webhook's repository.
async fn mirror_of(
    client: &impl Sql,
    connection_id: Uuid,
    subject: Option<&Subject>,
) -> Result<Option<Mirror>, DatabaseError> {
    let Some((upstream_id, subject)) = subject.and_then(|subject| subject.id).zip(subject) else { return Ok(None) };
    let Some((repository_id, name)) = forges::repository_of(client, connection_id, upstream_id).await? else {
        return Ok(None);
    };
    let identity = identities::find(client, connection_id, repository_id).await?;
    let full_name = subject.full_name.as_deref();
    let is_other = identity.as_ref().is_some_and(|known| known.is_other(full_name, subject.created_at()));
    let is_certain = identity.is_some_and(|known| known.is_certain(full_name, subject.created_at()));
    Ok((!is_other).then_some(Mirror { repository_id, name, is_certain }))
}

/// The error is the reason to record, and the response.
fn read<'a>(
    kind: ForgeKind,
    headers: &'a HeaderMap,
    body: &[u8],
) -> Result<ReceivedHook<'a>, (&'static str, AppError)> {
    ReceivedHook::read(kind, headers, body).map_err(|error| match error {
        HookError::NoEventHeader => {
            let error = AppError::invalid(format!("The webhook has no event header of {kind}."));
            ("it has no event header of this kind of forge", error.hint("Check the type of the webhook in the forge."))
        }
        HookError::InvalidBody(error) => {
            let error = AppError::invalid(format!("The body is not a JSON object of {kind}: {error}."));
            ("the body is not the forge's JSON", error.hint("Set the webhook's method to POST, and use no template."))
        }
    })
}

/// The id by which a duplicate is recognized: the forge's, or else a hash of the webhook.
fn delivery_id(request: &ReceivedHook<'_>, body: &[u8]) -> String {
    match request.delivery_id {
        Some(id) if (1..=ID_BYTES_MAX).contains(&id.len()) => id.to_owned(),
        id => hash(request, id.or(request.event_id), body),
    }
}

/// The hash of an event's name, a header that separates equal bodies, and the body.
fn hash(request: &ReceivedHook<'_>, header: Option<&str>, body: &[u8]) -> String {
    let head = format!("{}\n{}\n", request.name, header.unwrap_or_default());
    hex::encode(Sha256::new().chain_update(head).chain_update(body).finalize())
}
