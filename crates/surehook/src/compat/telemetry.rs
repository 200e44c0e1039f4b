//! The released paths under `surehook::telemetry`.

pub mod logs {
    pub use surehook_core::telemetry::logs::{Style, start};
}

pub mod metrics {
    pub use surehook_core::telemetry::metrics::{BUSY_TABLES, CONTENT_TYPE, Counts, Metrics, Retention};
}
