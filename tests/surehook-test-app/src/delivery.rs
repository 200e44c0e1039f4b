//! Endpoints, and a worker that delivers to them.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use surehook_app::deployments::{DeploymentGate, decide_due};
use surehook_app::{AppError, endpoints};
use surehook_capture::routing::render_path;
use surehook_outbox::maintenance::retention::RetentionSettings;
use surehook_outbox::{WorkerBuilder, WorkerHandle, WorkerParts, WorkerSettings};
use surehook_runtime::supervision::loops::Loops;
use tokio_util::task::AbortOnDropHandle;

use crate::{TestApp, request, view};

/// The secret of an endpoint whose settings have no other.
pub const SECRET: &str = "s3cret";
/// Replaces [`SECRET`] at an endpoint with an owner, which needs this form.
pub const OWNED_SECRET: &str = "whsec_ownedsecretownedsecretownedsecre";

/// A capture or a wait for an SQL condition wakes the worker. It finds other work by polling, which saves the listener's
/// connection. Each poll costs several queries for as long as the test lasts.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DECISION_INTERVAL: Duration = Duration::from_millis(50);

impl TestApp {
    /// Adds an endpoint that may have a loopback address, and returns its view. `options` has the API's settings, and
    /// may also have `format`, `alerts` and `backfill_since`.
    pub async fn try_add_endpoint(&self, name: &str, url: &str, options: Value) -> Result<Value, AppError> {
        let secret = if options["owner"].is_string() { OWNED_SECRET } else { SECRET };
        let mut create = json!({ "name": name, "settings": { "url": url, "secret": secret, "allow_private": true } });
        for (key, value) in options.as_object().expect("the options are an object") {
            match key.as_str() {
                "format" | "alerts" | "backfill_since" => create[key] = value.clone(),
                _ => create["settings"][key] = value.clone(),
            }
        }
        endpoints::create(&self.app, request(create)).await.map(view)
    }

    /// Like [`Self::try_add_endpoint`], but must succeed.
    pub async fn add_endpoint(&self, name: &str, url: &str, options: Value) -> Value {
        self.try_add_endpoint(name, url, options).await.expect("the endpoint is added")
    }

    /// Starts a worker, which runs until the handle is dropped.
    pub fn start_worker(&self) -> WorkerHandle {
        let settings = WorkerSettings {
            poll: POLL_INTERVAL,
            path_renderer: Some(render_path),
            gate: Some(Arc::new(DeploymentGate)),
            ..WorkerSettings::default()
        };
        let builder = WorkerBuilder::new(self.database.clone(), settings, RetentionSettings::default());
        let parts = WorkerParts { count: 1, wake: self.wake.clone(), loops: Loops::default(), listener: None };
        parts.start(builder.without_retention())
    }

    /// Decides about deployments as a server does, until the handle is dropped.
    pub fn start_deployments(&self) -> AbortOnDropHandle<()> {
        let (database, storage_id) = (self.database.clone(), self.storage.storage_id);
        AbortOnDropHandle::new(tokio::spawn(async move {
            loop {
                if let Err(error) = decide_due(&database, storage_id).await {
                    eprintln!("cannot decide about deployments: {error:?}");
                }
                tokio::time::sleep(DECISION_INTERVAL).await;
            }
        }))
    }

    /// Waits until no delivery is pending.
    pub async fn drained(&self) {
        self.until("NOT EXISTS (SELECT FROM outbox_lanes WHERE ready_at IS NOT NULL)").await;
    }
}
