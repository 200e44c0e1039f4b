//! Prometheus metrics. Gauges are read from the database on every scrape, so they are never stale. If the database is
//! unavailable the scrape fails, which an alert rule can detect.
//!
//! `python3 scripts/reference` copies the names, labels and HELP texts of all metrics to the manual.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus::core::{AtomicF64, AtomicI64};
use prometheus::{
    Encoder, GaugeVec, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, Opts, Registry, TextEncoder,
};
use surehook_outbox::store::jobs::JobKind;
use surehook_outbox::worker::ObservedAttempt;
use surehook_outbox::worker::notifications::ListenerState;
use surehook_runtime::supervision::liveness::Liveness;

use super::family::{counter_vec, gauge_vec, register, set_gauges};
use super::log_queue;
use super::sections::PollResult;
use crate::model::repositories::maintenance::{Ended, Task};

/// Frequently updated tables, whose dead rows are reported.
pub const BUSY_TABLES: [&str; 4] = ["outbox_dlq", "outbox_lanes", "outbox_workers", "repository_refs"];
use crate::model::alerts::delivery::{DeliveryFacts, EndpointFacts};

/// The media type of the metrics page.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Upper bounds of the attempt durations, in seconds.
const DURATION_BUCKETS_S: [f64; 12] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0];

/// The values of the `loop` label. The first six are the loops of a worker.
const LOOP_NAMES: &[&str] = &[
    "fan_out",
    "scout",
    "claims",
    "feed",
    "recorder",
    "heartbeat",
    "sweep",
    "retention",
    "statistics",
    "news",
    "jobs",
    "alerting",
    "lease",
    "scan",
    "doorbell",
    "discovery",
    "follow",
    "forges",
    "recovery",
    "builds",
    "health",
    "heartbeat_url",
    "self_check",
    "upkeep",
    "listener",
];

/// The watchdog's message counters. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    pub accepted: Arc<AtomicU64>,
    pub failed: Arc<AtomicU64>,
}

/// The status of retention.
#[derive(Clone, Debug, Default)]
pub struct Retention {
    /// How long the oldest droppable partition is overdue, in seconds.
    pub lag_s: f64,
    /// Expired partitions that are kept: reason, endpoint and count.
    pub held: Vec<(String, String, i64)>,
}

/// The counters of this process. Clones share them.
#[derive(Clone, Debug)]
pub struct Metrics {
    registry: Registry,
    attempts: IntCounterVec,
    durations: Histogram,
    maintenance: IntCounterVec,
    restarts: IntCounterVec,
    listening: IntGauge,
    reconnects: IntCounter,
    auth_failures: IntCounter,
    liveness: Liveness,
    watchdog: Counts,
    job_items: IntCounterVec,
    polls: IntCounterVec,
    heartbeats: IntCounterVec,
}

impl Metrics {
    /// Creates the counters at zero. Loop ages are read from `liveness`.
    pub fn new(liveness: Liveness) -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        let counter = |name: &str, help: &str| register(&registry, IntCounter::new(name, help)?);
        let counters = |name: &str, help: &str, labels: &[&str]| counter_vec(&registry, name, help, labels);
        let build = gauge_vec(&registry, "surehook_build_info", "Always 1.", &["version"])?;
        build.with_label_values(&[env!("CARGO_PKG_VERSION")]).set(1);
        let durations = HistogramOpts::new("surehook_attempt_duration_seconds", "Duration of delivery attempts.");
        let listening =
            IntGauge::new("surehook_listening", "1 if the LISTEN connection is up; 0 if this process only polls.")?;
        let metrics = Self {
            attempts: counters("surehook_attempts_total", "Delivery attempts.", &["outcome"])?,
            durations: register(&registry, Histogram::with_opts(durations.buckets(DURATION_BUCKETS_S.to_vec()))?)?,
            maintenance: counters("surehook_upkeep_total", "Repository maintenance tasks.", &["task", "ended"])?,
            job_items: counters("surehook_job_items_total", "Processed job items.", &["kind", "ended"])?,
            polls: counters("surehook_remote_polls_total", "Polls of followed repositories.", &["result"])?,
            heartbeats: counters("surehook_heartbeats_total", "Heartbeats that were due.", &["result"])?,
            restarts: counters("surehook_loop_restarts_total", "Restarts of failed background loops.", &["loop"])?,
            listening: register(&registry, listening)?,
            reconnects: counter("surehook_listener_reconnects_total", "Reconnections of the LISTEN connection.")?,
            auth_failures: counter("surehook_auth_failures_total", "Requests with invalid credentials.")?,
            liveness,
            watchdog: Counts::default(),
            registry,
        };
        // A series must start at zero for `rate()` to see its first increment.
        for outcome in ["success", "conflict", "strike", "unanswered", "busy", "gone"] {
            metrics.attempts.with_label_values(&[outcome]);
        }
        for (task, ended) in Task::ALL.iter().flat_map(|task| Ended::ALL.map(|ended| (*task, ended))) {
            metrics.maintenance.with_label_values(&[task.as_str(), ended.as_str()]);
        }
        for result in ["accepted", "failed", "skipped"] {
            metrics.heartbeats.with_label_values(&[result]);
        }
        for name in LOOP_NAMES {
            metrics.restarts.with_label_values(&[name]);
        }
        for kind in [JobKind::Replay, JobKind::Backfill] {
            metrics.observe_job(kind, 0, 0);
        }
        for result in <PollResult as strum::VariantNames>::VARIANTS {
            metrics.polls.with_label_values(&[result]);
        }
        Ok(metrics)
    }

    /// Counts an attempt.
    pub fn observe(&self, seen: &ObservedAttempt) {
        self.attempts.with_label_values(&[seen.outcome.as_str()]).inc();
        self.durations.observe(seen.duration.as_secs_f64());
    }

    /// Counts a poll of a followed repository.
    pub fn observe_poll(&self, result: PollResult) {
        self.polls.with_label_values(&[result]).inc();
    }

    pub fn observe_auth_failure(&self) {
        self.auth_failures.inc();
    }

    /// Counts a loop restart.
    pub fn observe_restart(&self, name: &str) {
        self.restarts.with_label_values(&[name]).inc();
    }

    /// Records the state of the LISTEN connection.
    pub fn observe_news(&self, seen: ListenerState) {
        self.listening.set(i64::from(seen != ListenerState::Deaf));
        if seen == (ListenerState::Listening { again: true }) {
            self.reconnects.inc();
        }
    }

    /// Counts a maintenance task.
    pub fn observe_upkeep(&self, task: Task, ended: Ended) {
        self.maintenance.with_label_values(&[task.as_str(), ended.as_str()]).inc();
    }

    pub fn observe_heartbeat(&self, result: &str) {
        self.heartbeats.with_label_values(&[result]).inc();
    }

    /// The watchdog's counters.
    pub fn watchdog(&self) -> Counts {
        self.watchdog.clone()
    }

    /// Counts the items of a job step.
    pub fn observe_job(&self, kind: JobKind, done: i64, skipped: i64) {
        for (ended, items) in [("done", done), ("skipped", skipped)] {
            self.job_items.with_label_values(&[kind.as_str(), ended]).inc_by(u64::try_from(items).unwrap_or(0));
        }
    }

    /// Renders the metrics page.
    pub fn render(
        &self,
        gauges: &Gauges,
        bloat: &Bloat,
        alerts_open: &[(&str, i64)],
        retention: &Retention,
    ) -> Result<Vec<u8>, prometheus::Error> {
        // Alert rules use the ages, dead letters and blocked lanes, which therefore leave out the endpoints with an owner.
        let facts = &gauges.delivery;
        let workers = &facts.workers;
        let pending = facts.pending(|_| true);
        let lanes_with_work = facts.endpoints.iter().map(|endpoint| endpoint.lanes_with_work).sum();
        let active = facts.endpoints.iter().filter(|endpoint| endpoint.is_active());
        let lanes_due = active.clone().map(|endpoint| endpoint.lanes_due).sum();
        let due_since = active
            .filter(|endpoint| !endpoint.purpose.audience.is_customer())
            .filter_map(|endpoint| endpoint.due_since)
            .min();

        let now = Registry::new();
        let integers = [
            ("outbox_pending_count", "Pending deliveries, plus events awaiting fan-out.", pending),
            ("surehook_outbox_pending", "The same as outbox_pending_count.", pending),
            ("surehook_outbox_lanes_with_work", "Lanes with pending deliveries.", lanes_with_work),
            ("surehook_outbox_dead_letters", "Unresolved dead letters of unowned endpoints.", facts.dead_letters()),
            ("surehook_endpoints_paused", "Paused or disabled endpoints.", gauges.endpoints_paused),
            ("surehook_jobs_running", "Running or waiting jobs.", gauges.jobs_running),
            ("surehook_workers_alive", "Workers with a heartbeat in the last 10 seconds.", workers.alive()),
            (
                "surehook_workers_stuck",
                "Workers that are stalled, or were lost in the last day and not replaced.",
                workers.stuck(),
            ),
            ("surehook_outbox_lanes_due", "Lanes that are due but unclaimed.", lanes_due),
            (
                "surehook_outbox_lanes_blocked",
                "Lanes of unowned endpoints blocked by a dead letter.",
                facts.lanes_blocked(),
            ),
        ];
        set_gauges::<AtomicI64>(&now, &integers)?;
        let seconds = [
            (
                "surehook_outbox_oldest_pending_age_seconds",
                "Estimated age of the oldest pending delivery to an unowned endpoint, or 0.",
                facts.oldest_pending_age(|_| true).unwrap_or_default().as_secs_f64(),
            ),
            (
                "surehook_outbox_oldest_due_age_seconds",
                "Longest time that an unowned endpoint's due lane has been unclaimed, or 0.",
                due_since.map_or(0.0, |since| workers.age(since).as_secs_f64()),
            ),
            (
                "surehook_database_oldest_transaction_seconds",
                "Age of the oldest open transaction. Seeing other roles needs pg_monitor.",
                bloat.oldest_transaction_s,
            ),
            ("surehook_retention_lag_seconds", "How long the oldest droppable partition is overdue.", retention.lag_s),
        ];
        set_gauges::<AtomicF64>(&now, &seconds)?;
        let dead = gauge_vec(&now, "surehook_database_dead_rows", "Dead rows awaiting vacuum.", &["table"])?;
        for (table, rows) in &bloat.dead_rows {
            dead.with_label_values(&[table]).set(*rows);
        }
        self.read_process(&now)?;
        let alerts = gauge_vec(&now, "surehook_alerts_open", "Open alerts.", &["kind"])?;
        for (kind, count) in alerts_open {
            alerts.with_label_values(&[kind]).set(*count);
        }
        let help = "Expired weekly partitions that are kept. Absent if there are none.";
        let held = gauge_vec(&now, "surehook_retention_held_weeks", help, &["why", "endpoint"])?;
        for (reason, endpoint, partitions) in &retention.held {
            held.with_label_values(&[reason, endpoint]).set(*partitions);
        }
        let mut families = now.gather();
        families.extend(self.registry.gather());
        let mut text = Vec::new();
        TextEncoder::new().encode(&families, &mut text)?;
        Ok(text)
    }

    /// Registers the metrics of this process whose values are kept elsewhere.
    fn read_process(&self, now: &Registry) -> Result<(), prometheus::Error> {
        let ages = Opts::new("surehook_loop_age_seconds", "Time since a background loop last made progress.");
        let ages = register(now, GaugeVec::new(ages, &["loop"])?)?;
        for age in self.liveness.ages() {
            ages.with_label_values(&[age.name]).set(age.age.as_secs_f64());
        }
        let messages = counter_vec(now, "surehook_watchdog_messages_total", "Watchdog messages.", &["result"])?;
        for (result, count) in [("accepted", &self.watchdog.accepted), ("failed", &self.watchdog.failed)] {
            messages.with_label_values(&[result]).inc_by(count.load(Ordering::Relaxed));
        }
        let dropped = IntCounter::new("surehook_log_lines_dropped_total", "Log lines that were not read in time.")?;
        register(now, dropped)?.inc_by(log_queue::dropped_lines());
        Ok(())
    }
}

/// What a scrape reads about the outbox.
#[derive(Clone, Debug)]
pub struct Gauges {
    pub delivery: DeliveryFacts,
    /// The endpoints that have their own metrics.
    pub endpoints: Vec<EndpointFacts>,
    pub endpoints_omitted: i64,
    pub endpoints_paused: i64,
    pub jobs_running: i64,
}

/// Indicators of whether vacuum is keeping up.
#[derive(Clone, Debug, PartialEq)]
pub struct Bloat {
    /// The age of the oldest open transaction in this database in seconds, or 0.
    pub oldest_transaction_s: f64,
    /// The number of dead row versions per table.
    pub dead_rows: Vec<(String, i64)>,
}
