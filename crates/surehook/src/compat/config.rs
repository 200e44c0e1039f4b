//! The released paths under `surehook::config`.

pub use surehook_core::config::{crash_points, default_data_dir, log_filter, node_name, search_path};

pub mod file {
    pub use surehook_core::config::file::{
        AlertsConfig, Config, ConfigError, DatabaseConfig, FollowConfig, GitConfig, HttpConfig, MaintenanceConfig,
        MaintenanceConfig as UpkeepConfig, MetricsConfig, OutboundConfig, PoolerKind, RetentionConfig, ScanConfig,
        StopConfig, WatchdogConfig, WorkerConfig, read, reference,
    };
}
