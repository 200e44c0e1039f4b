//! The watchdog sends alerts directly while the outbox cannot: when the database is unavailable, unwritable or a
//! copy, no worker runs, or the alerting loop fails. It sends to the alert endpoints, which it keeps in memory, and to
//! the configured destination, which also learns of a stalled process and of long overdue deliveries.
//! `copies` has what it sends while its process may not send from the database.
//!
//! It cannot report the loss of its own process or host. The heartbeat and the Prometheus rules cover that.

mod channel;
mod copies;
mod local;
mod markers;
mod recipient;
mod situation;
mod task;
mod timer;
mod transmission;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use surehook_core::config::file::Config;
use surehook_core::files::Space;
use surehook_core::model::alerts::message::Origin;
use surehook_core::model::alerts::problem::{Cause, Kind, LocalProblems, Problem};
use surehook_core::model::alerts::runbook;
pub use surehook_core::telemetry::metrics::Counts;
use surehook_outbox::http::Sender;
use surehook_outbox::http::direct::Direct;
use surehook_outbox::model::clock::DatabaseClock;
use surehook_outbox::store::installation::encryption::require_key;
use surehook_runtime::postgres::pause::{self, PauseState};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::alerts::changes;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use self::channel::{Channel, Context, Key, measured_key};
use self::markers::{Marker, Markers};
use self::recipient::{Recipient, blank_message, key_of};
use self::situation::{Situation, Stored};
pub use self::task::WatchdogTask;
use self::transmission::{Remote, Transmission};
use super::loops::LoopHealth;
use super::members::in_parentheses;
use super::planner::HISTORY;
use super::sql::pagers::{AlertEndpoint, alert_endpoints};
use crate::alerts::sql::outages::{self, Continuity};
use crate::alerts::sql::{pages, scopes};
use crate::health::sql::delivery;
use surehook_core::model::alerts::delivery::{DeliveryFacts, EndpointFacts, WORKERS_AWAY};

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// A check that takes this long has outlasted its timeouts, so the process was suspended and the result says nothing.
const SUSPENDED_AFTER: Duration = Duration::from_secs(10);
/// A slow endpoint delays the next check by at most this long.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed for unsent messages at shutdown, and for a file system call.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Identifies the configured destination among the recipients.
const CONFIGURED: Uuid = Uuid::nil();
/// The kinds that the watchdog detects itself.
const MEASURED_KINDS: [Kind; 4] = [Kind::DatabaseAway, Kind::WorkersAway, Kind::WorkerStuck, Kind::OldestPending];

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

/// The receivers and their pages.
struct Outlet {
    context: Context,
    recipients: BTreeMap<Uuid, Recipient>,
    markers: Markers,
    /// `None` before the first reading.
    stored: Option<Arc<Stored>>,
    continuity: Continuity,
}

/// Why nothing can be sent from the database.
enum Unusable {
    Unreadable {
        reason: String,
        cause: Cause,
    },
    /// The process may not send from its data. Its alerts and their endpoints are not read either, because they may be
    /// those of another installation.
    Copy,
}

impl Unusable {
    /// The details and cause of the page, for the process `name`.
    fn describe(&self, name: &str, after_s: u64) -> (String, Cause) {
        match self {
            Self::Unreadable { reason, cause } => {
                (format!("{name}: {reason}, for more than {after_s} s; pushes are refused, deliveries wait"), *cause)
            }
            Self::Copy => (
                format!("{name}: the database is now a copy, so deliveries wait; {}", copies::REMEDY),
                Cause::DatabaseCopy,
            ),
        }
    }
}

impl Watchdog {
    /// Runs until stopped, and restarts after a panic.
    pub async fn run(self, stop: CancellationToken) {
        let runner = self.loops.runner.until(stop);
        runner.run(move || WatchdogTask::new(self.clone())).await;
    }

    /// `None` if nothing may be sent, not even a resolve.
    async fn check(&self, outlet: &mut Outlet, every: Duration) -> Option<Situation> {
        let mut began = outlet.context.instant();
        let mut vitals = self.read_vitals().await;
        if outlet.context.instant() - began > SUSPENDED_AFTER {
            began = outlet.context.instant();
            vitals = self.read_vitals().await;
        }

        // The last state also holds while the database is unavailable, as it is during the next refresh of staging.
        match pause::last_state(&self.database) {
            PauseState::Sending | PauseState::Copy | PauseState::Reverted => {}
            PauseState::NewAddress => return Some(self.at_new_address(outlet, began).await),
            PauseState::Paused => return Some(self.without_problems(outlet, began)),
            PauseState::Replaced => return None,
        }

        if let Ok(vitals) = &vitals {
            outlet.context.clock.set(vitals.workers.now);
            match tokio::time::timeout(CHECK_TIMEOUT, self.refresh(outlet)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::warn!(%error, "the watchdog cannot read the alerts or their endpoints"),
                Err(_) => tracing::warn!("the watchdog timed out reading the alerts and their endpoints"),
            }
        }

        let now = outlet.context.clock.now();
        let stored = outlet.stored.clone().unwrap_or_default();
        let mut local = self.problems.all();
        local.retain(|problem| !problem.is_tentative && problem.kind.severity().is_some());
        let known = situation::merge(&stored.problems, &local, &self.config.alerts.mute, now);

        let mut measured = self.measure(&outlet.context.origin.node, &vitals);
        let is_stopped = vitals.is_ok() && measured.iter().any(|problem| problem.kind != Kind::OldestPending);
        if outlet.continuity == Continuity::CatchingUp {
            measured.iter_mut().filter(|problem| problem.kind != Kind::WorkerStuck).for_each(Problem::excuse_delay);
        }

        let is_impaired = vitals.is_err()
            || self.loops.is_alerting_impaired()
            || !self.loops.liveness.failures().is_empty()
            || known.iter().any(|open| matches!(open.problem.kind, Kind::DatabaseUnwritable | Kind::WorkerStuck));

        let outage_hold = Duration::from_secs(self.config.watchdog.database_unavailable_s);
        let confirmation_hold = every / 2;
        let alerting_delay = Duration::from_secs(self.config.alerts.every_s.max(1)).saturating_mul(2) + every;
        // A failing self-check has already lasted, and its cause may stop the outbox too.
        let is_failing = self.loops.self_check.is_failing();
        let graces = [(is_stopped, confirmation_hold), (is_impaired, outage_hold), (is_failing, alerting_delay)];

        Some(Situation {
            measured,
            local,
            known,
            stored,
            is_database_reachable: vitals.is_ok(),
            outbox_grace: graces.into_iter().filter_map(|(applies, grace)| applies.then_some(grace)).min(),
            outage_hold,
            confirmation_hold,
            alerting_delay,
            check: began..outlet.context.instant(),
            now,
        })
    }

    async fn read_vitals(&self) -> Result<DeliveryFacts, Unusable> {
        let read = async {
            if pause::watch(&self.database).await? != PauseState::Sending {
                return Ok(None);
            }
            Ok::<_, DatabaseError>(Some(delivery::sample(&self.database.session().await?).await?))
        };
        let (reason, cause) = match tokio::time::timeout(CHECK_TIMEOUT, read).await {
            Ok(Ok(None)) => return Err(Unusable::Copy),
            Ok(Ok(Some(vitals))) => return Ok(vitals),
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
        Err(Unusable::Unreadable { reason: format!("{reason}{note}"), cause })
    }

    /// Reads the alerts before the endpoints, so that an endpoint without pending deliveries has received them.
    async fn refresh(&self, outlet: &mut Outlet) -> Result<(), DatabaseError> {
        let session = self.database.session().await?;
        // A page that opens during these reads must not be missing while its number is already taken.
        let numbers = pages::numbers(&session).await?;
        let problems = changes::list_open(&session).await?;
        let pages = pages::list_recent(&session, HISTORY).await?;

        let local = self.problems.all();
        let all = problems.iter().map(|open| &open.problem).chain(&local);
        let subjects = Vec::from_iter(all.map(|problem| problem.subject.as_str()));
        let scopes = scopes::read(&session, &subjects).await?;
        let stored = Arc::new(Stored { problems, pages, numbers, scopes });

        outlet.continuity = outages::continuity(&session).await?;
        // Without the master key no endpoint can be read, so those in memory must report it.
        if let Err(DatabaseError::Unsuitable(_)) = require_key(&session).await {
            outlet.stored = Some(stored);
            return Ok(());
        }

        let endpoints = alert_endpoints(&session).await?;
        drop(session);
        // These reads may have waited for a restore.
        if pause::watch(&self.database).await? != PauseState::Sending {
            return Ok(());
        }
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
                if pages::retire_number(&self.database.session().await?, alert, *number).await? {
                    recipient.retired.remove(position);
                }
            }
        }
        Ok(())
    }

    fn measure(&self, name: &str, vitals: &Result<DeliveryFacts, Unusable>) -> Vec<Problem> {
        let config = &self.config.watchdog;
        let problem = |kind, details: &str| Problem::new(kind, "", "", details);
        let vitals = match vitals {
            Ok(vitals) => vitals,
            Err(unusable) => {
                let (details, cause) = unusable.describe(name, config.database_unavailable_s);
                // The other kinds cannot be measured, so their pages neither open nor resolve.
                let of_kind = |kind| Problem { is_tentative: kind != Kind::DatabaseAway, ..problem(kind, &details) };
                return MEASURED_KINDS.map(|kind| of_kind(kind).with_cause(cause)).into();
            }
        };

        let mut problems = Vec::new();
        // Unlike an alert, this also covers the pages that wait in the outbox.
        if vitals.lacks_workers(|_| true) {
            problems.push(problem(Kind::WorkersAway, WORKERS_AWAY));
        }

        let stuck: Vec<String> = (self.loops.liveness.ages().iter())
            .filter(|age| runbook::FREQUENT_LOOPS.contains(&age.name) && age.age.as_secs() >= config.worker_stuck_s)
            .map(|age| format!("{} for {} s", age.name, age.age.as_secs()))
            .collect();
        if !stuck.is_empty() {
            let details = format!("{name}: this process is stalled: no progress in {}", stuck.join(", "));
            problems.push(problem(Kind::WorkerStuck, &details));
        }

        let age_s = vitals.oldest_pending_age(EndpointFacts::is_active).unwrap_or_default().as_secs_f64();
        if age_s >= f64::from(config.oldest_pending_s) {
            let pending = vitals.pending(EndpointFacts::is_active);
            let minutes = age_s / 60.0;
            let details = format!("the oldest of {pending} pending deliveries has waited for {minutes:.0} minutes");
            problems.push(problem(Kind::OldestPending, &details));
        }
        problems
    }
}

/// Sends `database_away` for a process that cannot start, unless an earlier attempt has. The next start resolves it.
pub async fn report_failed_start(config: &Config, role: Role, to: Direct, cause: Cause) {
    let Outlet { context, mut markers, .. } = Outlet::open(config, role, None, Counts::default()).await;
    let key = measured_key(Kind::DatabaseAway);
    let mut wanted = markers.current.clone();
    if !wanted.insert((CONFIGURED, key.clone())) {
        return;
    }
    let note = format!("{}{}", in_parentheses(cause), full_disk_note(config).await);
    let name = &context.origin.node;
    let mut page = Transmission::new(blank_message(&key, context.clock.now()), Remote::Resolved);
    page.message.alert.details = format!("{name}: surehook {role} cannot start: it cannot use the database{note}");
    page.message.cause = cause;
    page.observe(true, &(Instant::now()..Instant::now()));
    Channel { direct: Some(to), endpoint: None }.send(&context, &key, &mut page).await;
    if page.is_acknowledged {
        markers.save(wanted).await;
    }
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
        let mut recipients = BTreeMap::new();
        if to.is_some() {
            let channel = Channel { direct: to, endpoint: None };
            recipients.insert(CONFIGURED, Recipient::new(channel, markers.of(CONFIGURED), clock.now()));
        }
        let origin = Origin { node, runbook_url, public_url };
        let context = Context { sender: Sender::new(), clock, origin, counts, skipped: Duration::ZERO };
        Self { context, recipients, markers, stored: None, continuity: Continuity::Steady }
    }

    fn update(&mut self, stored: Arc<Stored>, endpoints: Vec<AlertEndpoint>) {
        let enqueued: BTreeSet<Key> = stored.pages.iter().filter(|page| page.is_open()).map(key_of).collect();
        for recipient in self.recipients.values_mut() {
            recipient.channel.endpoint = None;
        }
        for mut endpoint in endpoints {
            let to = self.recipients.get(&CONFIGURED).and_then(|recipient| recipient.channel.direct.as_ref());
            let is_configured = to.is_some_and(|to| Channel::is_same(to, &endpoint));
            let id = if is_configured { CONFIGURED } else { endpoint.target.endpoint_id };
            let new = || Recipient::new(Channel::default(), self.markers.of(id), self.context.clock.now());
            let recipient = self.recipients.entry(id).or_insert_with(new);
            recipient.record_enqueued(&enqueued, endpoint.has_pending);
            endpoint.target.limit_timeout(SEND_TIMEOUT);
            recipient.channel.endpoint = Some(endpoint);
        }
        self.recipients.retain(|id, recipient| *id == CONFIGURED || recipient.channel.endpoint.is_some());
        if let Some(recipient) = self.recipients.get_mut(&CONFIGURED).filter(|found| found.channel.endpoint.is_none()) {
            recipient.record_enqueued(&BTreeSet::new(), false);
        }
        self.stored = Some(stored);
    }

    /// Attempts the messages that are due. Those beyond a recipient's share wait for the next round.
    async fn send(&mut self) {
        const REQUESTS_MAX: usize = 256;
        let share = REQUESTS_MAX.div_ceil(self.recipients.len().max(1));
        let now = self.context.instant();
        let mut sends = Vec::new();
        for recipient in self.recipients.values_mut() {
            let due = recipient.transmissions.iter_mut().filter(|(_, page)| page.is_due(now));
            for (key, page) in due.take(share) {
                sends.push(recipient.channel.send(&self.context, key, page));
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
