//! The facts behind metrics, health checks and alerts.
//!
//! - Metrics: `gauges` for the whole outbox, and `endpoint_gauges`.
//! - Alerts: `monitor` finds the current problems, `failures` groups undelivered webhooks by cause, `receivers`
//!   describes their receivers, `alert_endpoints` lists where alerts go, and `pending_alerts` skips the stale ones.
//! - Health checks: `diagnostics` for the whole outbox, `endpoint_checks` and `selections` for endpoints, and
//!   `aggregate_backlogs` for repositories.
//! - `work` says when an idle loop has something to do.
//! - `rehearsal` runs a delivery in a transaction that is rolled back.

pub(crate) mod aggregate_backlogs;
pub(crate) mod alert_endpoints;
pub mod diagnostics;
pub(crate) mod endpoint_checks;
pub mod endpoint_gauges;
pub(crate) mod failures;
pub mod gauges;
pub mod monitor;
pub(crate) mod pending_alerts;
pub(crate) mod receivers;
pub(crate) mod rehearsal;
pub(crate) mod selections;
pub(crate) mod work;
