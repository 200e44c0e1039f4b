//! Which services build a repository, as its record shows.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::precedent::Precedents;
use super::recorded_update::{RecordedUpdate, recorded_name};
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::status::Report;

/// The share of a recognized CI server is taken over this many updates.
const SHARE_UPDATES: usize = 20;
/// It must have built at least this many of them.
const KNOWN_BUILDS_MIN: usize = 3;

/// What the [record](super::record) of one repository says about proofs. It is stored, so names must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsualCi {
    /// The classes that a recognized CI server usually builds, by [`UpdateClass::to_key`].
    pub(crate) classes: BTreeSet<String>,
    /// The contexts, in lowercase, that an operator has accepted as those of a CI server.
    pub accepted: BTreeSet<String>,
    /// The contexts, in lowercase, that only unrecognized services have reported.
    pub(crate) unrecognized: BTreeSet<String>,
    /// By class, the workflows that all of its latest builds had: the name of each by its id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) workflows: BTreeMap<String, BTreeMap<String, String>>,
    /// By class, the ids of the other services that report beside most builds of the CI server.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) companions: BTreeMap<String, BTreeSet<String>>,
}

impl UsualCi {
    /// Replaces what it says about the class with this key. `updates` are oldest first.
    pub(super) fn learn(&mut self, key: &str, updates: &[RecordedUpdate]) {
        let latest = &updates[updates.len().saturating_sub(SHARE_UPDATES)..];
        let built = Vec::from_iter(latest.iter().filter(|update| update.is_by_ci()));

        self.classes.remove(key);
        self.workflows.remove(key);
        self.companions.remove(key);
        let is_three_quarters = 4 * built.len() >= 3 * latest.len();
        if built.len() < KNOWN_BUILDS_MIN || !is_three_quarters {
            return;
        }
        self.classes.insert(key.to_owned());

        let workflows = common_workflows(&built);
        if !workflows.is_empty() {
            self.workflows.insert(key.to_owned(), workflows);
        }
        let companions = companions(&built);
        if !companions.is_empty() {
            self.companions.insert(key.to_owned(), companions);
        }
    }

    /// Whether the service behind this status also reports on most of the updates that the CI server builds.
    pub(crate) fn is_companion(&self, class: &UpdateClass, report: &Report) -> bool {
        self.companions.get(&class.to_key()).is_some_and(|ids| ids.contains(&recorded_name(&report.workflow().id)))
    }

    pub(crate) fn builds(&self, class: &UpdateClass) -> bool {
        self.classes.contains(&class.to_key())
    }

    pub(crate) fn has_reported(&self, report: &Report) -> bool {
        report.is_recognized() || self.is_accepted(report)
    }

    pub(crate) fn is_accepted(&self, report: &Report) -> bool {
        self.accepted.contains(&report.status.context.to_lowercase())
    }

    /// Whether the status is of another service than the CI server that usually builds the class.
    pub(crate) fn is_bystander(&self, class: &UpdateClass, report: &Report) -> bool {
        self.builds(class) && !self.has_reported(report)
    }

    /// Removes the precedents of bystanders. A review bot also reports on the changes that the CI server skips.
    pub fn own_precedents(&self, mut precedents: Precedents) -> Precedents {
        precedents.0.retain(|(class, context)| {
            let needs_ci = match class.without_documentation() {
                UpdateClass::BranchWithPullRequest => !self.classes.is_empty(),
                class => self.builds(class),
            };
            !needs_ci || !self.unrecognized.contains(context) || self.accepted.contains(context)
        });
        precedents
    }
}

fn common_workflows(built: &[&RecordedUpdate]) -> BTreeMap<String, String> {
    let complete = Vec::from_iter(built.iter().filter(|update| update.is_conclusive && !update.is_documentation));
    let Some(newest) = complete.last().filter(|_| complete.len() >= KNOWN_BUILDS_MIN) else { return BTreeMap::new() };

    let mut common = newest.workflows.clone();
    common.retain(|id, _| complete.iter().all(|update| update.workflows.contains_key(id)));
    common
}

pub(super) fn companions(built: &[&RecordedUpdate]) -> BTreeSet<String> {
    let others = Vec::from_iter(built.iter().filter_map(|update| update.others.as_ref()));
    let is_beside_most = |id: &&String| 2 * others.iter().filter(|ids| ids.contains_key(*id)).count() > others.len();
    others.iter().flat_map(|ids| ids.keys()).filter(is_beside_most).cloned().collect()
}
