//! The facts behind metrics, health checks and alerts.
//!
//! - Metrics: `gauges` for the whole outbox, and `endpoint_gauges`.
//! - Alerts: `monitor` finds the current problems, `failures` groups undelivered webhooks by cause, `receivers`
//!   describes their receivers, `alert_endpoints` lists where alerts go, and `pending_alerts` skips the stale ones.
//! - Health checks: `diagnostics` for the whole outbox, `endpoint_checks` and `selections` for endpoints, and
//!   `aggregate_backlogs` for repositories.
//! - `work` says when an idle loop has something to do.
//! - `rehearsal` runs a delivery in a transaction that is rolled back.

pub mod aggregate_backlogs;
pub mod alert_endpoints;
pub mod diagnostics;
pub mod endpoint_checks;
pub mod endpoint_gauges;
pub mod failures;
pub mod gauges;
pub mod monitor;
pub mod pending_alerts;
pub mod receivers;
pub mod rehearsal;
pub mod selections;
pub mod work;
