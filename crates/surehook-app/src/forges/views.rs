//! The views of a forge connection. None contains its token or private key.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::remote::{PollError, RemoteProblem};
use surehook_core::model::forges::schedule::Work;
use surehook_core::model::forges::{CloneUrlFrom, ForgeKind};
use surehook_runtime::{DatabaseError, Sql};
use surehook_store::forges::access::{self, InvisibleRepository};
use surehook_store::forges::members::{self, Member};
use surehook_store::forges::remotes::Stopped;
use surehook_store::forges::reports::bodies::{self, ReplacedBody};
use surehook_store::forges::{Forge, Unfollowed, credentials, silence};
use utoipa::ToSchema;
use uuid::Uuid;

use super::budget::ForgeBudget;
use super::remotes::hook::HOOK_PATH;
use super::{Coverage, app_setup};
use crate::OpenEnum;

const PENDING_NAMES_MAX: usize = 4;

/// The health of a forge connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ForgeHealth {
    Healthy,
    Paused,
    Rejected,
    Unreachable,
    Overdue,
    Incomplete,
    HooksRejected,
    HooksSilent,
    Misconfigured,
}

/// A forge connection and the state of its repositories.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ForgeView {
    pub connection_id: Uuid,
    pub name: String,
    pub kind: ForgeKind,
    /// The forge's address.
    pub url: String,
    /// The organization, group or user.
    pub org: String,
    /// The GitHub App that it authenticates as. Null if it has a token.
    #[serde(default)]
    pub app_id: Option<i64>,
    /// What the app's installation or webhook lacked at the last listing, each with its remedy.
    #[serde(default)]
    pub app_problems: Vec<String>,
    /// `healthy`, `paused`, `rejected`, `unreachable`, `overdue`, `incomplete`, `hooks_rejected`, `hooks_silent` or
    /// `misconfigured`.
    #[schema(value_type = String)]
    pub status: OpenEnum<ForgeHealth>,
    /// The shortest time between regular polls of each repository. `budget.sweep_s` is the actual one.
    pub interval_s: i32,
    #[serde(default)]
    pub budget: ForgeBudget,
    /// Globs of the only repositories that are followed. Empty for all.
    #[serde(default)]
    pub includes: Vec<String>,
    /// Globs of the repositories that are left out.
    pub excludes: Vec<String>,
    pub paused: bool,
    /// Whether the host may resolve to a loopback or private address.
    pub allow_private: bool,
    /// The source of `clone_url` in payloads.
    #[serde(default)]
    pub clone_url_from: CloneUrlFrom,
    /// The number of followed repositories.
    pub repositories: usize,
    /// How many of them await their first fetch.
    pub pending: usize,
    /// The first four of those, by name.
    #[serde(default)]
    pub pending_names: Vec<String>,
    /// The forge's estimate of what the remaining first fetches will download. Null if it lists no size for any.
    #[serde(default)]
    pub unfetched_bytes: Option<u64>,
    /// How many of them the last listing lacked, if that needs confirmation.
    pub missing: i32,
    /// The number of repositories that are left out: by the globs, as the fork of a security advisory, or for lack of code.
    pub excluded: usize,
    /// The number of repositories that the forge is still importing.
    pub importing: usize,
    /// The mirrors of repositories that were deleted or transferred. They are not polled.
    pub gone: Vec<String>,
    /// The repositories that cannot be followed, renamed or fetched, or that the token does not see.
    pub skipped: Vec<SkippedRepository>,
    /// Null if the token does not expire, or the forge does not say.
    #[serde(default)]
    pub token_expires_at: Option<Timestamp>,
    /// The URL to which the forge can send its webhooks.
    pub hook_url: String,
    /// When the last valid inbound webhook arrived.
    pub last_hook_at: Option<Timestamp>,
    /// The number of consecutive rejected inbound webhooks, up to three.
    pub hooks_rejected: i32,
    /// Why they were rejected. Null unless three in a row were.
    pub hook_error: Option<String>,
    /// The repositories whose recent changes the forge's webhook should have reported, and did not.
    #[serde(default)]
    pub silent: Vec<String>,
    /// The repositories for which an endpoint recently got a rendered body in place of the forge's.
    #[serde(default)]
    pub replaced_bodies: Vec<ReplacedBody>,
    pub(crate) last_listing_at: Timestamp,
    /// When the last successful listing started.
    pub last_success_at: Timestamp,
    /// Null while paused.
    pub next_listing_at: Option<Timestamp>,
    /// The number of consecutive failed listings.
    pub failures: i32,
    /// Null after a successful listing.
    pub last_error: Option<String>,
    #[serde(skip)]
    pub(crate) last_error_cause: Cause,
    pub(crate) created_at: Timestamp,
    /// The database's time when this was read.
    pub as_of: Timestamp,
}

/// A repository that a connection cannot follow as it should.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SkippedRepository {
    pub name: String,
    pub reason: String,
    /// False while a failed fetch may be transient, the forge itself may be at fault, or a webhook may yet report a deletion.
    pub is_persistent: bool,
    #[serde(skip)]
    pub(crate) cause: Cause,
}

/// A new or changed connection.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct SavedForge {
    #[serde(flatten)]
    pub forge: ForgeView,
    /// The secret of the inbound hook, if one was just generated. It is not shown again.
    pub hook_secret: Option<String>,
}

/// The result of removing a connection.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RemovedForge {
    pub name: String,
    /// The number of mirrors that remain, and are no longer polled.
    pub mirrors_kept: usize,
    /// The number of mirrors that were moved to the trash.
    pub mirrors_deleted: usize,
}

impl ForgeView {
    pub(crate) async fn read(client: &impl Sql, forge: Forge) -> Result<Self, DatabaseError> {
        let members = members::of(client, &[forge.connection_id]).await?;
        let silent = silence::repositories(client, forge.connection_id).await?;
        let mut invisible = access::invisible(client, forge.connection_id).await?;
        let coverage = Coverage::of(&forge.settings);
        invisible.retain(|repository| coverage.includes(&repository.name));
        let app_id = credentials::app_id(client, forge.connection_id).await?;
        let mut view = Self::new(forge, app_id, &members, silent, invisible);
        view.budget = ForgeBudget::read(client, view.connection_id, view.pending).await?;
        view.token_expires_at = access::token_expiry(client, view.connection_id).await?;
        view.replaced_bodies = bodies::replacements(client, view.connection_id).await?;
        view.app_problems = app_setup::problems(client, &view).await?;
        if view.status == ForgeHealth::Healthy && !view.app_problems.is_empty() {
            view.status = ForgeHealth::Misconfigured.into();
        }
        Ok(view)
    }

    fn new(
        forge: Forge,
        app_id: Option<i64>,
        members: &[Member],
        silent: Vec<String>,
        invisible: Vec<InvisibleRepository>,
    ) -> Self {
        let Forge { connection_id, settings, unfollowed, next_listing_at, as_of, .. } = forge;
        let skipped = skipped(unfollowed.values(), members, invisible, app_id);
        let status = match &forge.last_error {
            _ if settings.paused => ForgeHealth::Paused,
            _ if Work::Listing.is_overdue(as_of.duration_since(next_listing_at).as_secs()) => ForgeHealth::Overdue,
            Some(error) if error.problem == RemoteProblem::Rejected => ForgeHealth::Rejected,
            Some(_) => ForgeHealth::Unreachable,
            None if forge.missing > 0 || !skipped.is_empty() => ForgeHealth::Incomplete,
            None if forge.hook_error.is_some() => ForgeHealth::HooksRejected,
            None if !silent.is_empty() => ForgeHealth::HooksSilent,
            None => ForgeHealth::Healthy,
        };
        let gone = members.iter().filter(|member| member.stopped == Some(Stopped::Gone));
        let pending_names = members.iter().filter(|member| member.is_pending).map(|member| member.name.clone());
        let is_importing = |state: &&Unfollowed| matches!(state, Unfollowed::Waiting(first) if !first.awaits_code);
        let is_excluded = |state: &&Unfollowed| match state {
            Unfollowed::Excluded => true,
            Unfollowed::Waiting(first) => first.awaits_code,
            Unfollowed::Elsewhere | Unfollowed::Failed { .. } => false,
        };
        Self {
            connection_id,
            name: forge.name,
            kind: settings.kind,
            url: settings.url.as_str().to_owned(),
            org: settings.org,
            app_id,
            app_problems: Vec::new(),
            status: status.into(),
            interval_s: settings.interval_s,
            budget: ForgeBudget::default(),
            includes: settings.includes,
            excludes: settings.excludes,
            paused: settings.paused,
            allow_private: settings.allow_private,
            clone_url_from: settings.clone_url_from,
            repositories: members.iter().filter(|member| member.stopped.is_none()).count(),
            pending: members.iter().filter(|member| member.is_pending).count(),
            pending_names: pending_names.take(PENDING_NAMES_MAX).collect(),
            unfetched_bytes: unfetched_bytes(members),
            missing: forge.missing,
            excluded: unfollowed.values().filter(is_excluded).count(),
            importing: unfollowed.values().filter(is_importing).count(),
            gone: gone.map(|member| member.name.clone()).collect(),
            skipped,
            token_expires_at: None,
            hook_url: format!("{}{HOOK_PATH}/{connection_id}", forge.public_url),
            last_hook_at: forge.last_hook_at,
            hooks_rejected: forge.hooks_rejected,
            hook_error: forge.hook_error,
            silent,
            replaced_bodies: Vec::new(),
            last_listing_at: forge.last_listing_at,
            last_success_at: forge.last_success_at,
            next_listing_at: (!settings.paused).then_some(next_listing_at),
            failures: forge.failures,
            last_error_cause: forge.last_error.as_ref().map(PollError::cause).unwrap_or_default(),
            last_error: forge.last_error.map(|error| error.to_string()),
            created_at: forge.created_at,
            as_of,
        }
    }
}

fn unfetched_bytes(members: &[Member]) -> Option<u64> {
    members.iter().filter_map(|member| member.unfetched_bytes).map(i64::unsigned_abs).reduce(u64::saturating_add)
}

fn skipped<'a>(
    unfollowed: impl Iterator<Item = &'a Unfollowed>,
    members: &[Member],
    invisible: Vec<InvisibleRepository>,
    app_id: Option<i64>,
) -> Vec<SkippedRepository> {
    let (credential, remedy) = match app_id {
        Some(_) => ("app", "install the app on all repositories"),
        None => ("token", "approve the token, or give it access"),
    };
    let unregistered = unfollowed.filter_map(|state| match state {
        Unfollowed::Failed { name, reason, cause, .. } => Some(SkippedRepository {
            name: name.clone(),
            reason: reason.clone(),
            is_persistent: true,
            cause: Cause::parse(cause),
        }),
        Unfollowed::Excluded | Unfollowed::Elsewhere | Unfollowed::Waiting(_) => None,
    });
    let unfetched = members.iter().filter_map(|member| {
        let reason = format!("cannot fetch it: {}", member.last_error.as_ref()?);
        Some(SkippedRepository {
            name: member.name.clone(),
            reason,
            is_persistent: member.failure_persists,
            cause: member.last_error_cause,
        })
    });
    let hidden = members.iter().filter(|member| member.stopped == Some(Stopped::Hidden));
    let hidden = hidden.map(|member| SkippedRepository {
        name: member.name.clone(),
        reason: if member.upstream_id < 0 {
            "the forge has given its id to another repository; create it again, or confirm that it was deleted".into()
        } else {
            format!("the {credential} no longer sees it; restore its access, or confirm that it was deleted")
        },
        is_persistent: !member.awaits_hook,
        cause: if member.upstream_id < 0 { Cause::Replaced } else { Cause::NotVisible },
    });
    let invisible = invisible.into_iter().map(|repository| SkippedRepository {
        name: repository.name,
        reason: format!("webhooks name it, but the {credential} does not see it; {remedy}"),
        is_persistent: !repository.awaits_hook,
        cause: Cause::NotVisible,
    });
    unregistered.chain(unfetched).chain(hidden).chain(invisible).collect()
}
