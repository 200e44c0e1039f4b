//! Follows remote repositories, and changes, fetches and lists them.

pub mod hook;
mod requests;
mod views;

use std::sync::Arc;
use std::time::Duration;

use secrecy::{ExposeSecret as _, SecretString};
use serde_json::json;
use surehook_capture::capture::capturer::Capturer;
use surehook_capture::repository::hosted::HostingError;
use surehook_capture::repository::maintenance::Preemption;
use surehook_capture::repository::remote::{FollowError, NewMirror, PollMode, Poller, Synced};
use surehook_core::model::forges::remote::{PollError, RemoteProblem, RemoteSettings, RemoteUrl};
use surehook_core::model::message::{Message, Part, Setting, Warning};
use surehook_core::{manual, message};
use surehook_runtime::error::error_chain;
use surehook_store::forges::remotes::secrets::{self, SecretKind};
use surehook_store::forges::remotes::{self, Remote};
use surehook_store::repositories::find_by_name;

pub use self::requests::{DEFAULT_INTERVAL_S, FetchRemote, FollowRemote, RemoteAccess, RemoteQuery, UpdateRemote};
pub(crate) use self::requests::{check_interval, merged, merged_certificates};
pub use self::views::{FetchedRemote, RemoteHealth, RemoteView, SavedRemote};
use crate::repositories::{self, RepositoryDetails, lifecycle};
use crate::{App, AppError, ErrorKind, Page, PageRequest, WithWarnings};

/// Creates a mirror of a remote. Returns after the first fetch, and creates nothing if that fails.
pub async fn follow(app: &App, request: FollowRemote) -> Result<WithWarnings<SavedRemote>, AppError> {
    let (settings, credential) = request.resolve(app)?;
    let name =
        repositories::parse_name(request.name.as_deref().unwrap_or(settings.url.default_name())).map_err(|error| {
            error.hint(message![
                "Choose a name, for example: ",
                Message::either(Part::Value(Setting::Name, "team/app".into()), "team/app")
            ])
        })?;
    if find_by_name(&app.database, name.as_str()).await?.is_some() {
        return Err(AppError::from(HostingError::NameTaken(name)).hint(message![
            "Choose another name",
            Message::command_line_only(message![" with ", Setting::Name]),
            "."
        ]));
    }
    let mut warnings = requests::warnings(&settings, credential.as_ref());
    warnings.extend(repositories::orphaned_endpoints(app, name.as_str()).await?);
    warnings.extend(repositories::earlier_grants(app, name.as_str(), None).await?);
    let storage = app.open_storage().await?;
    let hook_secret = hook::generate_secret()?;
    let new = NewMirror { name, settings, credential, hook_secret, send_existing: request.send_existing };
    let create = async {
        storage.create_mirror(&new).await.map_err(|error| match error {
            FollowError::Fetch(error) => fetch_error(&new.settings.url, &error),
            FollowError::Hosting(error) => error.into(),
        })
    };
    let details = json!({ "url": new.settings.url.as_str(), "allow_private": new.settings.allow_private });
    let id = app.audited("remote.follow", &new.name, details, create).await?;
    if new.send_existing {
        match Capturer::of_command(&app.database, &storage.root).capture(id).await {
            Ok(_) => app.wake_workers().await,
            Err(error) => {
                warnings.push(format!("the next poll will send the existing refs: {}", error_chain(&error)).into());
            }
        }
    }
    let hook_secret = Some(new.hook_secret.expose_secret().to_owned());
    let remote = show(app, new.name.as_str()).await?;
    warnings.extend(remote.set_aside.clone().map(Warning::from));
    Ok(WithWarnings { value: SavedRemote { remote, hook_secret }, warnings })
}

/// Lists followed repositories by name.
pub async fn list(app: &App, query: RemoteQuery, page: PageRequest) -> Result<Page<RemoteView>, AppError> {
    let after: String = page.after()?.unwrap_or_default();
    let rows = remotes::page(&app.database.session().await?, query.failing, &after, page.rows_to_read()).await?;
    Ok(page.page(rows, |last| last.repository.name.clone()).map(RemoteView::from))
}

pub async fn show(app: &App, name: &str) -> Result<RemoteView, AppError> {
    find(app, name).await.map(RemoteView::from)
}

/// Changes a remote and makes a poll due. A new URL or new access settings are saved only if they work.
pub async fn update(app: &App, name: &str, request: UpdateRemote) -> Result<WithWarnings<SavedRemote>, AppError> {
    let current = find(app, name).await?;
    if let Some(forge) = &current.forge {
        return Err(AppError::conflict(format!("The forge connection {forge} has the settings of {name}."))
            .hint(format!("Change them with: surehook forge set {forge}")));
    }
    let id = current.repository.repository_id;
    let stored = secrets::read(&app.database.session().await?, id, SecretKind::Credential).await?;
    let (settings, credential) = request.resolve(app, current.settings.clone(), stored)?;
    let hook_secret = request.rotate_hook_secret.then(hook::generate_secret).transpose()?;
    let save = async {
        if request.changes_access() {
            probe(app, &settings, credential.as_ref()).await?;
        }
        let mut session = app.database.session().await?;
        let transaction = session.transaction().await?;
        if remotes::lock(&transaction, id)
            .await?
            .is_none_or(|locked| locked.settings != current.settings || locked.forge.is_some())
        {
            return Err(AppError::conflict(format!("Another command has changed {name}.")).hint("Try again."));
        }
        remotes::save(&transaction, id, &settings).await?;
        if request.changes_access() {
            secrets::write(&transaction, id, SecretKind::Credential, credential.as_ref()).await?;
        }
        if hook_secret.is_some() {
            secrets::write(&transaction, id, SecretKind::Hook, hook_secret.as_ref()).await?;
        }
        Ok(transaction.commit().await?)
    };
    let details = json!({
        "url": settings.url.as_str(), "allow_private": settings.allow_private, "interval_s": settings.interval_s,
        "paused": settings.paused, "access_changed": request.changes_access(), "hook_rotated": request.rotate_hook_secret,
    });
    app.audited("remote.update", &current.repository.name, details, save).await?;
    let hook_secret = hook_secret.map(|secret| secret.expose_secret().to_owned());
    let warnings = requests::warnings(&settings, credential.as_ref());
    Ok(WithWarnings { value: SavedRemote { remote: show(app, name).await?, hook_secret }, warnings })
}

/// Checks that a remote can be listed with these settings.
pub(crate) async fn probe(
    app: &App,
    settings: &RemoteSettings,
    credential: Option<&SecretString>,
) -> Result<(), AppError> {
    let probed = app.open_storage().await?.probe_remote(settings, credential).await;
    probed.map_err(|error| fetch_error(&settings.url, &error))
}

/// Polls a remote in this process, even if it is paused, and returns once the events are recorded. The mirror moves
/// here if another server has it.
pub async fn fetch(app: &App, name: &str, request: FetchRemote) -> Result<FetchedRemote, AppError> {
    let remote = find(app, name).await?;
    let poller = poller(app).await?;
    let name = remote.repository.name.clone();
    let poll = async {
        let mode = if request.prune { PollMode::Prune } else { PollMode::Immediate };
        let outcome = poller.poll(&remote, mode, None).await?;
        app.wake_workers().await;
        outcome.map_err(|error| fetch_error(&remote.settings.url, &error))
    };
    let Synced { updated, deleted, set_aside, .. } = app.audited("remote.fetch", &name, json!(request), poll).await?;
    Ok(FetchedRemote { name, updated, deleted, set_aside })
}

/// Polls in this process.
pub(crate) async fn poller(app: &App) -> Result<Poller, AppError> {
    let storage = app.open_storage().await?;
    let capturer = Arc::new(Capturer::of_command(&app.database, &storage.root));
    // Only the server knows the configured threshold, and applies it at its next poll.
    Ok(Poller { storage, capturer, preemption: Preemption::default(), alert_after: Duration::MAX })
}

/// Stops following and deletes the secrets. The mirror becomes an ordinary hosted repository.
pub async fn unfollow(app: &App, name: &str) -> Result<WithWarnings<RepositoryDetails>, AppError> {
    crate::repositories::lifecycle::require_unmanaged(app, find(app, name).await?.repository.repository_id).await?;
    // From now on, scans would take missing or outdated files for pushes.
    obtain_mirror(app, name).await??;
    let repository = find(app, name).await?.repository;
    let storage = app.open_storage().await?;
    let mut warnings = Vec::new();
    let remove = async {
        // A running fetch must not overwrite the first pushes.
        let _drained = lifecycle::drain(&storage, &repository, false, &mut warnings).await?;
        let mut session = app.database.session().await?;
        let transaction = session.transaction().await?;
        let locked = surehook_store::repositories::lifecycle::lock(&transaction, repository.repository_id).await?;
        storage.require_local(locked.map_or(repository.storage_id, |row| row.storage_id), &repository.name)?;
        remotes::remove(&transaction, repository.repository_id).await?;
        transaction.commit().await.map_err(AppError::from)
    };
    app.audited("remote.unfollow", &repository.name, json!({}), remove).await?;
    Ok(WithWarnings { value: repositories::show(app, name).await?, warnings })
}

/// Fetches a remote unless this server has a usable mirror of it. The inner error: the fetch failed.
pub(crate) async fn obtain_mirror(app: &App, name: &str) -> Result<Result<(), AppError>, AppError> {
    let repository = find(app, name).await?.repository;
    let storage = app.open_storage().await?;
    if storage.has_usable_mirror(&repository).await? {
        return Ok(Ok(()));
    }
    let Err(error) = fetch(app, name, FetchRemote { prune: false }).await else { return Ok(Ok(())) };
    // The upstream has responded, and the error has its own remedy.
    if error.kind == ErrorKind::Conflict {
        return Ok(Err(error));
    }
    let name = &repository.name;
    let location = crate::installation::storages::location(app, repository.storage_id).await?;
    let (state, first_choice) = if repository.storage_id == storage.storage_id {
        ("is missing or damaged", "Try again when the upstream is available.")
    } else {
        ("belongs to another server", "Run this on that server, or with its --server URL.")
    };
    let hint = format!(
        "{first_choice} To only stop polling, run: surehook repo set-remote {name} --paused true. \
         To give up the repository, run: surehook repo delete {name}"
    );
    Ok(Err(error.after(format!("The mirror of {name} in {location} {state}. ")).hint(hint)))
}

async fn find(app: &App, name: &str) -> Result<Remote, AppError> {
    let repository = repositories::find(app, name).await?;
    remotes::find(&app.database.session().await?, repository.repository_id).await?.ok_or_else(|| {
        AppError::not_found(format!("{} does not follow a remote.", repository.name))
            .hint("List the followed repositories with: surehook repo remotes")
    })
}

fn fetch_error(url: &RemoteUrl, error: &PollError) -> AppError {
    let message = message![format!("Cannot fetch {}: ", url.as_str()), error.message.clone(), "."];
    match error.problem {
        RemoteProblem::Unreachable => {
            AppError::unavailable(message).hint("Check the URL and the network, and try again.")
        }
        RemoteProblem::Rejected => {
            let guide = manual::page("docs/guides/follow.md");
            AppError::invalid(message).hint(format!("Correct the URL or the credentials. See {guide}."))
        }
        RemoteProblem::RefsMissing => {
            AppError::conflict(format!("Fetched {}, but {error}.", url.as_str())).hint(message![
                "If they were deleted on purpose, ",
                Message::either("fetch again with --prune.", "confirm the deletions.")
            ])
        }
    }
}
