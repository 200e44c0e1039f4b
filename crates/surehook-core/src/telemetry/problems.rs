//! The gauge of current problems.

use prometheus::{Encoder as _, Registry, Result, TextEncoder};

use super::family::gauge_vec;
use crate::model::alerts::problem::{Kind, Problem};

/// Appends the gauge to a metrics page, given the open alerts per kind and the problems that this process has detected.
pub fn append_to(mut page: Vec<u8>, open: &[(&str, i64)], local: &[Problem]) -> Result<Vec<u8>> {
    let registry = Registry::new();
    let help = "Current problems: open alerts and notices.";
    let gauge = gauge_vec(&registry, "surehook_problems", help, &["kind", "severity"])?;
    // There are no metrics while the database is unavailable.
    for kind in Kind::ALL.iter().filter(|kind| **kind != Kind::DatabaseAway) {
        let alerts = open.iter().find(|(name, _)| *name == kind.name()).map_or(0, |(_, count)| *count);
        // A problem has no alert if it is a notice, or if the database cannot be written.
        let detected = local.iter().map(|problem| i64::from(problem.kind == *kind)).sum();
        gauge.with_label_values(&[kind.name(), kind.severity_name()]).set(alerts.max(detected));
    }
    TextEncoder::new().encode(&registry.gather(), &mut page)?;
    Ok(page)
}
