//! The configuration file: one struct per section. Every key is optional, and an unknown key is an error.
//! [`reference()`] prints the defaults.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use surehook_outbox::Pooler;
use surehook_outbox::maintenance::retention::RetentionSettings;

pub use super::network::{HttpConfig, MetricsConfig, OutboundConfig};
pub use super::watchdog::WatchdogConfig;
use crate::model::alert::kind_names;

/// The contents of the configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The base URL at which clients reach this server, for the URLs in payloads. Empty: the listen address.
    pub public_url: String,
    /// The listener for Git, the API and the dashboard.
    pub http: HttpConfig,
    /// Prometheus metrics.
    pub metrics: MetricsConfig,
    /// Outgoing webhook connections.
    pub outbound: OutboundConfig,
    /// The delivery workers.
    pub worker: WorkerConfig,
    /// Git over HTTP.
    pub git: GitConfig,
    /// The database.
    pub database: DatabaseConfig,
    /// The periodic scan for ref updates that no push reported.
    pub scan: ScanConfig,
    /// Polling of followed repositories.
    pub follow: FollowConfig,
    /// Maintenance of hosted repositories.
    #[serde(rename = "maintenance", alias = "upkeep")]
    pub upkeep: UpkeepConfig,
    /// Retention of finished events and deliveries.
    pub retention: RetentionConfig,
    /// Alert thresholds.
    pub alerts: AlertsConfig,
    /// Alerts that are sent without the database.
    pub watchdog: WatchdogConfig,
    /// Graceful shutdown.
    #[serde(rename = "shutdown", alias = "stop")]
    pub stop: StopConfig,
}

/// The delivery workers.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct WorkerConfig {
    /// Workers in this process. With 0, other processes must deliver.
    pub count: u16,
    /// The longest interval between polls for work, in milliseconds.
    pub poll_ms: u64,
    /// Whether processes notify each other of new work with LISTEN and NOTIFY. Otherwise they only poll.
    pub notify: bool,
    /// Lanes claimed at once from one endpoint.
    pub lanes_per_claim: usize,
    /// Deliveries read from a lane at a time.
    pub deliveries_per_read: usize,
    /// The most lanes claimed at a time, across all endpoints.
    pub lanes_in_flight_max: usize,
    /// The initial concurrency limit of an endpoint.
    #[serde(rename = "initial_concurrency", alias = "window_start")]
    pub window_start: usize,
    /// A worker is replaced when one of its loops makes no progress for this many seconds.
    #[serde(rename = "stall_timeout_s", alias = "still_after_s")]
    pub still_after_s: u64,
}

/// Git over HTTP.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct GitConfig {
    /// The git program: a path, or a name to look up in `PATH`. `SUREHOOK_GIT` takes precedence.
    pub program: String,
    /// The most concurrent clones and fetches.
    pub fetches_max: usize,
    /// The most concurrent pushes.
    pub pushes_max: usize,
    /// Largest packfile of one push, in bytes.
    pub pack_bytes_max: u64,
    /// How long the response to a push waits for its events to be recorded, in seconds.
    pub hold_max_s: u64,
}

/// The database.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct DatabaseConfig {
    /// The most PostgreSQL connections that this process opens.
    #[serde(rename = "connections_max", alias = "sessions_max")]
    pub sessions_max: usize,
    /// The kind of connection pooler in front of PostgreSQL.
    pub pooler: PoolerKind,
}

/// The kind of connection pooler in front of PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum PoolerKind {
    /// No pooler, or one in session mode
    None,
    /// A pooler in transaction mode; disables prepared statements and LISTEN
    Transaction,
}

impl From<PoolerKind> for Pooler {
    fn from(kind: PoolerKind) -> Self {
        match kind {
            PoolerKind::None => Self::None,
            PoolerKind::Transaction => Self::Transaction,
        }
    }
}

/// The periodic scan for ref updates that no push reported.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ScanConfig {
    /// The interval between scans, in seconds.
    pub every_s: u64,
}

/// Polling of followed repositories.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct FollowConfig {
    /// The most concurrent polls, including their fetches.
    pub polls_max: usize,
    /// Alert when a remote has been unreachable for this many seconds.
    pub alert_after_s: u64,
}

/// Maintenance of hosted repositories.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct UpkeepConfig {
    /// The interval between checks of a repository, in seconds.
    pub every_s: u64,
    /// Loose refs are packed above this number.
    pub loose_refs_max: usize,
    /// Packs are combined above this number.
    pub packs_max: usize,
    /// Loose objects are packed above this number.
    pub loose_objects_max: usize,
    /// The interval between full repacks of a repository that has changed, in days.
    #[serde(rename = "full_repack_days", alias = "whole_every_days")]
    pub whole_every_days: u16,
    /// How long unreachable objects are kept, in days.
    pub unreachable_days: u16,
    /// How long captured reflog entries are kept, in days.
    #[serde(rename = "reflog_days", alias = "log_days")]
    pub log_days: u16,
}

/// Retention of finished events and deliveries.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct RetentionConfig {
    /// How long finished events and deliveries are kept, in days. They are dropped by weekly partition.
    pub published_days: u16,
    /// How long response bodies are kept, in days.
    pub attempt_bodies_days: u16,
    /// The interval between retention runs, in seconds.
    pub every_s: u64,
}

/// Alert thresholds.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct AlertsConfig {
    /// The interval between checks, in seconds.
    pub every_s: u64,
    /// Alert when a delivery has been pending for this many seconds.
    pub oldest_pending_s: u32,
    /// Alert when a worker has been stalled or lost for this many seconds.
    pub worker_stuck_s: u32,
    /// Resolve a drift alert after this many seconds without further drift.
    pub drift_quiet_s: u32,
    /// Alert kinds that are recorded but not sent.
    pub mute: Vec<String>,
    /// The URL of the runbook that alerts link to. If empty, they name the section of the manual.
    pub runbook_url: String,
}

/// Graceful shutdown.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct StopConfig {
    /// How long requests and pushes in flight may take to finish, in seconds.
    pub grace_s: u64,
}

impl Default for WorkerConfig {
    fn default() -> Self {
        Self {
            count: 1,
            poll_ms: 1000,
            lanes_per_claim: 16,
            deliveries_per_read: 20,
            lanes_in_flight_max: 2048,
            window_start: 8,
            still_after_s: 60,
            notify: true,
        }
    }
}

impl Default for GitConfig {
    fn default() -> Self {
        Self {
            program: "git".into(),
            fetches_max: 32,
            pushes_max: 32,
            pack_bytes_max: 10 * 1024 * 1024 * 1024,
            hold_max_s: 20,
        }
    }
}

impl Default for DatabaseConfig {
    fn default() -> Self {
        Self { sessions_max: 16, pooler: PoolerKind::None }
    }
}

impl Default for ScanConfig {
    fn default() -> Self {
        Self { every_s: 60 }
    }
}

impl Default for FollowConfig {
    fn default() -> Self {
        Self { polls_max: 16, alert_after_s: 300 }
    }
}

impl Default for UpkeepConfig {
    fn default() -> Self {
        Self {
            every_s: 60,
            loose_refs_max: 1000,
            packs_max: 50,
            loose_objects_max: 6700,
            whole_every_days: 7,
            unreachable_days: 14,
            log_days: 30,
        }
    }
}

impl Default for RetentionConfig {
    fn default() -> Self {
        let RetentionSettings { published_days, attempt_bodies_days, every } = RetentionSettings::default();
        Self { published_days, attempt_bodies_days, every_s: every.as_secs() }
    }
}

impl Default for AlertsConfig {
    fn default() -> Self {
        Self {
            every_s: 5,
            oldest_pending_s: 900,
            worker_stuck_s: 60,
            drift_quiet_s: 3600,
            mute: Vec::new(),
            runbook_url: String::new(),
        }
    }
}

impl Default for StopConfig {
    fn default() -> Self {
        Self { grace_s: 20 }
    }
}

impl Config {
    /// Retention of finished events and deliveries.
    pub fn retention(&self) -> RetentionSettings {
        let RetentionConfig { published_days, attempt_bodies_days, every_s } = self.retention;
        RetentionSettings { published_days, attempt_bodies_days, every: Duration::from_secs(every_s) }
    }

    /// The grace period of a shutdown.
    pub fn grace(&self) -> Duration {
        Duration::from_secs(self.stop.grace_s)
    }
}

/// Why a configuration file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {path}: {source}")]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file has a syntax error, an unknown key or an invalid value.
    #[error("the configuration file {path} is invalid: {message}")]
    Wrong {
        /// The path of the file.
        path: PathBuf,
        /// The location and description of the error.
        message: String,
    },
}

/// Reads a configuration file; without one, the defaults.
pub fn read(path: Option<&Path>) -> Result<Config, ConfigError> {
    let Some(path) = path else { return Ok(Config::default()) };
    let text =
        crate::config::input::read_text(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    let wrong = |message: String| ConfigError::Wrong { path: path.to_owned(), message };
    let mut config: Config = toml::from_str(&text).map_err(|error| wrong(error.to_string()))?;
    config.public_url =
        super::urls::public_url(&config.public_url).map_err(|reason| wrong(format!("public_url: {reason}")))?;
    check(&config).map_err(|message| wrong(message.to_owned()))?;
    super::network::check(&config.http, &config.metrics, &config.outbound).map_err(wrong)?;
    Ok(config)
}

fn check(config: &Config) -> Result<(), &'static str> {
    let worker = &config.worker;
    let least = [
        (worker.lanes_per_claim, "worker.lanes_per_claim must be at least 1"),
        (worker.deliveries_per_read, "worker.deliveries_per_read must be at least 1"),
        (worker.lanes_in_flight_max, "worker.lanes_in_flight_max must be at least 1"),
        (worker.window_start, "worker.initial_concurrency must be at least 1"),
        (config.git.fetches_max, "git.fetches_max must be at least 1"),
        (config.follow.polls_max, "follow.polls_max must be at least 1"),
        (config.git.pushes_max, "git.pushes_max must be at least 1"),
    ];
    if let Some((_, message)) = least.iter().find(|(value, _)| *value == 0) {
        return Err(message);
    }
    if worker.poll_ms < 10 {
        return Err("worker.poll_ms must be at least 10");
    }
    if worker.still_after_s == 0 {
        return Err("worker.stall_timeout_s must be at least 1");
    }
    if config.scan.every_s == 0 {
        return Err("scan.every_s must be at least 1");
    }
    if config.upkeep.every_s == 0 {
        return Err("maintenance.every_s must be at least 1");
    }
    if config.retention.published_days == 0 || config.retention.attempt_bodies_days == 0 {
        return Err("retention.published_days and retention.attempt_bodies_days must be at least 1");
    }
    if config.retention.every_s == 0 {
        return Err("retention.every_s must be at least 1");
    }
    if config.alerts.mute.iter().any(|kind| kind_names().all(|known| known != kind)) {
        return Err("alerts.mute contains an unknown alert kind; see docs/alerts.md#alert-kinds");
    }
    if !config.alerts.runbook_url.is_empty() && !config.alerts.runbook_url.starts_with("http") {
        return Err("alerts.runbook_url must be a URL");
    }
    if config.database.sessions_max < 4 {
        return Err(
            "database.connections_max must be at least 4: claiming, recording, the heartbeat and a push each need one",
        );
    }
    Ok(())
}

/// The default configuration as a file.
pub fn reference() -> String {
    toml::to_string(&Config::default()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renamed_keys_keep_their_old_names() {
        for (old, new) in [
            ("worker.window_start", "worker.initial_concurrency"),
            ("worker.still_after_s", "worker.stall_timeout_s"),
            ("database.sessions_max", "database.connections_max"),
            ("upkeep.whole_every_days", "maintenance.full_repack_days"),
            ("upkeep.log_days", "maintenance.reflog_days"),
            ("stop.grace_s", "shutdown.grace_s"),
            ("watchdog.database_away_s", "watchdog.database_unavailable_s"),
        ] {
            let parse = |key| toml::from_str::<Config>(&format!("{key} = 99")).unwrap();
            assert_eq!(parse(old), parse(new));
            assert_ne!(parse(new), Config::default());
        }
    }

    #[test]
    fn the_reference_is_the_default_and_unknown_keys_are_errors() {
        let parsed: Config = toml::from_str(&reference()).unwrap();
        assert_eq!(parsed, Config::default());
        check(&parsed).unwrap();
        for text in ["[worker]\nworkers = 3", "[other]\n", "worker = 3", "[worker]\ncount = -1"] {
            assert!(toml::from_str::<Config>(text).is_err(), "{text}");
        }
        for text in [
            "[retention]\npublished_days = 0",
            "[scan]\nevery_s = 0",
            "[database]\nsessions_max = 1",
            "[worker]\npoll_ms = 1",
            "[alerts]\nmute = [\"dead\"]",
            "[alerts]\nrunbook_url = \"x\"",
        ] {
            assert!(check(&toml::from_str(text).unwrap()).is_err(), "{text}");
        }
    }
}
