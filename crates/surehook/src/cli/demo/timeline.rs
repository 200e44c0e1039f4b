//! Follows the demo's push through the database and renders its timeline.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use surehook_outbox::Database;
use surehook_outbox::store::operate::{self, DeliveryFilter, EventFilter};
use uuid::Uuid;

use crate::cli::CliError;
use crate::receiver::store::{self, Build};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The progress of the push.
#[derive(Debug, Default)]
pub(super) struct Progress {
    event: Option<operate::Event>,
    delivery: Option<operate::Delivery>,
    attempts: Vec<operate::Attempt>,
    flaky_attempts: Vec<operate::Attempt>,
    build: Option<Build>,
}

/// Polls a repository's newest event until it is built and delivered, or `within` has passed. `endpoints` are those of
/// the receiver that builds and of the one that fails.
pub(super) async fn follow(
    outbox: &Database,
    inbox_database: &Database,
    repository_id: Uuid,
    endpoints: [Uuid; 2],
    within: Duration,
) -> Result<Progress, CliError> {
    let begun = Instant::now();
    loop {
        let progress = read_progress(outbox, inbox_database, repository_id, endpoints).await?;
        if progress.is_finished() || begun.elapsed() > within {
            return Ok(progress);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn read_progress(
    outbox: &Database,
    inbox_database: &Database,
    repository_id: Uuid,
    [building, flaky]: [Uuid; 2],
) -> Result<Progress, CliError> {
    let aggregate_id = Some(repository_id.to_string());
    let events =
        operate::list_events(outbox, &EventFilter { aggregate_id, limit: 1, ..EventFilter::default() }).await?;
    let Some(event) = events.into_iter().next() else { return Ok(Progress::default()) };
    let (delivery, attempts) = read_delivery(outbox, building).await?;
    let (_, flaky_attempts) = read_delivery(outbox, flaky).await?;
    let key = delivery.as_ref().map(|delivery| delivery.delivery_id.to_string());
    let build =
        store::list(inbox_database, 20).await?.into_iter().find(|build| Some(&build.webhook_id) == key.as_ref());
    Ok(Progress { event: Some(event), delivery, attempts, flaky_attempts, build })
}

/// An endpoint's newest delivery and its attempts.
async fn read_delivery(
    outbox: &Database,
    endpoint_id: Uuid,
) -> Result<(Option<operate::Delivery>, Vec<operate::Attempt>), CliError> {
    let filter = DeliveryFilter { endpoint_id: Some(endpoint_id), limit: 1, ..DeliveryFilter::default() };
    let Some(delivery) = operate::list_deliveries(outbox, &filter).await?.pop() else { return Ok((None, Vec::new())) };
    let attempts = operate::attempts(outbox, delivery.delivery_id).await?;
    Ok((Some(delivery), attempts))
}

impl Progress {
    /// Whether the build has finished and both deliveries are recorded.
    fn is_finished(&self) -> bool {
        let delivered = self.delivery.as_ref().is_some_and(|delivery| delivery.published_at.is_some());
        let recovered = self.flaky_attempts.iter().any(|attempt| attempt.ends.as_deref() == Some("published"));
        delivered && recovered && self.build.as_ref().is_some_and(|build| build.finished_at.is_some())
    }

    /// The build ran and succeeded.
    pub(super) fn is_built(&self) -> bool {
        self.is_finished() && self.build.as_ref().is_some_and(|build| build.exit_code == Some(0))
    }

    /// Renders the timeline from the start of the push. All times come from the database's clock.
    pub(super) fn render(&self, begun: Timestamp, accepted: Timestamp, commit: &str) -> String {
        let mut lines: Vec<(f64, String)> = vec![(0.0, "git push started".into())];
        let since = |moment: Timestamp| moment.duration_since(begun).as_secs_f64();
        let short = &commit[..12.min(commit.len())];
        lines.push((since(accepted), format!("push accepted: main is at {short}")));
        if let Some(event) = &self.event {
            let text = format!("transaction committed: event {} and its deliveries", event.event_id);
            lines.push((since(event.created_at), text));
        }
        for attempt in &self.attempts {
            let key = self.delivery.as_ref().map(|delivery| delivery.delivery_id.to_string()).unwrap_or_default();
            lines.push((since(attempt.started_at), format!("POST, X-Webhook-Id {key}, attempt {}", attempt.attempt)));
            let response = match attempt.status_code {
                Some(code) => format!("receiver responded with {code}"),
                None => format!("no response: {}", attempt.error.as_deref().unwrap_or("unknown")),
            };
            lines.push((since(attempt.started_at) + f64::from(attempt.duration_ms) / 1000.0, response));
        }
        for attempt in &self.flaky_attempts {
            let result = attempt.error.as_ref().map_or("recovered".into(), |error| format!("failed with {error}"));
            lines.push((since(attempt.started_at), format!("flaky receiver, attempt {}: {result}", attempt.attempt)));
        }
        if let Some(build) = &self.build {
            if let Some(started_at) = build.started_at {
                lines.push((since(started_at), format!("build {} started", build.build_id)));
            }
            if let Some(finished_at) = build.finished_at {
                let code = build.exit_code.map_or("no exit code".into(), |code| format!("exit code {code}"));
                lines.push((since(finished_at), format!("build {} finished: {code}", build.build_id)));
            }
        }
        // A stable sort keeps simultaneous entries in causal order.
        lines.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        let timeline: String = lines.iter().map(|(at, text)| format!("  {:>8.3} s  {text}\n", at.max(0.0))).collect();
        format!("{timeline}{}", self.log())
    }

    /// The first lines of the build's log.
    fn log(&self) -> String {
        let log = self.build.as_ref().and_then(|build| build.log.as_ref()).and_then(|path| std::fs::read(path).ok());
        let text = log.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
        text.lines().take(20).map(|line| format!("              | {line}\n")).collect()
    }
}
