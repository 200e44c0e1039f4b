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

row_view! {
    /// A forge connection and the state of its repositories.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub struct ForgeView from (
        forge: Forge, app_id: Option<i64>, status: ForgeHealth, members: &[Member], skipped: Vec<SkippedRepository>,
        silent: Vec<String>
    ) {
        pub connection_id: Uuid,
        pub name: String,
        pub kind: ForgeKind = forge.settings.kind,
        /// The forge's address.
        pub url: String = forge.settings.url.as_str().to_owned(),
        /// The organization, group or user.
        pub org: String = forge.settings.org,
        /// The GitHub App that it authenticates as. Null if it has a token.
        pub app_id: Option<i64> = app_id,
        /// What the app's installation or webhook lacked at the last listing, each with its remedy.
        pub app_problems: Vec<String> = Vec::new(),
        /// `healthy`, `paused`, `rejected`, `unreachable`, `overdue`, `incomplete`, `hooks_rejected`, `hooks_silent` or
        /// `misconfigured`.
        #[schema(value_type = String)]
        pub status: OpenEnum<ForgeHealth> = status.into(),
        /// The shortest time between regular polls of each repository. `budget.sweep_s` is the actual one.
        pub interval_s: i32 = forge.settings.interval_s,
        pub budget: ForgeBudget = ForgeBudget::default(),
        /// Globs of the only repositories that are followed. Empty for all.
        pub includes: Vec<String> = forge.settings.includes,
        /// Globs of the repositories that are left out.
        pub excludes: Vec<String> = forge.settings.excludes,
        pub paused: bool = forge.settings.paused,
        /// Whether the host may resolve to a loopback or private address.
        pub allow_private: bool = forge.settings.allow_private,
        /// The source of `clone_url` in payloads.
        pub clone_url_from: CloneUrlFrom = forge.settings.clone_url_from,
        /// The number of followed repositories.
        pub repositories: usize = members.iter().filter(|member| member.stopped.is_none()).count(),
        /// How many of them await their first fetch.
        pub pending: usize = members.iter().filter(|member| member.is_pending).count(),
        /// The first four of those, by name.
        pub pending_names: Vec<String> = names(members, |member| member.is_pending).take(PENDING_NAMES_MAX).collect(),
        /// The forge's estimate of what the remaining first fetches will download. Null if it lists no size for any.
        pub unfetched_bytes: Option<u64> = unfetched_bytes(members),
        /// How many of them the last listing lacked, if that needs confirmation.
        pub missing: i32,
        /// The number of repositories that are left out: by the globs, as the fork of a security advisory, or for lack of code.
        pub excluded: usize = forge.unfollowed.values().filter(|state| is_excluded(state)).count(),
        /// The number of repositories that the forge is still importing.
        pub importing: usize = forge.unfollowed.values().filter(|state| is_importing(state)).count(),
        /// The mirrors of repositories that were deleted or transferred. They are not polled.
        pub gone: Vec<String> = names(members, |member| member.stopped == Some(Stopped::Gone)).collect(),
        /// The repositories that cannot be followed, renamed or fetched, or that the token does not see.
        pub skipped: Vec<SkippedRepository> = skipped,
        /// Null if the token does not expire, or the forge does not say.
        pub token_expires_at: Option<Timestamp> = None,
        /// The URL to which the forge can send its webhooks.
        pub hook_url: String = format!("{}{HOOK_PATH}/{}", forge.public_url, forge.connection_id),
        /// When the last valid inbound webhook arrived.
        pub last_hook_at: Option<Timestamp>,
        /// The number of consecutive rejected inbound webhooks, up to three.
        pub hooks_rejected: i32,
        /// Why they were rejected. Null unless three in a row were.
        pub hook_error: Option<String>,
        /// The repositories whose recent changes the forge's webhook should have reported, and did not.
        pub silent: Vec<String> = silent,
        /// The repositories for which an endpoint recently got a rendered body in place of the forge's.
        pub replaced_bodies: Vec<ReplacedBody> = Vec::new(),
        pub(crate) last_listing_at: Timestamp,
        /// When the last successful listing started.
        pub last_success_at: Timestamp,
        /// Null while paused.
        pub next_listing_at: Option<Timestamp> = (!forge.settings.paused).then_some(forge.next_listing_at),
        /// The number of consecutive failed listings.
        pub failures: i32,
        /// Null after a successful listing.
        pub last_error: Option<String> = forge.last_error.as_ref().map(ToString::to_string),
        #[serde(skip)]
        pub(crate) last_error_cause: Cause = forge.last_error.as_ref().map(PollError::cause).unwrap_or_default(),
        pub(crate) created_at: Timestamp,
        /// The database's time when this was read.
        pub as_of: Timestamp,
    }
}

/// A repository that a connection cannot follow as it should.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SkippedRepository {
    pub name: String,
    pub reason: String,
    /// False while a failed fetch may be transient, the forge itself may be at fault, or a webhook may yet report a deletion.
    pub is_persistent: bool,
    /// Whether the forge no longer lists it, and an operator can confirm its deletion.
    #[serde(skip)]
    pub awaits_confirmation: bool,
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
        let skipped = skipped(forge.unfollowed.values(), &members, invisible, app_id);
        let late_s = forge.as_of.duration_since(forge.next_listing_at).as_secs();
        let status = match &forge.last_error {
            _ if forge.settings.paused => ForgeHealth::Paused,
            _ if Work::Listing.is_overdue(late_s) => ForgeHealth::Overdue,
            Some(error) if error.problem == RemoteProblem::Rejected => ForgeHealth::Rejected,
            Some(_) => ForgeHealth::Unreachable,
            None if forge.missing > 0 || !skipped.is_empty() => ForgeHealth::Incomplete,
            None if forge.hook_error.is_some() => ForgeHealth::HooksRejected,
            None if !silent.is_empty() => ForgeHealth::HooksSilent,
            None => ForgeHealth::Healthy,
        };

        let mut view = Self::new(forge, app_id, status, &members, skipped, silent);
        view.budget = ForgeBudget::read(client, view.connection_id, view.pending).await?;
        view.token_expires_at = access::token_expiry(client, view.connection_id).await?;
        view.replaced_bodies = bodies::replacements(client, view.connection_id).await?;
        view.app_problems = app_setup::problems(client, &view).await?;
        if view.status == ForgeHealth::Healthy && !view.app_problems.is_empty() {
            view.status = ForgeHealth::Misconfigured.into();
        }
        Ok(view)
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
            awaits_confirmation: false,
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
            awaits_confirmation: false,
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
        awaits_confirmation: true,
        cause: if member.upstream_id < 0 { Cause::Replaced } else { Cause::NotVisible },
    });
    let invisible = invisible.into_iter().map(|repository| SkippedRepository {
        name: repository.name,
        reason: format!("webhooks name it, but the {credential} does not see it; {remedy}"),
        is_persistent: !repository.awaits_hook,
        awaits_confirmation: false,
        cause: Cause::NotVisible,
    });
    unregistered.chain(unfetched).chain(hidden).chain(invisible).collect()
}

fn names(members: &[Member], is_wanted: fn(&Member) -> bool) -> impl Iterator<Item = String> {
    members.iter().filter(move |member| is_wanted(member)).map(|member| member.name.clone())
}

fn is_importing(state: &Unfollowed) -> bool {
    matches!(state, Unfollowed::Waiting(first) if !first.awaits_code)
}

fn is_excluded(state: &Unfollowed) -> bool {
    match state {
        Unfollowed::Excluded => true,
        Unfollowed::Waiting(first) => first.awaits_code,
        Unfollowed::Elsewhere | Unfollowed::Failed { .. } => false,
    }
}
