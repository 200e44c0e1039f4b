//! Follows the demo's push through the database and renders its timeline.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use surehook_app::builds::statuses::{CommitStatus, Reporter, StatusState};
use surehook_outbox::store::operate::{self, DeliveryFilter, EventFilter};
use surehook_receiver::store::{self, Build};
use surehook_runtime::Database;
use uuid::Uuid;

use crate::cli::output::CliError;

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The progress of the push.
#[derive(Debug, Default)]
pub(super) struct Progress {
    event: Option<operate::Event>,
    delivery: Option<operate::Delivery>,
    attempts: Vec<operate::Attempt>,
    flaky_attempts: Vec<operate::Attempt>,
    build: Option<Build>,
    /// Newest first.
    statuses: Vec<CommitStatus>,
}

/// Where the demo's push leaves its traces.
pub(super) struct Sources<'a> {
    pub(super) outbox: &'a Database,
    pub(super) inbox: &'a Database,
    pub(super) statuses: Reporter,
    pub(super) repository: &'a str,
    pub(super) repository_id: Uuid,
    pub(super) commit: &'a str,
    /// The endpoints of the receiver that builds, and of the flaky one.
    pub(super) endpoints: [Uuid; 2],
}

impl Sources<'_> {
    /// Polls until the push has played out, or `within` has passed.
    pub(super) async fn follow(&self, within: Duration) -> Result<Progress, CliError> {
        let begun = Instant::now();
        loop {
            let progress = self.read().await?;
            if progress.is_finished() || begun.elapsed() > within {
                return Ok(progress);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn read(&self) -> Result<Progress, CliError> {
        let [building, flaky] = self.endpoints;
        let filter =
            EventFilter { aggregate_id: Some(self.repository_id.to_string()), limit: 1, ..EventFilter::default() };
        let event = operate::list_events(self.outbox, &filter).await?.pop();
        let (delivery, attempts) = read_delivery(self.outbox, building).await?;
        let (_, flaky_attempts) = read_delivery(self.outbox, flaky).await?;
        let key = delivery.as_ref().map(|delivery| delivery.delivery_id.to_string());
        let build =
            store::list(self.inbox, 20).await?.into_iter().find(|build| Some(&build.webhook_id) == key.as_ref());
        let statuses = match self.statuses.repository(self.repository, self.commit).await? {
            Some(repository) => self.statuses.list(&repository, self.commit, (0, 20)).await?,
            None => Vec::new(),
        };
        Ok(Progress { event, delivery, attempts, flaky_attempts, build, statuses })
    }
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
    /// Whether the build has a result, and the flaky receiver has recovered.
    fn is_finished(&self) -> bool {
        let delivered = self.delivery.as_ref().is_some_and(|delivery| delivery.published_at.is_some());
        let recovered = self.flaky_attempts.iter().any(operate::Attempt::has_delivered);
        let has_result = self.statuses.first().is_some_and(|status| status.state != StatusState::Pending);
        delivered && recovered && has_result
    }

    /// The build ran and succeeded.
    pub(super) fn is_built(&self) -> bool {
        self.is_finished() && self.statuses.first().is_some_and(|status| status.state == StatusState::Success)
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
        for status in self.statuses.iter().rev() {
            lines.push((since(status.created_at), status.description.clone().unwrap_or_default()));
        }
        // A stable sort keeps simultaneous entries in causal order.
        lines.sort_by(|(a, _), (b, _)| a.total_cmp(b));
        let timeline: String = lines.iter().map(|(at, text)| format!("  {:>8.3} s  {text}\n", at.max(0.0))).collect();
        format!("{timeline}\n  The build's log:\n{}", self.log())
    }

    /// The first lines of the build's log.
    fn log(&self) -> String {
        let log = self.build.as_ref().and_then(|build| build.log.as_ref()).and_then(|path| std::fs::read(path).ok());
        let text = log.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
        text.lines().take(20).map(|line| format!("  | {line}\n")).collect()
    }
}
