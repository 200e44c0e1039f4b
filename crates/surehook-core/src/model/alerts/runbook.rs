//! Looks up the severity and first steps of an alert by its kind. docs/runbook.md has the full procedures.

use super::problem::Kind;
pub use super::problem::Severity;

/// The severity and first steps for an alert.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Its urgency.
    pub severity: Severity,
    /// The first steps to take.
    pub advice: Vec<String>,
}

impl Entry {
    /// Looks up a kind by its stored name, for the subject called `name`. `None` if a newer version added the kind.
    pub fn of(kind: &str, name: &str) -> Option<Self> {
        let kind = Kind::parse(kind)?;
        Some(Self { severity: kind.severity()?, advice: kind.advice(name) })
    }
}

/// Loops that make progress every few seconds in a healthy process.
pub const FREQUENT_LOOPS: [&str; 5] = ["claims", "recorder", "heartbeat", "watch", "runtime"];

/// A link to a section of the runbook at the URL `base`, or of the manual if `base` is empty.
pub fn link_to(base: &str, section: &str) -> String {
    let base = base.trim();
    let base = if base.is_empty() { "docs/runbook.md" } else { base };
    format!("{base}#{section}")
}
