//! The listener's side of the self-check: it accepts the push and the webhook of the running round, and nothing else.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use futures_util::future::BoxFuture;
use http::{StatusCode, Uri};
use parking_lot::Mutex;
use surehook_git::backend::{
    Access, Credentials, GitBackend, Granted, NotedPush, ObjectFormat, Origin, PushOutcome, Refusal, RepositoryOnDisk,
};
use surehook_git::name::RepoName;
use surehook_web::git::GitService;
use surehook_webhook::{Secret, Verifier};
use tower::ServiceExt as _;
use uuid::Uuid;

const WEBHOOK_BYTES_MAX: usize = 64 * 1024;

/// The request that the running round is about to send. Clones share it.
#[derive(Clone, Default)]
pub(in crate::server) struct CheckRoute(Arc<Mutex<Option<(Uuid, Expected)>>>);

pub(super) enum Expected {
    Push(GitService),
    Webhook(Secret),
}

impl CheckRoute {
    pub(in crate::server) fn router(&self) -> Router {
        Router::new().route("/-/self-check/{key}", post(respond)).with_state(self.clone())
    }

    /// Returns a random path at which the listener accepts one request.
    pub(super) fn expect(&self, expected: Expected) -> String {
        let key = Uuid::new_v4();
        *self.0.lock() = Some((key, expected));
        format!("/-/self-check/{key}")
    }
}

async fn respond(State(route): State<CheckRoute>, Path(key): Path<String>, mut request: Request) -> Response {
    let expected = route.0.lock().take_if(|(expected, _)| key.parse::<Uuid>().is_ok_and(|key| key == *expected));
    match expected {
        None => StatusCode::NOT_FOUND.into_response(),
        Some((_, Expected::Push(service))) => {
            *request.uri_mut() = Uri::from_static("/self-check.git/git-receive-pack");
            service.router().oneshot(request).await.into_response()
        }
        Some((_, Expected::Webhook(secret))) => match verify(secret, request).await {
            Ok(()) => StatusCode::OK.into_response(),
            Err(reason) => (StatusCode::BAD_REQUEST, reason).into_response(),
        },
    }
}

/// Verifies a webhook as a receiver on this machine would.
pub(super) async fn verify(secret: Secret, request: Request) -> Result<(), String> {
    let (head, body) = request.into_parts();
    let body = axum::body::to_bytes(body, WEBHOOK_BYTES_MAX).await.map_err(|error| error.to_string())?;
    let headers = head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes()));
    let verified = Verifier::new(secret.into()).verify(headers, &body, jiff::Timestamp::now().as_second());
    verified.map(drop).map_err(|refused| refused.to_string())
}

/// Serves the internal repository. The round captures the push itself, because the repository has no committed row.
pub(super) struct CheckBackend {
    pub(super) repository_id: Uuid,
    pub(super) path: PathBuf,
    pub(super) ref_lock_file: PathBuf,
}

impl GitBackend for CheckBackend {
    /// The random path of the request has authorized it.
    fn authorize<'a>(
        &'a self,
        name: &'a RepoName,
        _: Access,
        _: Option<Credentials>,
    ) -> BoxFuture<'a, Result<Granted, Refusal>> {
        Box::pin(async move {
            let repository = RepositoryOnDisk {
                id: self.repository_id,
                name: name.clone(),
                path: self.path.clone(),
                object_format: ObjectFormat::Sha1,
                origin: Origin::Hosted,
            };
            Ok(Granted { repository, pusher: None })
        })
    }

    fn prepare_push<'a>(&'a self, _: &'a Granted) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(async { Ok(()) })
    }

    fn note_push<'a>(&'a self, _: &'a Granted, _: NotedPush) -> BoxFuture<'a, Result<(), Refusal>> {
        Box::pin(async { Ok(()) })
    }

    fn pushed<'a>(&'a self, _: &'a Granted, _: Uuid) -> BoxFuture<'a, PushOutcome> {
        Box::pin(async { PushOutcome::Announced(0) })
    }

    fn ref_lock_file(&self) -> Option<PathBuf> {
        Some(self.ref_lock_file.clone())
    }
}
