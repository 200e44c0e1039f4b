//! The watchdog sends alerts directly while the outbox cannot: when the database is unavailable or unwritable, no worker
//! runs, or the alerting loop fails. It sends to the alert endpoints, which it keeps in memory, and to the configured
//! destination, which also learns of a stalled process and of long overdue deliveries.
//!
//! It cannot report the loss of its own process or host. The heartbeat and the Prometheus rules cover that.

mod channel;
mod incident;
mod known;
mod local;
mod markers;
mod recipient;
mod task;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use surehook_core::config::file::Config;
use surehook_core::files::Space;
use surehook_core::model::problem::{Cause, Kind, LocalProblems};
use surehook_core::model::runbook::{self, Severity};
pub use surehook_core::telemetry::metrics::Counts;
use surehook_outbox::http::Sender;
use surehook_outbox::http::direct::Direct;
use surehook_outbox::internal::endpoints::{AlertEndpoint, alert_endpoints};
use surehook_outbox::model::clock::DatabaseClock;
use surehook_outbox::store::encryption::require_key;
use surehook_outbox::{Database, DatabaseError};
use surehook_store::outages::{self, Continuity};
use surehook_store::{alert_changes, alert_pages, alert_scopes};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::channel::{Channel, Context};
use self::incident::Reading;
use self::known::Stored;
use self::markers::{Marker, Markers};
use self::recipient::{Key, Recipient, Situation, key_of};
use self::task::WatchdogTask;
use super::loops::LoopHealth;
use super::members::in_parentheses;
use super::monitor::{self, Vitals};
use crate::payload::alert::Origin;

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// A check that takes this long has outlasted its timeouts, so the process was suspended and the result says nothing.
const SUSPENDED_AFTER: Duration = Duration::from_secs(10);
/// A slow endpoint delays the next check by at most this long.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed for unsent messages at shutdown, and for a file system call.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Identifies the configured destination among the recipients.
const CONFIGURED: Uuid = Uuid::nil();

/// A watchdog that is ready to run.
#[derive(Clone)]
pub struct Watchdog {
    pub config: Config,
    pub role: Role,
    /// The configured destination.
    pub to: Option<Direct>,
    pub database: Database,
    pub loops: LoopHealth,
    pub problems: LocalProblems,
    pub counts: Counts,
}

/// The command that a process runs.
#[derive(Clone, Copy, Debug, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    Serve,
    Worker,
}

/// The conditions that the watchdog detects itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    DatabaseUnavailable,
    WorkersAway,
    WorkerStuck,
    OldestPending,
}

impl Condition {
    const ALL: [Self; 4] = [Self::DatabaseUnavailable, Self::WorkersAway, Self::WorkerStuck, Self::OldestPending];

    fn kind(self) -> Option<Kind> {
        match self {
            Self::DatabaseUnavailable => None,
            Self::WorkersAway => Some(Kind::WorkersAway),
            Self::WorkerStuck => Some(Kind::WorkerStuck),
            Self::OldestPending => Some(Kind::OldestPending),
        }
    }

    fn as_str(self) -> &'static str {
        self.kind().map_or(runbook::DATABASE_UNAVAILABLE, Kind::name)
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
            Some(Kind::OldestPending) => vec!["Find the cause: surehook doctor".into()],
            Some(kind) => kind.advice(""),
        }
    }
}

/// The receivers and their incidents.
struct Outlet {
    context: Context,
    recipients: BTreeMap<Uuid, Recipient>,
    markers: Markers,
    /// `None` before the first reading.
    stored: Option<Arc<Stored>>,
    continuity: Continuity,
}

/// Why the database cannot be read.
struct Unreadable {
    reason: String,
    cause: Cause,
}

impl Watchdog {
    /// Runs until stopped, and restarts after a panic.
    pub async fn run(self, stop: CancellationToken) {
        let runner = self.loops.runner.until(stop);
        runner.run(move || WatchdogTask::new(self.clone())).await;
    }

    async fn check(&self, outlet: &mut Outlet, every: Duration) -> Situation {
        let config = &self.config.watchdog;
        let mut began = Instant::now();
        let mut vitals = self.read_vitals().await;
        if began.elapsed() > SUSPENDED_AFTER {
            began = Instant::now();
            vitals = self.read_vitals().await;
        }
        let stuck_after = Duration::from_secs(config.worker_stuck_s);
        let stuck: Vec<String> = (self.loops.liveness.ages().iter())
            .filter(|age| runbook::FREQUENT_LOOPS.contains(&age.name) && age.age >= stuck_after)
            .map(|age| format!("{} for {} s", age.name, age.age.as_secs()))
            .collect();
        if let Ok(vitals) = &vitals {
            outlet.context.clock.set(vitals.now);
            match tokio::time::timeout(CHECK_TIMEOUT, self.refresh(outlet)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::warn!(%error, "the watchdog cannot read the alerts or their endpoints"),
                Err(_) => tracing::warn!("the watchdog timed out reading the alerts and their endpoints"),
            }
        }
        let now = outlet.context.clock.now();
        let stored = outlet.stored.clone().unwrap_or_default();
        let known = known::merge(&stored.problems, self.problems.all(), &self.config.alerts.mute, now);
        // The other conditions already include a duration. A second check filters out momentary readings.
        let long = Duration::from_secs(config.database_away_s);
        let short = every / 2;
        let is_stopped = vitals.as_ref().is_ok_and(|vitals| vitals.is_work_without_workers || !stuck.is_empty());
        let is_impaired = vitals.is_err()
            || self.loops.is_alerting_impaired()
            || !self.loops.liveness.failures().is_empty()
            || known.iter().any(|known| matches!(known.kind, Kind::DatabaseUnwritable | Kind::WorkerStuck));
        let name = &outlet.context.origin.node;
        let conditions = Condition::ALL.map(|condition| {
            let hold = if condition == Condition::DatabaseUnavailable { long } else { short };
            let is_delay = matches!(condition, Condition::WorkersAway | Condition::OldestPending);
            match self.evaluate(condition, name, &vitals, &stuck) {
                Reading::Failing(_) if is_delay && outlet.continuity == Continuity::CatchingUp => {
                    (condition, Reading::Unknown, hold)
                }
                reading => (condition, reading, hold),
            }
        });
        let alerting_delay = Duration::from_secs(self.config.alerts.every_s.max(1)).saturating_mul(2) + every;
        // A failing self-check has already lasted, and its cause may stop the outbox too.
        let graces = [(is_stopped, short), (is_impaired, long), (self.loops.self_check.is_failing(), alerting_delay)];
        Situation {
            conditions: conditions.into(),
            known,
            stored,
            outbox_grace: graces.into_iter().filter_map(|(applies, grace)| applies.then_some(grace)).min(),
            is_database_reachable: vitals.is_ok(),
            database_cause: vitals.as_ref().err().map(|error| error.cause).unwrap_or_default(),
            alerting_delay,
            began,
            ended: Instant::now(),
            now,
        }
    }

    async fn read_vitals(&self) -> Result<Vitals, Unreadable> {
        let (reason, cause) = match tokio::time::timeout(CHECK_TIMEOUT, monitor::vitals(&self.database)).await {
            Ok(Ok(vitals)) => return Ok(vitals),
            Ok(Err(error)) => {
                tracing::debug!(error = &error as &dyn std::error::Error, "the watchdog cannot reach the database");
                // The driver's message may name hosts and roles, which must not reach a third party.
                let cause = Cause::of_error(&error);
                (format!("the database is unavailable{}", in_parentheses(cause)), cause)
            }
            Err(_) => (format!("the database does not respond within {} s", CHECK_TIMEOUT.as_secs()), Cause::Timeout),
        };
        let mut note = full_disk_note(&self.config).await;
        if note.is_empty() && self.loops.self_check.is_storage_suspect() {
            note = ", and the self-check cannot use the storage in the data directory";
        }
        Err(Unreadable { reason: format!("{reason}{note}"), cause })
    }

    /// Reads the alerts before the endpoints, so that an endpoint without pending deliveries has received them.
    async fn refresh(&self, outlet: &mut Outlet) -> Result<(), DatabaseError> {
        let session = self.database.session().await?;
        // A page that opens during these reads must not be missing while its number is already taken.
        let numbers = alert_pages::numbers(&session).await?;
        let problems = alert_changes::list_open(&session).await?;
        let pages = alert_pages::list_recent(&session).await?;
        let local = self.problems.all();
        let all = problems.iter().map(|open| &open.problem).chain(&local);
        let subjects = Vec::from_iter(all.map(|problem| problem.subject.as_str()));
        let scopes = alert_scopes::read(&session, &subjects).await?;
        let stored = Arc::new(Stored { problems, pages, numbers, scopes });
        outlet.continuity = outages::continuity(&session).await?;
        // Without the master key no endpoint can be read, so those in memory must report it.
        if let Err(DatabaseError::Unsuitable(_)) = require_key(&session).await {
            outlet.stored = Some(stored);
            return Ok(());
        }
        let endpoints = alert_endpoints(&session).await?;
        drop(session);
        outlet.update(stored, endpoints);
        local::check_writable(&self.problems, &self.loops, &self.database).await?;
        local::drop_removed(&self.problems, &self.database).await?;
        self.retire_numbers(outlet).await
    }

    /// Stores the numbers of the pages that this watchdog has resolved, so that no process uses their keys again.
    async fn retire_numbers(&self, outlet: &mut Outlet) -> Result<(), DatabaseError> {
        if self.problems.all().iter().any(|problem| problem.kind == Kind::DatabaseUnwritable) {
            return Ok(());
        }
        for recipient in outlet.recipients.values_mut() {
            for position in (0..recipient.retired.len()).rev() {
                let (alert, number) = &recipient.retired[position];
                if alert_pages::retire_number(&self.database.session().await?, alert, *number).await? {
                    recipient.retired.remove(position);
                }
            }
        }
        Ok(())
    }

    fn evaluate(
        &self,
        condition: Condition,
        name: &str,
        vitals: &Result<Vitals, Unreadable>,
        stuck: &[String],
    ) -> Reading {
        let config = &self.config.watchdog;
        match (condition, vitals) {
            (Condition::DatabaseUnavailable, Ok(_)) => Reading::Healthy,
            (Condition::DatabaseUnavailable, Err(Unreadable { reason, .. })) => {
                let after = config.database_away_s;
                Reading::Failing(format!(
                    "{name}: {reason}, for more than {after} s; pushes are refused, deliveries wait"
                ))
            }
            // A loop that waits for the database is not stalled.
            (_, Err(_)) => Reading::Unknown,
            (Condition::WorkerStuck, Ok(_)) if stuck.is_empty() => Reading::Healthy,
            (Condition::WorkerStuck, Ok(_)) => {
                Reading::Failing(format!("{name}: this process is stalled: no progress in {}", stuck.join(", ")))
            }
            (Condition::WorkersAway, Ok(vitals)) if vitals.is_work_without_workers => {
                Reading::Failing("deliveries are due, and no worker has been alive for 30 seconds".into())
            }
            (Condition::OldestPending, Ok(vitals))
                if vitals.oldest_pending_age_s >= f64::from(config.oldest_pending_s) =>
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
}

/// Sends `database_away` for a process that cannot start, unless an earlier attempt has. The next start resolves it.
pub async fn report_failed_start(config: &Config, role: Role, to: Direct, cause: Cause) {
    let mut outlet = Outlet::open(config, role, Some(to), Counts::default()).await;
    let condition = Condition::DatabaseUnavailable;
    let began = Instant::now();
    let note = format!("{}{}", in_parentheses(cause), full_disk_note(config).await);
    let name = &outlet.context.origin.node;
    let reading = Reading::Failing(format!("{name}: surehook {role} cannot start: it cannot use the database{note}"));
    let situation = Situation {
        conditions: vec![(condition, reading, Duration::ZERO)],
        known: Vec::new(),
        stored: Arc::default(),
        outbox_grace: None,
        is_database_reachable: false,
        database_cause: cause,
        alerting_delay: Duration::ZERO,
        began,
        ended: began,
        now: outlet.context.clock.now(),
    };
    let Some(mut recipient) = outlet.recipients.remove(&CONFIGURED) else { return };
    recipient.observe(&situation);
    let (channel, outgoing) = recipient.outgoing();
    for tracked in outgoing.filter(|tracked| tracked.message.alert.kind == condition.as_str()) {
        channel.send(&outlet.context, tracked).await;
    }
    let mut wanted = outlet.markers.current.clone();
    wanted.extend(recipient.acknowledged().map(|key| (CONFIGURED, key)));
    outlet.markers.save(wanted).await;
}

impl Outlet {
    async fn open(config: &Config, role: Role, to: Option<Direct>, counts: Counts) -> Self {
        let name = &config.watchdog.name;
        let node = if name.is_empty() { surehook_core::config::node_name() } else { name.clone() };
        let markers = Markers::load(data_directory(config), format!("{role}.{name}")).await;
        let runbook_url = config.alerts.runbook_url.clone();
        let public_url = config.public_url.clone();
        let clock = DatabaseClock::default();
        #[expect(clippy::disallowed_methods, reason = "signatures need a time before the database has responded")]
        clock.set(Timestamp::now());
        let context =
            Context { sender: Sender::new(), clock, origin: Origin { node, runbook_url, public_url }, counts };
        let mut outlet =
            Self { context, recipients: BTreeMap::new(), markers, stored: None, continuity: Continuity::Steady };
        if to.is_some() {
            outlet.recipient(CONFIGURED).channel.direct = to;
        }
        outlet
    }

    fn recipient(&mut self, id: Uuid) -> &mut Recipient {
        self.recipients.entry(id).or_insert_with(|| {
            let inherited = self.markers.current.iter().filter(|(recipient, _)| *recipient == id);
            let inherited = inherited.map(|(_, key)| key.clone()).collect();
            Recipient::new(Channel { direct: None, endpoint: None }, inherited, self.context.clock.now())
        })
    }

    fn update(&mut self, stored: Arc<Stored>, endpoints: Vec<AlertEndpoint>) {
        let enqueued: BTreeSet<Key> = stored.pages.iter().filter(|page| page.is_open()).map(key_of).collect();
        for recipient in self.recipients.values_mut() {
            recipient.channel.endpoint = None;
        }
        for mut endpoint in endpoints {
            let to = self.recipients.get(&CONFIGURED).and_then(|recipient| recipient.channel.direct.as_ref());
            let is_configured = to.is_some_and(|to| Channel::is_same(to, &endpoint));
            let recipient = self.recipient(if is_configured { CONFIGURED } else { endpoint.target.endpoint_id });
            recipient.record_enqueued(&enqueued, endpoint.has_pending);
            endpoint.target.timeout = endpoint.target.timeout.min(SEND_TIMEOUT);
            recipient.channel.endpoint = Some(endpoint);
        }
        self.recipients.retain(|id, recipient| *id == CONFIGURED || recipient.channel.endpoint.is_some());
        if let Some(recipient) = self.recipients.get_mut(&CONFIGURED).filter(|found| found.channel.endpoint.is_none()) {
            recipient.record_enqueued(&BTreeSet::new(), false);
        }
        self.stored = Some(stored);
    }

    /// Attempts every message that is due.
    async fn send(&mut self) {
        let mut sends = Vec::new();
        for recipient in self.recipients.values_mut() {
            let (channel, outgoing) = recipient.outgoing();
            for tracked in outgoing {
                sends.push(channel.send(&self.context, tracked));
            }
        }
        futures_util::future::join_all(sends).await;
        // The markers of endpoints stay until the endpoints have been read.
        let mut wanted: BTreeSet<Marker> = self.markers.current.clone();
        wanted.retain(|(id, _)| self.stored.is_none() && *id != CONFIGURED);
        for (id, recipient) in &self.recipients {
            wanted.extend(recipient.acknowledged().map(|key| (*id, key)));
        }
        self.markers.save(wanted).await;
    }
}

fn data_directory(config: &Config) -> Option<PathBuf> {
    (!config.data_dir.is_empty()).then(|| config.data_dir.clone().into())
}

/// A full disk stops the embedded server, possibly before a health check has found it.
async fn full_disk_note(config: &Config) -> &'static str {
    let Some(directory) = data_directory(config) else { return "" };
    let path = directory.clone();
    let is_full = on_disk(&directory, move || Space::of(&path).is_ok_and(Space::is_full)).await;
    if is_full == Some(true) { ", and the disk of the data directory is full" } else { "" }
}

/// Runs file system calls. Returns `None` if they hang, which must not stop the watchdog.
async fn on_disk<T: Send + 'static>(directory: &Path, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    tokio::time::timeout(FLUSH_TIMEOUT, surehook_core::blocking::probe(directory, work)).await.ok()?.ok()
}
