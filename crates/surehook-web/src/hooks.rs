//! Receives the webhooks of forges, for a followed repository or a whole connection.

use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::post;
use surehook_app::forges::relay::ConnectionHook;
use surehook_app::forges::remotes::hook::{self, HOOK_PATH, InboundHook, Proof};
use surehook_app::{AppError, ErrorKind};
use surehook_core::listener::BodyLimit;
use surehook_runtime::admission;

use super::WebState;
use super::api::Problem;
use super::large_bodies::{UploadError, read_hook};
use super::state::too_many_anonymous;

const MIB: usize = 1024 * 1024;
/// GitHub's limit on a payload.
const BODY_LIMIT: BodyLimit = BodyLimit { bytes_max: 25 * MIB, timeout: Duration::from_secs(10) };
/// GitHub, Gitea, Forgejo, Gogs and another surehook.
const SIGNATURE_HEADERS: [&str; 5] =
    ["x-hub-signature-256", "x-gitea-signature", "x-forgejo-signature", "x-gogs-signature", "x-signature"];
/// Bitbucket's. Other forges put a SHA-1 signature in it.
const HUB_SIGNATURE_HEADER: &str = "x-hub-signature";
const TOKEN_HEADER: &str = "x-gitlab-token";
/// These distinguish a forge that has no secret from a stray request.
const EVENT_HEADERS: [&str; 5] = ["x-github-event", "x-gitea-event", "x-gogs-event", "x-gitlab-event", "x-event-key"];

pub(super) fn router() -> Router<WebState> {
    Router::new().route(&format!("{HOOK_PATH}/{{id}}"), post(receive))
}

/// Hooks have their own share of memory. Some forges never repeat one, so it must not wait for the API's clients.
async fn receive(
    State(state): State<WebState>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    admission::exempt(accept(state, id, headers, body)).await
}

async fn accept(state: WebState, id: String, headers: HeaderMap, body: Body) -> Result<Response, Problem> {
    let proof = proof(&headers).ok_or_else(hook::unsigned)?;
    let app = state.system();
    let slot = state.admit_hook()?;
    let id = id.parse().map_err(|_| hook::unknown())?;
    if let Some(hook) = ConnectionHook::open(app, id).await.map_err(for_sender)? {
        let upload = match slot.wait_for_client(read_hook(BODY_LIMIT, body)).await.ok_or_else(too_many_anonymous)? {
            Ok(upload) => upload,
            Err(error) => {
                let reason = match error {
                    UploadError::Body(_) => "the body is too large or incomplete",
                    UploadError::Memory(_) => "too many large bodies arrived at once",
                };
                hook.reject(app, reason).await.map_err(for_sender)?;
                return Err(error.into());
            }
        };
        let outcome = hook.accept(app, proof, &headers, &upload.bytes).await.map_err(for_sender)?;
        return Ok((StatusCode::ACCEPTED, format!("{outcome}\n")).into_response());
    }
    let mut hook = InboundHook::open(app, id).await.map_err(for_sender)?;
    let reading = BODY_LIMIT.stream(body, |chunk| hook.verifier.update(chunk));
    slot.wait_for_client(reading).await.ok_or_else(too_many_anonymous)??;
    hook.accept(app, proof).await.map_err(for_sender)?;
    Ok(StatusCode::ACCEPTED.into_response())
}

/// Returns `None` for a request that does not look like a webhook.
fn proof(headers: &HeaderMap) -> Option<Proof<'_>> {
    let value = |name: &str| Some(headers.get(name)?.as_bytes());
    let signature = SIGNATURE_HEADERS.into_iter().find_map(value);
    let digits = signature.map(|signature| signature.strip_prefix(b"sha256=").unwrap_or(signature));
    let digits = digits.or_else(|| value(HUB_SIGNATURE_HEADER)?.strip_prefix(b"sha256="));
    let is_from_forge = EVENT_HEADERS.into_iter().any(|name| headers.contains_key(name));
    let token = value(TOKEN_HEADER).map(Proof::Token);
    digits.map(Proof::Signature).or(token).or(is_from_forge.then_some(Proof::Missing))
}

/// Hides the details of a database failure from a sender that may not be authenticated.
fn for_sender(error: AppError) -> AppError {
    if error.kind != ErrorKind::Unavailable {
        return error;
    }
    tracing::warn!(%error, "cannot record an inbound webhook");
    AppError::unavailable("The database is unavailable. Send the webhook again; a poll finds ref updates without it.")
}
