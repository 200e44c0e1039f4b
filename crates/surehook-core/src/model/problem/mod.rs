//! The problems that surehook detects. [`Kind`] is the one list behind `doctor`, alerts, the dashboard and the metrics.

mod cause;
pub mod causes;
mod kinds;
mod local;
pub mod paging;

use jiff::Timestamp;

pub use self::cause::Cause;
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

/// A repository or endpoint that a problem affects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id, or its name or path if it has none.
    pub id: String,
    pub name: String,
    /// Replaces the cause of the problem for this member, unless it is unspecified.
    pub cause: Cause,
    /// When it last failed, if that is known.
    pub failed_at: Option<Timestamp>,
    /// When it last worked, if that is known.
    pub worked_at: Option<Timestamp>,
}

impl Member {
    pub fn new(id: impl ToString, name: impl Into<String>) -> Self {
        Self { id: id.to_string(), name: name.into(), cause: Cause::Unspecified, failed_at: None, worked_at: None }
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
    pub cause: Cause,
    /// What it affects. If this is empty, the subject is its only member.
    pub members: Vec<Member>,
}

impl Problem {
    pub fn new(kind: Kind, subject: impl ToString, name: impl Into<String>, details: impl Into<String>) -> Self {
        Self {
            kind,
            subject: subject.to_string(),
            name: name.into(),
            details: details.into(),
            is_tentative: false,
            cause: Cause::Unspecified,
            members: Vec::new(),
        }
    }

    #[must_use]
    pub fn with_cause(self, cause: Cause) -> Self {
        Self { cause, ..self }
    }

    #[must_use]
    pub fn with_members(self, members: impl IntoIterator<Item = Member>) -> Self {
        Self { members: members.into_iter().collect(), ..self }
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
