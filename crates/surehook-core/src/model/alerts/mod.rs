//! Problems, and the alerts that record them.
//!
//! A check finds a `problem`, which has a kind, a cause and members. `problem/kinds` lists every kind. This file has
//! the stored alert, `problem/page` what a person receives, and `problem/advice` and `runbook` the first steps.
//! `builds` has the facts about missing builds, and `message` puts all of this into words for each channel.
//!
//! A decision that depends on why something failed compares a code from `problem/cause`, and never a text. The outbox's
//! `error` and `store/postgres/error_code`, Git's `stderr` and the forges' `api` classify their failures.

pub mod builds;
pub mod message;
pub mod problem;
pub mod runbook;

use jiff::Timestamp;
use serde::Serialize;
use uuid::Uuid;

use self::problem::Kind;

/// The event type of alerts. Only endpoints that subscribe to it by name receive them.
pub const ALERT_EVENT: &str = "surehook.alert";

/// The event type of further messages about a page's builds. Endpoints of the Slack format get them with their alerts.
pub const FOLLOW_UP_EVENT: &str = "surehook.alert.follow_up";

/// The event type of further messages that a pager's reader needs too. Endpoints of the Slack and PagerDuty formats get
/// them with their alerts.
pub const UPDATE_EVENT: &str = "surehook.alert.update";

/// The prefix of the lanes in which alerts are sent.
pub const ALERT_KEYS: &str = "surehook.alerts/";

/// The URL of PagerDuty's Events API v2.
pub const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";

/// The kind of problem that an alert reports. This enum is frozen; [`kind_names`] also lists newer kinds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertKind {
    /// A node's repository storage is missing or was replaced.
    StorageUnavailable,
    /// A repository's directory is missing, unreadable or was replaced.
    RepositoryUnavailable,
    /// So many refs disappeared at once that an operator must confirm it.
    RepositoryHeld,
    /// Some refs cannot be read; the others are captured.
    RefsUnreadable,
    /// Some refs cannot be recorded; the others are captured.
    RefsSetAside,
    /// An endpoint has dead letters that are neither delivered nor dismissed.
    DeadLetters,
    /// An endpoint returned 410 and is paused.
    EndpointGone,
    /// An endpoint is unavailable and receives only probes.
    CircuitOpen,
    /// A delivery has been pending for too long.
    OldestPending,
    /// Work is due, and no worker is alive.
    WorkersAway,
    /// A worker's heartbeat or one of its loops has stalled.
    WorkerStuck,
    /// Refs of a hosted repository changed without a push.
    Drift,
}

/// All variants, with their names in the database.
pub const KINDS: [(AlertKind, &str); 12] = [
    (AlertKind::StorageUnavailable, "storage_unavailable"),
    (AlertKind::RepositoryUnavailable, "repository_unavailable"),
    (AlertKind::RepositoryHeld, "repository_held"),
    (AlertKind::RefsUnreadable, "refs_unreadable"),
    (AlertKind::RefsSetAside, "refs_set_aside"),
    (AlertKind::DeadLetters, "dead_letters"),
    (AlertKind::EndpointGone, "endpoint_gone"),
    (AlertKind::CircuitOpen, "circuit_open"),
    (AlertKind::OldestPending, "oldest_pending"),
    (AlertKind::WorkersAway, "workers_away"),
    (AlertKind::WorkerStuck, "worker_stuck"),
    (AlertKind::Drift, "drift"),
];

/// The stored names of all alert kinds.
pub fn kind_names() -> impl Iterator<Item = &'static str> {
    Kind::ALL.iter().filter(|kind| kind.severity().is_some() && **kind != Kind::DatabaseAway).map(|kind| kind.name())
}

impl AlertKind {
    /// The stored name.
    pub fn as_str(self) -> &'static str {
        KINDS.iter().find(|(kind, _)| *kind == self).map_or("", |(_, text)| text)
    }

    /// Parses a stored name. Returns `None` for a kind that has no variant.
    pub fn parse(text: &str) -> Option<Self> {
        KINDS.iter().find(|(_, known)| *known == text).map(|(kind, _)| *kind)
    }
}

/// One occurrence of a problem. Serialized with the column names.
#[derive(Clone, Debug, Serialize)]
pub struct Alert {
    /// Identifies this occurrence.
    pub alert_id: Uuid,
    /// One of [`kind_names`].
    pub kind: String,
    /// The id of the affected endpoint, repository, storage or worker.
    pub subject: String,
    /// The subject's name, or empty.
    pub name: String,
    /// A description of the problem.
    pub details: String,
    /// When the problem was detected.
    pub opened_at: Timestamp,
    /// When it was resolved; `None` while it is open.
    pub resolved_at: Option<Timestamp>,
}

impl Alert {
    /// The ordering key of its events.
    pub fn aggregate_id(&self) -> String {
        format!("{ALERT_KEYS}{}/{}", self.kind, self.subject)
    }
}
