//! The facts about some updates of one ref, as the store gathers them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Bound;

use jiff::SignedDuration;
use uuid::Uuid;

use super::demand::Demand;
use super::deployed::DeployedCommit;
use super::ending::Ending;
use super::sightings::{SharedPush, Sighting};
use super::status::Report;
use super::update::{BuildTarget, PushOrder, Update};

/// They are the same for every endpoint.
#[derive(Clone, Default)]
pub struct BuildFacts {
    /// The updates in question, by event.
    pub own: HashMap<Uuid, Update>,
    /// The updates of the ref from the first of those on, if their commits have statuses.
    pub later: BTreeMap<PushOrder, Update>,
    /// By commit, in the order of their ids.
    pub statuses: HashMap<String, Vec<Report>>,
    /// By commit.
    pub sightings: HashMap<String, Vec<Sighting>>,
    /// By the event of an update in `own` or `later`: it, and the pushes of its commit to other refs at about the same time.
    pub shared: HashMap<Uuid, Vec<SharedPush>>,
    /// The events that ended the ref or pull request. An update after one of them is a new subject.
    pub endings: BTreeMap<PushOrder, Ending>,
    /// The requests to deploy hooks for commits that had passed.
    pub deployed: Vec<DeployedCommit>,
    /// The possible error in the difference between the times of two statuses.
    pub time_error: SignedDuration,
    /// By the event of an update in question, and the endpoint. Without an entry, the head needs a build.
    pub demands: HashMap<(Uuid, Uuid), Demand>,
}

impl BuildFacts {
    /// For an update of which only these statuses of its commit are known.
    pub fn of_update(update: Update, statuses: Vec<Report>) -> Self {
        let statuses = HashMap::from([(update.target.commit_sha.clone(), statuses)]);
        Self { own: HashMap::from([(update.target.event_id, update)]), statuses, ..Self::default() }
    }

    /// The update of one of the targets in question.
    pub fn update(&self, push: &BuildTarget) -> Update {
        self.own.get(&push.event_id).cloned().unwrap_or_else(|| Update::of_target(push.clone()))
    }

    /// Why the scopes or filters of an endpoint demand no build for an event.
    pub fn exemption(&self, event_id: Uuid, endpoint_id: Uuid) -> Option<Ending> {
        match self.demands.get(&(event_id, endpoint_id))? {
            Demand::NoBuild(ending) => Some(*ending),
            Demand::Build { .. } => None,
        }
    }

    /// The first event after a push that has ended its ref or pull request.
    pub(crate) fn next_ending(&self, after: PushOrder) -> Option<(&PushOrder, &Ending)> {
        self.endings.range((Bound::Excluded(after), Bound::Unbounded)).next()
    }

    /// Keeps, of the commits of later updates, only these.
    pub fn limit_to(&mut self, commits: &HashSet<String>) {
        self.later.retain(|_, update| {
            update.inner_commits.retain(|sha| commits.contains(sha));
            commits.contains(&update.target.commit_sha)
        });
    }
}
