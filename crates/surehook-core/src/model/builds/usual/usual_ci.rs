//! Which services build a repository, as its record shows.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::precedent::Precedents;
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::status::Report;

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
}

impl UsualCi {
    pub(crate) fn builds(&self, class: &UpdateClass) -> bool {
        self.classes.contains(&class.to_key())
    }

    pub(crate) fn has_reported(&self, report: &Report) -> bool {
        report.is_recognized() || self.accepted.contains(&report.status.context.to_lowercase())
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
