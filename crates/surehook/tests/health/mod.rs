//! Problems appear, and clear again, in `doctor`, alerts, the dashboard and the metrics.

mod cases;
mod dependencies;
mod embedded;
mod endpoints;
mod ordinary;
mod process;
mod public_url;
mod self_check;
mod site;
mod sources;
pub(crate) mod support;
mod table;
mod watchdog;
mod watches;
