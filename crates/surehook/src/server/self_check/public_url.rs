//! Checks that `public_url` still leads to this installation, once it has done so.
//!
//! This is a task of its own, and no step of a round. Readiness, the lease and the heartbeat do not depend on it: a load
//! balancer that is down could otherwise find no ready server when it returns.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Path;
use axum::routing::get;
use http::{Request, StatusCode, header};
use surehook_core::config::timings::Timings;
use surehook_core::model::alerts::problem::Cause;
use surehook_outbox::http::api::{ApiClient, ApiError};
use surehook_runtime::DatabaseError;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, PeriodicTask, TaskSpec};
use surehook_store::alerts::public_urls;
use surehook_store::installation;
use uuid::Uuid;

use crate::server::context::StorageContext;

const PATH: &str = "/-/self-check/installation";
const EVERY: Duration = Duration::from_secs(20);
const RETRY_AFTER: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// This many failures in a row span a minute, which outlasts a restart of the proxy. They are counted and not timed, so
/// a suspension costs at most one.
const FAILURES_MIN: u32 = 7;

/// Sends one request in each iteration.
pub(in crate::server) struct PublicUrlCheck {
    context: Arc<StorageContext>,
    failures: u32,
}

/// Lets any process of the installation prove that a request has reached it.
pub(in crate::server) fn public_url_router(installation_id: Uuid) -> Router {
    let respond = move |Path(challenge): Path<String>| async move {
        ([(header::CACHE_CONTROL, "no-store")], proof(installation_id, &challenge))
    };
    Router::new().route(&format!("{PATH}/{{challenge}}"), get(respond))
}

/// No cache can supply it, and it does not reveal the id.
fn proof(installation_id: Uuid, challenge: &str) -> String {
    Uuid::new_v5(&installation_id, format!("self-check {challenge}").as_bytes()).to_string()
}

impl PublicUrlCheck {
    pub(in crate::server) fn new(context: Arc<StorageContext>) -> Self {
        Self { context, failures: 0 }
    }

    async fn request(&self, installation_id: Uuid) -> Result<(), Cause> {
        let challenge = Uuid::new_v4().to_string();
        let url = format!("{}{PATH}/{challenge}", self.context.config.public_url.trim_end_matches('/'));
        let request = Request::get(url).body(()).map_err(|_| Cause::NotSent)?;
        // A reused connection or TLS session would not show a new certificate.
        let client = ApiClient::new(true, None, REQUEST_TIMEOUT);
        let mut response = client.send(request).await.map_err(cause_of)?;
        if response.status() != StatusCode::OK {
            return Err(Cause::Http(response.status().as_u16()));
        }
        let expected = proof(installation_id, &challenge);
        let mut body = Vec::new();
        while body.len() < expected.len()
            && let Some(chunk) = response.body_mut().next_chunk().await.map_err(cause_of)?
        {
            body.extend_from_slice(&chunk);
        }
        if body == expected.as_bytes() { Ok(()) } else { Err(Cause::InvalidResponse) }
    }
}

fn cause_of(error: ApiError) -> Cause {
    tracing::debug!(?error, "public_url does not lead to this installation");
    match error {
        ApiError::PrivateAddress(_) => Cause::PrivateAddress,
        ApiError::Certificate(_, code) | ApiError::Failed(_, code) => Cause::parse(code),
    }
}

impl PeriodicTask for PublicUrlCheck {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            first_delay: Some(Timings::get().public_url_delay),
            // The watchdog reports an unavailable database.
            on_failure: OnFailure::LogOnly,
            ..TaskSpec::new("public_url", EVERY, "cannot check public_url")
        }
    }

    async fn run_once(&mut self, _: &LoopProgress) -> Result<NextRun, DatabaseError> {
        // A database error starts the count anew, because a load balancer takes such a server out of service.
        let earlier_failures = std::mem::take(&mut self.failures);
        let installation_id = installation::id(&self.context.database).await?;
        let Err(cause) = self.request(installation_id).await else {
            public_urls::save_success(
                &self.context.database,
                self.context.storage.storage_id,
                &self.context.config.public_url,
            )
            .await?;
            return Ok(NextRun::AfterInterval);
        };
        // So does a failing self-check, which has its own alert.
        if self.context.self_check.is_failing() {
            return Ok(NextRun::AfterInterval);
        }
        let failures = earlier_failures.saturating_add(1);
        if failures >= FAILURES_MIN
            && public_urls::save_failure(
                &self.context.database,
                self.context.storage.storage_id,
                &self.context.config.public_url,
                cause,
            )
            .await?
        {
            tracing::error!(%cause, "public_url no longer leads to this installation");
        }
        self.failures = failures;
        Ok(if failures < FAILURES_MIN { NextRun::After(RETRY_AFTER) } else { NextRun::AfterInterval })
    }
}
