//! The problems that surehook detects. [`Kind`] is the one list behind `doctor`, alerts, the dashboard and the metrics.

pub mod causes;
mod kinds;
mod local;
pub mod paging;

pub use self::kinds::Kind;
pub use self::local::LocalProblems;

/// The subject of the database's problems. All processes use it, so that a pager opens one incident.
pub const DATABASE_SUBJECT: &str = "database";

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

/// A problem that exists now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: Kind,
    /// Identifies what is affected, usually by its id. A subject has at most one problem of each kind. Never empty.
    pub subject: String,
    /// The subject's name in commands, or empty.
    pub name: String,
    /// The observation. Alerts send it to third parties, so it contains no URL, credential or response body.
    pub details: String,
    /// It has not lasted long enough to open an alert, or is ending. It still keeps an open alert from resolving.
    pub is_tentative: bool,
}

impl Problem {
    pub fn new(kind: Kind, subject: impl ToString, name: impl Into<String>, details: impl Into<String>) -> Self {
        Self { kind, subject: subject.to_string(), name: name.into(), details: details.into(), is_tentative: false }
    }

    /// Keeps the problem from opening an alert if an outage of surehook itself can explain it.
    pub fn excuse_delay(&mut self) {
        use Kind::{
            AlertEndpointFailing, CircuitOpen, EndpointFailing, ForgeUnreachable, JobFailed, OldestPending,
            PartitionsMissing, PollsOverdue, RepositoryUnfinished, RetentionFailing, StorageUnserved, WorkerStuck,
            WorkersAway,
        };
        // Each of these compares a stored time with the present.
        self.is_tentative |= matches!(
            self.kind,
            AlertEndpointFailing
                | CircuitOpen
                | EndpointFailing
                | ForgeUnreachable
                | JobFailed
                | OldestPending
                | PartitionsMissing
                | PollsOverdue
                | RepositoryUnfinished
                | RetentionFailing
                | StorageUnserved
                | WorkerStuck
                | WorkersAway
        );
    }

    pub fn database_unwritable(cause: &str) -> Self {
        let details = format!("{cause}; pushes are refused, deliveries wait");
        Self::new(Kind::DatabaseUnwritable, DATABASE_SUBJECT, "", details)
    }
}

impl Kind {
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// The first steps to take, for the subject called `name`.
    pub fn advice(self, name: &str) -> Vec<String> {
        self.remedy().iter().map(|line| line.replace("{name}", name)).collect()
    }

    /// The severity's name, or `notice` for a kind that opens no alert.
    pub fn severity_name(self) -> &'static str {
        self.severity().map_or("notice", Severity::as_str)
    }
}
