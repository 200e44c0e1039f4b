//! Calls the heartbeat URL while every loop is making progress, so that an external monitor notices a dead process.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;
use surehook_core::config::file::AlertsConfig;
use surehook_core::telemetry::metrics::Metrics;
use surehook_outbox::crash;
use surehook_outbox::http::Sender;
use surehook_outbox::http::direct::Direct;
use surehook_outbox::internal::generate_secret;
use surehook_outbox::model::target::NATIVE;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::loops::LoopHealth;

const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// A process that crashes soon after every start must not look alive.
const FIRST_DELAY: Duration = Duration::from_secs(10);

pub async fn run(config: AlertsConfig, loops: LoopHealth, metrics: Metrics, stop: CancellationToken) {
    // The sender signs every request, but only the URL authenticates a heartbeat.
    let Ok(secret) = generate_secret() else { return };
    let url = config.heartbeat_url.0;
    let to = Direct { url, secret, format: NATIVE.into(), allow_private: true, timeout: SEND_TIMEOUT };
    let sender = Sender::new();
    let every = Duration::from_secs(config.heartbeat_every_s);
    let repeat = async {
        crash::interval("heartbeat_url", every.min(FIRST_DELAY)).await;
        loop {
            metrics.observe_heartbeat(beat(&sender, &to, &loops).await);
            crash::interval("heartbeat_url", every).await;
        }
    };
    stop.run_until_cancelled(repeat).await;
}

/// Returns the result's label in the metric.
async fn beat(sender: &Sender, to: &Direct, loops: &LoopHealth) -> &'static str {
    let faults = loops.faults().join(", ");
    if !faults.is_empty() {
        tracing::warn!(faults, "skipping the heartbeat");
        return "skipped";
    }
    let body = json!({ "event_type": "surehook.heartbeat", "name": surehook_core::config::node_name() }).to_string();
    #[expect(clippy::disallowed_methods, reason = "only the unused signature has this time")]
    let now = Timestamp::now();
    let Some(error) = sender.send_direct(to, Uuid::new_v4(), body.into_bytes(), now).await.error else {
        return "accepted";
    };
    // A redirect's destination usually repeats the secret path.
    let error = error.split(" (Location").next().unwrap_or_default();
    tracing::warn!(error, "cannot send the heartbeat; check alerts.heartbeat_url");
    "failed"
}
