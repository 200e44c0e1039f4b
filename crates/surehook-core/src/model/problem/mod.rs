//! The problems that surehook detects. [`Kind`] is the one list behind `doctor`, alerts, the dashboard and the metrics.

mod cause;
mod codes;
mod kinds;
mod local;
pub mod page;
pub mod planner;
pub mod scopes;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::cause::Cause;
pub use self::kinds::Kind;
pub use self::local::LocalProblems;

/// The subject of the database's problems. All processes use it, so that a pager opens one incident.
pub const DATABASE_SUBJECT: &str = "database";

/// Takes the place of the severity for a problem that opens no alert.
pub const NOTICE: &str = "notice";

/// The most members that are stored for a problem, and listed in a page.
pub const MEMBERS_MAX: usize = 1_000;

/// The id with which a subject begins.
pub fn subject_id(subject: &str) -> Option<Uuid> {
    subject.get(..36)?.parse().ok()
}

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

/// A repository or endpoint that a problem affects. A problem can list it once for each cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// Its id, or its name or path if it has none.
    pub id: String,
    pub name: String,
    /// Replaces the cause of the problem for this member, unless it is unspecified.
    #[serde(with = "codes::cause")]
    pub cause: Cause,
    /// When it last failed, if that is known.
    pub failed_at: Option<Timestamp>,
    /// When it last worked before that failure, if that is known.
    pub worked_at: Option<Timestamp>,
    /// Its failure has not lasted long enough for a page, or is ending. It still keeps a page from resolving.
    pub is_tentative: bool,
    /// Replaces the details of the problem in a page about this member.
    pub details: Option<String>,
}

impl Member {
    pub fn new(id: impl ToString, name: impl Into<String>) -> Self {
        Self { id: id.to_string(), name: name.into(), ..Self::default() }
    }

    /// Stands for the members of a problem that are not listed. It sends no page, and keeps those of the problem open.
    pub fn unlisted(subject: impl ToString) -> Self {
        Self { is_tentative: true, ..Self::new(subject, "") }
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

    pub fn database_unwritable(reason: impl Into<super::message::Message>) -> Self {
        let reason = reason.into();
        let details = format!("{reason}; pushes are refused, deliveries wait");
        Self::new(Kind::DatabaseUnwritable, DATABASE_SUBJECT, "", details).with_cause(reason.cause())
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
        self.severity().map_or(NOTICE, Severity::as_str)
    }
}
