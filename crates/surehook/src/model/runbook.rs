//! The severity and first steps for each alert kind. docs/runbook.md has the full procedures.

use super::alert::AlertKind;
use super::remote::RemoteProblem;
pub use crate::compat::in_runbook::*;

/// The urgency of an alert, in PagerDuty's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    /// Pushes or all deliveries have stopped.
    Critical,
    /// Some deliveries have stopped or need an operator.
    Error,
    /// Some deliveries are late, or something unexpected happened.
    Warning,
}

impl Severity {
    /// The name in PagerDuty's API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Error => "error",
            Self::Warning => "warning",
        }
    }
}

/// The severity and first steps for an alert.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Entry {
    /// Its urgency.
    pub severity: Severity,
    /// The first steps to take.
    pub advice: Vec<String>,
}

impl Entry {
    /// Looks up a kind by its stored name, for the subject called `name`. `None` if a newer version added the kind.
    pub fn of(kind: &str, name: &str) -> Option<Self> {
        if let Some(kind) = AlertKind::parse(kind) {
            return Some(Self { severity: severity(kind), advice: advice(kind, name) });
        }
        let problem = RemoteProblem::ALL.into_iter().find(|problem| problem.alert_kind() == kind)?;
        let advice = remote_advice(problem).map(|line| line.replace("{name}", name)).to_vec();
        Some(Self { severity: Severity::Error, advice })
    }
}

/// The severity of a kind.
pub fn severity(kind: AlertKind) -> Severity {
    match kind {
        AlertKind::WorkersAway | AlertKind::StorageUnavailable => Severity::Critical,
        AlertKind::OldestPending
        | AlertKind::CircuitOpen
        | AlertKind::WorkerStuck
        | AlertKind::Drift
        | AlertKind::RefsUnreadable
        | AlertKind::RefsSetAside => Severity::Warning,
        AlertKind::RepositoryUnavailable
        | AlertKind::RepositoryHeld
        | AlertKind::DeadLetters
        | AlertKind::EndpointGone => Severity::Error,
    }
}

/// The first steps to take. `name` is the endpoint or repository that the commands refer to.
pub fn advice(kind: AlertKind, name: &str) -> Vec<String> {
    let lines: &[&str] = match kind {
        AlertKind::StorageUnavailable => &[
            "Check that the volume is mounted. The next scan restores service.",
            "Until then its repositories are not served or captured. Accepted pushes are not lost.",
        ],
        AlertKind::RepositoryUnavailable => &[
            "Show the cause: surehook repo show {name}",
            "Repair the directory. Pushes are rejected until the next scan finds it intact.",
        ],
        AlertKind::RepositoryHeld => &[
            "Show the missing refs: surehook repo show {name}",
            "Restore them, or confirm their deletion: surehook repo confirm {name}",
        ],
        AlertKind::RefsUnreadable => {
            &["Restore the named file, or remove it to delete the ref.", "Other refs are not affected."]
        }
        AlertKind::RefsSetAside => &[
            "Find the cause in the server's error log. Every capture retries these refs; other refs are not affected.",
        ],
        AlertKind::DeadLetters => &[
            "Show the errors: surehook dlq list --endpoint {name}",
            "Fix the receiver, then replay them: surehook dlq replay --endpoint {name}",
            "Dismiss any that a newer push has superseded. The alert resolves when all are delivered or dismissed.",
        ],
        AlertKind::EndpointGone => &[
            "The receiver returned 410 Gone. Check the URL with its owner: surehook endpoint show {name}",
            "If it is still in use: surehook endpoint resume {name}",
            "Otherwise: surehook endpoint remove {name}",
        ],
        AlertKind::CircuitOpen => &[
            "Show the last error: surehook endpoint show {name}",
            "Restore the receiver or correct the URL. It is probed at least once a minute, and delivery resumes in order.",
        ],
        AlertKind::OldestPending => &[
            "Show the cause: surehook endpoint show {name}",
            "If the receiver is down, delivery resumes in order when it recovers.",
        ],
        AlertKind::WorkersAway => {
            &["Restart the server, or start a worker: surehook worker", "Then verify: surehook doctor"]
        }
        AlertKind::WorkerStuck => &[
            "If the worker's /readyz or log shows a database error, fix that; it then resumes on its own.",
            "Otherwise save its log and restart it. Other workers take over its deliveries.",
            "Then verify: surehook doctor",
        ],
        AlertKind::Drift => &[
            "The updates were captured. Find out what writes to the repository directly: surehook event list --repo {name}",
            "If the change was intended, no action is needed: the alert resolves on its own.",
        ],
    };
    lines.iter().map(|line| line.replace("{name}", name)).collect()
}

fn remote_advice(problem: RemoteProblem) -> [&'static str; 2] {
    match problem {
        RemoteProblem::Unreachable => [
            "Show the last error: surehook repo remotes {name}",
            "Polling continues and catches up on its own. Retry now: surehook repo fetch {name}",
        ],
        RemoteProblem::Rejected => [
            "Show the cause: surehook repo remotes {name}",
            "Correct the URL or credentials, for example: surehook repo set-remote {name} --token-file FILE",
        ],
        RemoteProblem::RefsMissing => [
            "Check the upstream repository. If the refs return, the alert resolves without any deletion.",
            "If they were deleted on purpose: surehook repo fetch {name} --prune",
        ],
    }
}

/// The alert kind for an unavailable database. It cannot be stored, so only the watchdog sends it.
pub const DATABASE_UNAVAILABLE: &str = "database_away";

/// The first steps to take when the database is unavailable.
pub fn database_unavailable() -> Vec<String> {
    vec![
        "Check that PostgreSQL is running, reachable and has disk space, and read its log.".into(),
        "Pushes are rejected and deliveries wait, but nothing is lost. For details: surehook doctor".into(),
    ]
}

/// Loops that make progress every few seconds in a healthy process.
pub const FREQUENT_LOOPS: [&str; 5] = ["claims", "recorder", "heartbeat", "watch", "runtime"];

/// A link to the kind's section of the runbook at the URL `base`, or of the manual if `base` is empty.
pub fn link(base: &str, kind: AlertKind) -> String {
    link_to(base, kind.as_str())
}

/// Like [`link`], for a section name.
pub(crate) fn link_to(base: &str, section: &str) -> String {
    let base = base.trim();
    let base = if base.is_empty() { "docs/operating.md" } else { base };
    format!("{base}#{section}")
}
