//! The watchdog sends alerts directly, without the outbox: when the database is unavailable, no worker runs, this
//! process stalls, or a delivery is long overdue. It has its own thread, runtime and connection, so it survives a stall
//! of the main runtime.
//!
//! It cannot report the loss of its own process or host. The Prometheus rules in `deploy/` cover that.

mod incident;

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use serde_json::json;
use surehook_outbox::http::Sender;
use surehook_outbox::http::direct::Direct;
use surehook_outbox::model::clock::DatabaseClock;
use surehook_outbox::model::retry::AttemptResponse;
use surehook_outbox::model::target::PAGERDUTY;
use surehook_outbox::{Database, Liveness, crash};
use tokio_util::sync::CancellationToken;

use self::incident::{Due, Incident, Message, Reading, SendOutcome};
use super::monitor::{self, Vitals};
use crate::config::file::WatchdogConfig;
use crate::model::alert::{ALERT_EVENT, AlertKind};
use crate::model::runbook::{self, Severity};
use crate::payload::alert::Page;
pub use crate::telemetry::metrics::Counts;

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// The time allowed for unsent messages at shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// A watchdog that is ready to run.
pub(crate) struct Watchdog {
    pub(crate) config: WatchdogConfig,
    pub(crate) to: Direct,
    /// A pool that only the watchdog uses.
    pub(crate) database: Database,
    pub(crate) liveness: Liveness,
    pub(crate) runbook_url: String,
    pub(crate) counts: Counts,
}

/// The monitored conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    DatabaseUnavailable,
    WorkersAway,
    WorkerStuck,
    OldestPending,
}

impl Condition {
    const ALL: [Self; 4] = [Self::DatabaseUnavailable, Self::WorkersAway, Self::WorkerStuck, Self::OldestPending];

    fn kind(self) -> Option<AlertKind> {
        match self {
            Self::DatabaseUnavailable => None,
            Self::WorkersAway => Some(AlertKind::WorkersAway),
            Self::WorkerStuck => Some(AlertKind::WorkerStuck),
            Self::OldestPending => Some(AlertKind::OldestPending),
        }
    }

    fn as_str(self) -> &'static str {
        self.kind().map_or(runbook::DATABASE_UNAVAILABLE, AlertKind::as_str)
    }

    /// At least that of the same kind sent through the outbox, because here delivery has stopped.
    fn severity(self) -> Severity {
        match self {
            Self::DatabaseUnavailable | Self::WorkersAway => Severity::Critical,
            Self::WorkerStuck | Self::OldestPending => Severity::Error,
        }
    }

    fn advice(self) -> Vec<String> {
        match self.kind() {
            None => runbook::database_unavailable(),
            // The usual advice names an endpoint, which is unknown here.
            Some(AlertKind::OldestPending) => vec!["Find the cause: surehook doctor".into()],
            Some(kind) => runbook::advice(kind, ""),
        }
    }
}

/// The measurements of one check.
struct Check {
    vitals: Result<Vitals, String>,
    stuck: Vec<String>,
}

impl Watchdog {
    /// Runs until stopped, blocking the calling thread.
    pub(crate) fn run(self, stop: &CancellationToken) {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                tracing::error!(%error, "cannot start the watchdog's runtime");
                return;
            }
        };
        runtime.block_on(self.watch(stop));
    }

    async fn watch(self, stop: &CancellationToken) {
        let every = Duration::from_secs(self.config.every_s);
        let may_be_open = self.to.format == PAGERDUTY;
        let mut incidents = Condition::ALL.map(|condition| {
            let hold = match condition {
                Condition::DatabaseUnavailable => Duration::from_secs(self.config.database_away_s),
                // These conditions already include a duration. A second check filters out momentary readings.
                _ => every / 2,
            };
            (condition, Incident::new(hold, may_be_open))
        });
        let (sender, clock) = (Sender::new(), DatabaseClock::default());
        while !stop.is_cancelled() {
            let began = Instant::now();
            let Some(check) = stop.run_until_cancelled(self.check(&clock)).await else { break };
            let now = Instant::now();
            for (condition, incident) in &mut incidents {
                let was_open = incident.is_open();
                incident.observe(self.evaluate(*condition, &check), began, now);
                if incident.is_open() != was_open {
                    let (kind, is_open) = (condition.as_str(), incident.is_open());
                    tracing::warn!(kind, is_open, "a watchdog alert changed state");
                }
            }
            let sends =
                incidents.iter_mut().map(|(condition, incident)| self.send(&sender, &clock, *condition, incident));
            if stop.run_until_cancelled(futures_util::future::join_all(sends)).await.is_none() {
                break;
            }
            stop.run_until_cancelled(crash::interval("watchdog", every)).await;
        }
        // One last attempt. The next process with this name resolves incidents that stay open.
        let sends = incidents.iter_mut().map(|(condition, incident)| self.send(&sender, &clock, *condition, incident));
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, futures_util::future::join_all(sends)).await;
        self.database.close().await;
    }

    async fn check(&self, clock: &DatabaseClock) -> Check {
        let stuck_after = Duration::from_secs(self.config.worker_stuck_s);
        let ages = self.liveness.ages().into_iter().filter(|age| runbook::FREQUENT_LOOPS.contains(&age.name));
        let stuck = ages
            .filter(|age| age.age >= stuck_after)
            .map(|age| format!("{} for {} s", age.name, age.age.as_secs()))
            .collect();
        let vitals = match tokio::time::timeout(CHECK_TIMEOUT, monitor::vitals(&self.database)).await {
            Ok(Ok(vitals)) => {
                clock.set(vitals.now);
                Ok(vitals)
            }
            Ok(Err(error)) => {
                tracing::debug!(error = &error as &dyn std::error::Error, "the watchdog cannot reach the database");
                // The driver's message may name hosts and roles, which must not reach a third party.
                Err("the database is unavailable".to_owned())
            }
            Err(_) => Err(format!("the database does not respond within {} s", CHECK_TIMEOUT.as_secs())),
        };
        Check { vitals, stuck }
    }

    fn evaluate(&self, condition: Condition, check: &Check) -> Reading {
        let name = &self.config.name;
        match (condition, &check.vitals) {
            (Condition::DatabaseUnavailable, Ok(_)) => Reading::Healthy,
            (Condition::DatabaseUnavailable, Err(reason)) => {
                let after = self.config.database_away_s;
                Reading::Failing(format!(
                    "{name}: {reason}, for more than {after} s; pushes are refused, deliveries wait"
                ))
            }
            // A loop that waits for the database is not stalled.
            (_, Err(_)) => Reading::Unknown,
            (Condition::WorkerStuck, Ok(_)) if check.stuck.is_empty() => Reading::Healthy,
            (Condition::WorkerStuck, Ok(_)) => {
                Reading::Failing(format!("{name}: this process is stalled: no progress in {}", check.stuck.join(", ")))
            }
            (Condition::WorkersAway, Ok(vitals)) if vitals.is_work_without_workers => {
                Reading::Failing("deliveries are due, and no worker has been alive for 30 seconds".into())
            }
            (Condition::OldestPending, Ok(vitals))
                if vitals.oldest_pending_age_s >= f64::from(self.config.oldest_pending_s) =>
            {
                let minutes = vitals.oldest_pending_age_s / 60.0;
                Reading::Failing(format!(
                    "the oldest of {} pending deliveries has waited for {minutes:.0} minutes",
                    vitals.pending
                ))
            }
            (Condition::WorkersAway | Condition::OldestPending, Ok(_)) => Reading::Healthy,
        }
    }

    async fn send(&self, sender: &Sender, clock: &DatabaseClock, condition: Condition, incident: &mut Incident) {
        let Some(due) = incident.due(Instant::now()) else { return };
        let body = self.render(condition, &due, clock);
        let sent = sender.send_direct(&self.to, due.message_id, body, clock.now()).await;
        let outcome = match sent.answer {
            AttemptResponse::Status(200..=299, _) => SendOutcome::Accepted,
            AttemptResponse::Status(409, _) if due.may_have_arrived => SendOutcome::Accepted,
            AttemptResponse::Status(400, _) if self.to.format == PAGERDUTY => SendOutcome::Rejected,
            AttemptResponse::Status(409 | 429, wait) => SendOutcome::Failed { uncertain: false, wait },
            AttemptResponse::Status(_, wait) => SendOutcome::Failed { uncertain: true, wait },
            AttemptResponse::Silence { sent } => SendOutcome::Failed { uncertain: sent, wait: None },
            AttemptResponse::Unsendable => SendOutcome::Failed { uncertain: false, wait: None },
        };
        incident.record(&due.message, outcome, Instant::now());
        let kind = condition.as_str();
        if outcome == SendOutcome::Accepted {
            self.counts.accepted.fetch_add(1, Ordering::Relaxed);
            tracing::info!(kind, "delivered a watchdog alert");
        } else {
            self.counts.failed.fetch_add(1, Ordering::Relaxed);
            let error = sent.error.unwrap_or_default();
            if outcome == SendOutcome::Rejected {
                tracing::error!(kind, error, "PagerDuty rejected the watchdog's event; check the routing key");
            } else {
                tracing::warn!(kind, error, "cannot deliver a watchdog alert; retrying");
            }
        }
    }

    fn render(&self, condition: Condition, due: &Due, clock: &DatabaseClock) -> Vec<u8> {
        let (kind, severity, name) = (condition.as_str(), condition.severity().as_str(), &self.config.name);
        let dedup_key = format!("surehook:watchdog:{kind}:{name}");
        let (link, advice) = (runbook::link_to(&self.runbook_url, kind), condition.advice());
        let began = clock.at(due.began).to_string();
        let body = match (&due.message, self.to.format == PAGERDUTY) {
            (Message::Resolve, true) => json!({ "event_action": "resolve", "dedup_key": dedup_key }),
            (Message::Trigger(details), true) => Page {
                dedup_key: &dedup_key,
                summary: details,
                source: name,
                severity,
                timestamp: &began,
                class: kind,
                details: json!({ "what to do": advice.join("\n"), "runbook": link, "told by": "watchdog" }),
                link: (!self.runbook_url.is_empty()).then_some(&link),
            }
            .trigger(),
            (message, false) => {
                let is_resolved = *message == Message::Resolve;
                json!({
                    "event_type": ALERT_EVENT,
                    "alert_id": due.message_id,
                    "state": if is_resolved { "resolved" } else { "open" },
                    "kind": kind,
                    "subject": name,
                    "name": name,
                    "severity": severity,
                    "details": match message { Message::Trigger(details) => details, Message::Resolve => "resolved" },
                    "what_to_do": advice,
                    "runbook": link,
                    "dedup_key": dedup_key,
                    "opened_at": (!is_resolved).then_some(&began),
                    "resolved_at": is_resolved.then_some(&began),
                    "told_by": "watchdog",
                })
            }
        };
        body.to_string().into_bytes()
    }
}
