//! Remembers the stages that a class of updates has had in 20 builds in a row.
//!
//! A build passes without a usual stage after one deadline, and the record then soon forgets that stage. A deployment
//! needs a regular one until it is retired, however many builds have lacked it since.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::recorded_update::RecordedUpdate;
use super::retirements::Retirements;
use super::stops::REGULAR_RUNS;

/// For one class. Whoever can report statuses chooses the names.
const STAGES_MAX: usize = 100;

/// By class and stage, the time of the last update that has completed such a row. It is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RegularStages(BTreeMap<String, BTreeMap<String, Timestamp>>);

impl RegularStages {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the stages that are regular as of the newest update of each class. `classes` are those of the record.
    pub(super) fn learn(&mut self, classes: &BTreeMap<String, Vec<RecordedUpdate>>, retirements: &Retirements) {
        for (key, updates) in classes {
            let Some(newest) = updates.last() else { continue };
            let stages = self.0.entry(key.clone()).or_default();
            for stage in newest.stages.iter().filter(|stage| is_regular(stage, updates)) {
                if stages.len() < STAGES_MAX || stages.contains_key(stage) {
                    stages.insert(stage.clone(), newest.pushed_at);
                }
            }
            stages.retain(|stage, last_at| !is_retired(stage, *last_at, retirements));
        }
        self.0.retain(|key, stages| classes.contains_key(key) && !stages.is_empty());
    }

    /// Those of the class with this key that have not been retired since.
    pub(super) fn of(&self, key: &str, retirements: &Retirements) -> Vec<String> {
        let stages = self.0.get(key).into_iter().flatten();
        let due = stages.filter(|(stage, last_at)| !is_retired(stage, **last_at, retirements));
        due.map(|(stage, _)| stage.clone()).collect()
    }

    pub(super) fn times_mut(&mut self) -> impl Iterator<Item = &mut Timestamp> {
        self.0.values_mut().flat_map(BTreeMap::values_mut)
    }
}

/// A build that fails does not reach its later stages, and one of documentation may skip them.
fn is_regular(stage: &str, updates: &[RecordedUpdate]) -> bool {
    let has_stage = |update: &&RecordedUpdate| update.stages.contains(stage);
    let is_telling = |update: &&RecordedUpdate| has_stage(update) || (update.has_passed && !update.is_documentation);
    updates.iter().rev().filter(is_telling).take_while(has_stage).count() >= REGULAR_RUNS
}

fn is_retired(stage: &str, last_at: Timestamp, retirements: &Retirements) -> bool {
    Some(last_at) <= retirements.of(stage, stage)
}
