//! The Git server: a router for clone, fetch and push over smart HTTP.
//!
//! A request is parsed (`route`), authorized by the backend, given a process slot (`slots`) and served by Git (`fetch`,
//! `push`). Each process has its own task, so that a disconnect cannot interrupt a push between the ref update and its
//! capture.

mod body;
mod client;
mod failure;
mod fetch;
mod push;
mod reply;
mod request;
mod route;
mod settings;
mod slots;

use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::Method;
use axum::response::Response;
use axum::routing::any;
pub use failure::{Cause, PushFailures};
use reply::Refused;
use request::Caller;
pub(super) use request::{has_password, password};
use route::{Kind, Route};
pub use settings::GitHttpSettings;
use slots::Slots;
use surehook_core::model::alerts::problem::{self, LocalProblems};
use surehook_git::advertisement::Advertiser;
use surehook_git::backend::{Access, GitBackend, Granted, Origin, RepositoryOnDisk};
use surehook_git::command::{Git, Phase, Service, ServiceCall};
use surehook_git::directory_lock::DirectoryLock;
use surehook_git::lock::{self, Locked};
use surehook_git::process::GitProcess;
use surehook_git::protection;
use surehook_git::ref_lock::RefLock;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

const BUSY: &str = "the server is busy; try again in a moment";
const NO_OUTPUT: &str = "/bin/true";
const CHANGING: &str = "the repository is being renamed, deleted or detached; nothing was pushed";

/// The Git server, to be mounted in the product's router and stopped with the product. Cheap to clone.
#[derive(Clone)]
pub struct GitService {
    inner: Arc<Inner>,
}

struct Inner {
    git: Git,
    backend: Arc<dyn GitBackend>,
    settings: GitHttpSettings,
    slots: Slots,
    advertiser: Advertiser,
    failures: PushFailures,
    tasks: TaskTracker,
    /// No new pushes.
    closing: CancellationToken,
    /// The grace period is nearly over: Git processes get SIGTERM.
    ending: CancellationToken,
    /// Remaining processes get SIGKILL.
    killing: CancellationToken,
}

/// The outcome of a shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// All requests finished.
    Gracefully,
    /// Git processes were terminated, and their updates were captured.
    AfterTerm,
    /// Some tasks did not finish. Their updates are captured at the next start.
    WithRest,
}

impl GitService {
    /// Creates the service, without a background task. It reports the pushes that fail because of the server.
    pub fn new(problems: LocalProblems, git: Git, backend: Arc<dyn GitBackend>, settings: GitHttpSettings) -> Self {
        let slots = Slots::new(&settings);
        let inner = Inner {
            git,
            backend,
            settings,
            slots,
            advertiser: Advertiser::default(),
            failures: PushFailures(problems),
            tasks: TaskTracker::new(),
            closing: CancellationToken::new(),
            ending: CancellationToken::new(),
            killing: CancellationToken::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// The routes: everything below `/` that no other route takes.
    pub fn router(&self) -> Router {
        Router::new().route("/{*path}", any(serve)).with_state(self.clone())
    }

    /// The number of running requests and their tasks, including captures.
    #[must_use]
    pub fn running(&self) -> usize {
        self.inner.tasks.len()
    }

    /// Rejects new pushes and waits for running requests. Near the end of `grace` it terminates their Git processes,
    /// and uses the remaining time to capture their updates. Idempotent.
    pub async fn stop(&self, grace: Duration) -> Stopped {
        let inner = &self.inner;
        inner.closing.cancel();
        inner.tasks.close();
        let share = inner.settings.terminate_wait.min(grace / 4);
        if tokio::time::timeout(grace - 2 * share, inner.tasks.wait()).await.is_ok() {
            return Stopped::Gracefully;
        }
        inner.ending.cancel();
        if tokio::time::timeout(share, inner.tasks.wait()).await.is_ok() {
            return Stopped::AfterTerm;
        }
        inner.killing.cancel();
        match tokio::time::timeout(share, inner.tasks.wait()).await {
            Ok(()) => Stopped::AfterTerm,
            Err(_) => Stopped::WithRest,
        }
    }

    /// Takes the locks that a push needs. A fetch takes none: it is safe during maintenance, and continuous clones would
    /// otherwise starve it.
    async fn lock_for_push(&self, granted: &Granted) -> Result<(DirectoryLock, Option<OwnedFd>), Refused> {
        let directory_lock = self.lock_directory(granted).await?;
        if granted.repository.origin == Origin::Imported {
            return Ok((directory_lock, None));
        }
        match lock::shared(&granted.repository.path, self.inner.settings.lock_wait_max).await {
            Ok(Locked::Held(lock)) => Ok((directory_lock, Some(lock))),
            Ok(Locked::Busy) => Err(Refused::busy("the repository is being maintained; try again")),
            Err(error) => Err(self.storage_error(granted, &error)),
        }
    }

    /// Starts a service process.
    async fn start(
        &self,
        service: Service,
        phase: Phase,
        granted: &Granted,
        caller: &Caller,
        ref_lock: Option<&RefLock>,
    ) -> Result<GitProcess, Refused> {
        let path = &granted.repository.path;
        let locks = if service == Service::ReceivePack { Some(self.lock_for_push(granted).await?) } else { None };
        let (_directory_lock, lock) = locks.unzip();
        let mut config = self.git_config(service, granted);
        if (service, phase) == (Service::ReceivePack, Phase::Request) {
            config.extend(self.protect_branches(granted).await?);
        }
        let protocol = caller.protocol_for(service);
        let pusher = granted.pusher.as_deref();
        let ref_lock = ref_lock.map(RefLock::share).transpose().map_err(|error| self.storage_error(granted, &error))?;
        // An advertisement only reads.
        let locks = lock.flatten().filter(|_| phase == Phase::Request).into_iter().chain(ref_lock).collect();
        let call = ServiceCall { repository: path, protocol, pusher, config, locks };
        self.inner.git.serve(service, phase, call).map_err(|error| self.storage_error(granted, &error))
    }

    /// The Git setting that protects the repository's branches. A push is refused if they cannot be protected.
    async fn protect_branches(&self, granted: &Granted) -> Result<Option<(&'static str, String)>, Refused> {
        let repository = &granted.repository;
        let patterns = self.inner.backend.protected_branches(granted).await?;
        if patterns.is_empty() || repository.origin == Origin::Imported {
            return Ok(None);
        }
        protection::enforce(&self.inner.git, &repository.path, &patterns).await.map(Some).map_err(|error| {
            tracing::error!(repository = %repository.name, %error, "cannot enforce protected branches");
            Refused::busy(format!("the server cannot enforce protected branches, so nothing was pushed: {error}"))
        })
    }

    async fn lock_directory(&self, granted: &Granted) -> Result<DirectoryLock, Refused> {
        match DirectoryLock::shared(&granted.repository.path, Duration::ZERO).await {
            Ok(Some(directory_lock)) => Ok(directory_lock),
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(self.storage_error(granted, &error)),
            Ok(None) | Err(_) => Err(Refused::busy(CHANGING)),
        }
    }

    /// Settings that are passed to each process, so that they apply to existing and imported repositories too.
    fn git_config(&self, service: Service, granted: &Granted) -> Vec<(&'static str, String)> {
        match service {
            // Protocol 2 always serves any object by id. Protocol 0 clients need the same for the commit in a webhook.
            Service::UploadPack => vec![("uploadpack.allowAnySHA1InWant", "true".into())],
            Service::ReceivePack => {
                let mut config = vec![("receive.maxInputSize", self.inner.settings.pack_bytes_max.to_string())];
                // A scratch branch must not become undeletable because it happened to be pushed first.
                if surehook_git::head::is_automatic(&granted.repository.path) {
                    config.push(("receive.denyDeleteCurrent", "warn".into()));
                }
                // To Git, the repository is an alternate of the push's quarantine, so it would list all refs twice.
                if !granted.repository.path.join("objects/info/alternates").exists() && Path::new(NO_OUTPUT).is_file() {
                    config.push(("core.alternateRefsCommand", NO_OUTPUT.into()));
                }
                config
            }
        }
    }

    /// Reports a push that was refused before Git ran it, if the server is at fault.
    fn report_refusal(&self, repository: &RepositoryOnDisk, refused: &Refused) {
        let cause = match refused.server_message().filter(|_| !self.inner.closing.is_cancelled()) {
            None | Some(CHANGING) => return,
            Some(BUSY) => Cause::Server(problem::Cause::Unspecified, "all slots are in use; raise git.pushes_max"),
            Some(message) => Cause::Repository(problem::Cause::Unspecified, message),
        };
        self.inner.failures.report(repository, cause, "");
    }

    fn storage_error(&self, granted: &Granted, error: &(dyn std::error::Error + 'static)) -> Refused {
        let repository = &granted.repository.name;
        let path = &granted.repository.path;
        tracing::error!(%repository, ?path, error, "cannot serve the repository");
        Refused::internal("cannot serve the repository; see the server's log")
    }

    async fn slot(&self, service: Service) -> Result<OwnedSemaphorePermit, Refused> {
        self.inner.slots.take(service).await.ok_or_else(|| Refused::busy(BUSY))
    }
}

async fn serve(State(service): State<GitService>, request: Request) -> Response {
    respond(&service, request).await.unwrap_or_else(Refused::into_response)
}

async fn respond(service: &GitService, request: Request) -> Result<Response, Refused> {
    let Route { name, kind } = route::parse(request.uri().path(), request.uri().query());
    let is_get = matches!(*request.method(), Method::GET | Method::HEAD);
    match kind {
        Kind::Lfs => return Ok(reply::no_lfs()),
        Kind::Dumb => return Err(Refused::dumb()),
        Kind::Nothing => return Err(Refused::not_found()),
        Kind::Advertise(_) if request.method() != Method::GET => return Err(Refused::method("GET")),
        Kind::Request(_) if is_get || request.method() != Method::POST => return Err(Refused::method("POST")),
        Kind::Advertise(_) | Kind::Request(_) => {}
    }
    let name = name.ok_or_else(Refused::not_found)?;
    // Counted before the shutdown check, so that a shutdown waits for every request that passed it.
    let _counted = service.inner.tasks.token();
    let caller = Caller::of(&request);
    match kind {
        Kind::Advertise(requested) => {
            let granted = allow(service, requested, &name, &caller).await?;
            if requested == Service::UploadPack {
                return fetch::advertise(service, requested, granted, &caller).await;
            }
            service.inner.backend.prepare_advertisement(&granted).await?;
            let repository = granted.repository.clone();
            let response = fetch::advertise(service, requested, granted, &caller).await;
            response.inspect_err(|refused| service.report_refusal(&repository, refused))
        }
        Kind::Request(requested) => {
            request::check_content_type(request.headers(), requested)?;
            let granted = allow(service, requested, &name, &caller).await;
            match requested {
                Service::UploadPack => fetch::upload_pack(service, granted?, &caller, request).await,
                Service::ReceivePack => push::receive_pack(service, granted, &caller, request).await,
            }
        }
        Kind::Lfs | Kind::Dumb | Kind::Nothing => Err(Refused::not_found()),
    }
}

async fn allow(
    service: &GitService,
    requested: Service,
    name: &surehook_git::name::RepoName,
    caller: &Caller,
) -> Result<Granted, Refused> {
    let access = match requested {
        Service::UploadPack => Access::Read,
        Service::ReceivePack => Access::Push,
    };
    if access == Access::Push && service.inner.closing.is_cancelled() {
        return Err(Refused::busy("the server is stopping; push again in a moment"));
    }
    let granted = service.inner.backend.authorize(name, access, caller.credentials.clone()).await?;
    if access == Access::Push && service.inner.backend.is_mirror(&granted).await? {
        return Err(Refused::mirror());
    }
    Ok(granted)
}
