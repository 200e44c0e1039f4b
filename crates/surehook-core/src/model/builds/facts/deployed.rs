//! Keeps the statuses that a deployment reports out of the build that it waited for.
//!
//! A hook that reports `deploy/prod` would otherwise be awaited by a script that it runs, and be learned as a stage that
//! the next deployment needs first. A failure stays, because it may be that of a late job of the CI server.

use std::collections::HashMap;

use jiff::Timestamp;
use uuid::Uuid;

use super::sightings::{Sighting, SightingKind};
use super::status::Report;

/// The first request for a push that had passed at an endpoint.
#[derive(Clone, Debug)]
pub struct DeployedCommit {
    pub sha: String,
    pub endpoint_id: Uuid,
    /// The glob by which it had passed.
    pub context: String,
    /// The commit's newest status before the request.
    pub last_status_id: i64,
    pub requested_at: Timestamp,
}

impl DeployedCommit {
    /// Removes the contexts that first reported after the request. Once the commit is pushed again, as for a tag, a new
    /// context can belong to that build, and stays.
    pub(crate) fn remove_own_statuses(&self, reports: &mut Vec<Report>, sightings: &[Sighting]) {
        let is_later_update = |seen: &&Sighting| seen.kind != SightingKind::Present && seen.at > self.requested_at;
        let pushed_again_at = sightings.iter().filter(is_later_update).map(|seen| seen.at).min();

        let mut is_own: HashMap<String, bool> = HashMap::new();
        for Report { status, .. } in reports.iter() {
            let follows_request =
                status.status_id > self.last_status_id && pushed_again_at.is_none_or(|at| status.created_at < at);
            *is_own.entry(status.context.to_lowercase()).or_insert(follows_request) &= !status.has_failed();
        }
        reports.retain(|report| !is_own[&report.status.context.to_lowercase()]);
    }
}
