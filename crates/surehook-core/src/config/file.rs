//! The configuration file: one struct per section. Every key is optional, and an unknown key is an error.
//! [`reference()`] prints the defaults.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use surehook_outbox::Pooler;
use surehook_outbox::maintenance::retention::RetentionSettings;
use surehook_outbox::store::Schema;

use super::document::Document;
pub use super::network::{HttpConfig, MetricsConfig, OutboundConfig};
use super::watchdog::Hidden;
pub use super::watchdog::WatchdogConfig;

/// The contents of the configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// The directory for repositories and the embedded PostgreSQL server. Empty: the default.
    pub data_dir: String,
    /// The file with the key that encrypts stored secrets. Empty: no encryption.
    pub master_key_file: String,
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
    pub upkeep: MaintenanceConfig,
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

section! {
    /// The delivery workers.
    pub struct WorkerConfig {
        /// Workers in this process. With 0, other processes must deliver.
        pub count: u16 = 1,
        /// The longest interval between polls for work, in milliseconds.
        pub poll_ms: u64 = 1000,
        /// Whether processes notify each other of new work with LISTEN and NOTIFY. Otherwise they only poll.
        pub notify: bool = true,
        /// Lanes claimed at once from one endpoint.
        pub lanes_per_claim: usize = 16,
        /// Deliveries read from a lane at a time.
        pub deliveries_per_read: usize = 20,
        /// The most lanes claimed at a time, across all endpoints.
        pub lanes_in_flight_max: usize = 2048,
        /// The initial concurrency limit of an endpoint.
        #[serde(rename = "initial_concurrency", alias = "window_start")]
        pub window_start: usize = 8,
        /// A worker is replaced when one of its loops makes no progress for this many seconds.
        #[serde(rename = "stall_timeout_s", alias = "still_after_s")]
        pub still_after_s: u64 = 60,
    }
}

section! {
    /// Git over HTTP.
    pub struct GitConfig {
        /// The git program: a path, or a name to look up in `PATH`. `SUREHOOK_GIT` takes precedence.
        pub program: String = "git".into(),
        /// The most concurrent clones and fetches.
        pub fetches_max: usize = 32,
        /// The most concurrent pushes.
        pub pushes_max: usize = 32,
        /// Largest packfile of one push, in bytes.
        pub pack_bytes_max: u64 = 10 * 1024 * 1024 * 1024,
        /// How long the response to a push waits for its events to be recorded, in seconds.
        pub hold_max_s: u64 = 20,
    }
}

section! {
    /// The database.
    pub struct DatabaseConfig {
        /// The connection string of an external server. Empty: the embedded server.
        pub url: Hidden = Hidden::default(),
        /// The schema of surehook's tables and functions. Empty: the search path.
        pub schema: String = String::new(),
        /// The most PostgreSQL connections that this process opens.
        #[serde(rename = "connections_max", alias = "sessions_max")]
        pub sessions_max: usize = 16,
        /// The kind of connection pooler in front of PostgreSQL.
        pub pooler: PoolerKind = PoolerKind::None,
    }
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

section! {
    /// The periodic scan for ref updates that no push reported.
    pub struct ScanConfig {
        /// The interval between scans, in seconds.
        pub every_s: u64 = 60,
    }
}

section! {
    /// Polling of followed repositories.
    pub struct FollowConfig {
        /// The most concurrent polls, including their fetches.
        pub polls_max: usize = 16,
        /// Alert when a remote has been unreachable for this many seconds.
        pub alert_after_s: u64 = 300,
    }
}

section! {
    /// Maintenance of hosted repositories.
    pub struct MaintenanceConfig {
        /// The interval between checks of a repository, in seconds.
        pub every_s: u64 = 60,
        /// Loose refs are packed above this number.
        pub loose_refs_max: usize = 1000,
        /// Packs are combined above this number.
        pub packs_max: usize = 50,
        /// Loose objects are packed above this number.
        pub loose_objects_max: usize = 6700,
        /// The interval between full repacks of a repository that has changed, in days.
        #[serde(rename = "full_repack_days", alias = "whole_every_days")]
        pub whole_every_days: u16 = 7,
        /// How long unreachable objects are kept, in days.
        pub unreachable_days: u16 = 14,
        /// How long captured reflog entries are kept, in days.
        #[serde(rename = "reflog_days", alias = "log_days")]
        pub log_days: u16 = 30,
    }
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

section! {
    /// Alert thresholds.
    pub struct AlertsConfig {
        /// The interval between checks, in seconds.
        pub every_s: u64 = 5,
        /// Alert when a delivery has been pending for this many seconds.
        pub oldest_pending_s: u32 = 900,
        /// Alert when a worker has been stalled or lost for this many seconds.
        pub worker_stuck_s: u32 = 60,
        /// Resolve a drift alert after this many seconds without further drift.
        pub drift_quiet_s: u32 = 3600,
        /// Alert kinds that are recorded but not sent.
        pub mute: Vec<String> = Vec::new(),
        /// The URL of the runbook that alerts link to. If empty, they name the section of the manual.
        pub runbook_url: String = String::new(),
        /// A URL that is called while the process works and can send alerts. Empty: none.
        pub heartbeat_url: Hidden = Hidden::default(),
        /// The interval between heartbeats, in seconds.
        pub heartbeat_every_s: u64 = 60,
    }
}

section! {
    /// Graceful shutdown.
    pub struct StopConfig {
        /// How long requests and pushes in flight may take to finish, in seconds.
        pub grace_s: u64 = 20,
    }
}

impl Default for RetentionConfig {
    fn default() -> Self {
        let RetentionSettings { published_days, attempt_bodies_days, every } = RetentionSettings::default();
        Self { published_days, attempt_bodies_days, every_s: every.as_secs() }
    }
}

impl DatabaseConfig {
    pub fn parsed_schema(&self) -> Result<Option<Schema>, String> {
        let schema = (!self.schema.is_empty()).then(|| self.schema.parse::<Schema>());
        schema.transpose().map_err(|error| format!("database.schema: {error}"))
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
    Document::read(path)?.parse()
}

/// The default configuration as a file.
pub fn reference() -> String {
    toml::to_string(&Config::default()).unwrap_or_default()
}
