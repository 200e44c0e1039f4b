//! Failing deliveries and dead letters in memory, with the real members, planner and renderers.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use surehook_core::model::alerts::message::{self, Origin, RenderedAlert};

use super::*;
use crate::alerts::members::{self, FAILING_MAX_S};
use crate::alerts::sql::failures::FailureGroup;

/// A push that an endpoint has not accepted.
#[derive(Clone, Debug)]
pub(super) struct Push {
    pub(super) number: u64,
    pub(super) endpoint: &'static str,
    pub(super) repository: String,
    pub(super) branch: &'static str,
    pub(super) cause: Cause,
    pub(super) failed_s: i64,
    pub(super) dead_s: Option<i64>,
}

#[derive(Default)]
pub(super) struct World {
    pub(super) store: Store,
    pub(super) pushes: Vec<Push>,
    /// The problems that have no deliveries here.
    pub(super) others: Vec<OpenProblem>,
}

/// An event for the alert endpoints.
pub(super) struct Sent {
    pub(super) native: Value,
    pub(super) pagerduty: Value,
}

impl Push {
    /// A push to `main` that the endpoint `ci` has begun to reject.
    pub(super) fn failing(number: u64, repository: &str, failed_s: i64) -> Self {
        let repository = repository.to_owned();
        Self { number, endpoint: "ci", repository, branch: "main", cause: Cause::Http(500), failed_s, dead_s: None }
    }

    /// Looks like a hash, and differs for each push.
    fn id(&self) -> Uuid {
        Uuid::new_v5(&Uuid::nil(), &self.number.to_be_bytes())
    }

    pub(super) fn commit(&self) -> String {
        self.id().simple().to_string()[20..27].to_owned()
    }

    /// What the outbox reads for a group of this size, whose latest push this is.
    fn group(&self, size: usize, second: i64) -> FailureGroup {
        let payload = json!({ "ref": format!("refs/heads/{}", self.branch), "after": self.commit() });
        let age_s = at(second).duration_since(at(self.failed_s)).as_secs_f64();
        FailureGroup {
            endpoint_id: id(self.endpoint),
            source: id(&self.repository).to_string(),
            is_repository: true,
            ref_class: Some(if self.branch == "main" { "default_branch" } else { "other" }.into()),
            is_cause_changing: false,
            cause: Some(self.cause.to_string()),
            deliveries: size.try_into().unwrap(),
            delivery_id: self.id(),
            event_type: "RepositoryPushed".into(),
            aggregate_name: self.repository.clone(),
            payload_start: Some(payload.to_string().into_bytes()),
            reason: self.dead_s.map(|_| "max_attempts".into()),
            failed_at: at(self.failed_s),
            tried_at: Some(at(self.dead_s.unwrap_or(second))),
            worked_at: None,
            failing_s: age_s,
            age_s,
            has_later: false,
            is_replaying: false,
            is_paused: false,
            is_partial: false,
        }
    }
}

impl World {
    /// Runs the monitor's check, and returns its events in their order.
    pub(super) fn check(&mut self, second: i64) -> Vec<Sent> {
        let mut problems = self.others.clone();
        let endpoints = std::collections::BTreeSet::from_iter(self.pushes.iter().map(|push| push.endpoint));
        for endpoint in endpoints {
            let pending = self.groups(endpoint, false, second);
            let dead = self.groups(endpoint, true, second);
            let has_lasted = pending.iter().any(|group| group.failing_s >= FAILING_MAX_S);
            for (kind, exists) in [(Kind::EndpointFailing, has_lasted), (Kind::DeadLetters, !dead.is_empty())] {
                if exists {
                    let mut open = open(kind, endpoint, &[]);
                    members::complete(&mut open.problem, &pending, &dead, None, Duration::MAX);
                    problems.push(open);
                }
            }
        }

        let pages = self.store.check(&problems, second);
        let origin = Origin::default();
        let updates = self.store.updates.iter().map(|update| message::updates::render(update, &origin));
        let parse = |body: &[u8]| serde_json::from_slice(body).unwrap();
        let read = |bodies: RenderedAlert| Sent { native: parse(&bodies.native), pagerduty: parse(&bodies.pagerduty) };
        updates.chain(pages.iter().map(|page| message::render(page, &origin))).map(read).collect()
    }

    /// Newest first.
    fn groups(&self, endpoint: &str, is_dead: bool, second: i64) -> Vec<FailureGroup> {
        let mut by_key: BTreeMap<_, Vec<&Push>> = BTreeMap::new();
        for push in self.pushes.iter().filter(|push| push.endpoint == endpoint && push.dead_s.is_some() == is_dead) {
            by_key.entry((&push.repository, push.branch, push.cause)).or_default().push(push);
        }
        let of_pushes = |pushes: &Vec<&Push>| {
            pushes.iter().max_by_key(|push| (push.dead_s, push.number)).unwrap().group(pushes.len(), second)
        };
        let mut groups = Vec::from_iter(by_key.values().map(of_pushes));
        groups.sort_by_key(|group| std::cmp::Reverse(group.failed_at));
        groups
    }
}
