//! The backlog of an endpoint.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::alerts::delivery::EndpointFacts;
use utoipa::ToSchema;

use crate::health::alerts::AlertView;

/// An endpoint's undelivered work.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BacklogView {
    /// Pending deliveries, plus published events that await fan-out.
    pub pending: i64,
    pub oldest_pending_at: Option<Timestamp>,
    /// Lanes with pending deliveries.
    pub(crate) lanes_with_work: i64,
    /// Lanes blocked by a dead letter.
    pub lanes_blocked: i64,
    /// Lanes whose first delivery has failed at least once.
    pub(crate) lanes_failing: i64,
    /// Lanes in which new events wait for a backfill.
    pub lanes_held: i64,
    /// The latest error of a pending delivery.
    pub(crate) last_error: Option<String>,
    pub(crate) last_error_at: Option<Timestamp>,
    /// The earliest scheduled retry.
    pub next_try_at: Option<Timestamp>,
    /// Dead letters awaiting replay or dismissal.
    pub dead_letters: i64,
    /// Those that need no replay, because they are outdated or the endpoint was removed.
    #[serde(default)]
    pub obsolete_letters: i64,
    /// Its open alerts.
    pub alerts: Vec<AlertView>,
}

impl BacklogView {
    pub(super) fn new(backlog: EndpointFacts, alerts: Vec<AlertView>) -> Self {
        Self {
            obsolete_letters: backlog.obsolete_letters(),
            pending: backlog.pending,
            oldest_pending_at: backlog.oldest_pending_at,
            lanes_with_work: backlog.lanes_with_work,
            lanes_blocked: backlog.lanes_blocked,
            lanes_failing: backlog.lanes_failing,
            lanes_held: backlog.lanes_held,
            last_error: backlog.last_error,
            last_error_at: backlog.last_error_at,
            next_try_at: backlog.next_try_at,
            dead_letters: backlog.dead_letters,
            alerts,
        }
    }
}
