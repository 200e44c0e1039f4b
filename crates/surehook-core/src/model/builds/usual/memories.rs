//! Joins what has been learned about the builds of one repository at one endpoint.

use super::excuses::Excuses;
use super::precedent::Precedents;
use super::record::BuildRecord;
use crate::model::builds::policy::BuildPolicy;

/// Each part is stored separately.
#[derive(Clone, Debug, Default)]
pub struct UsualBuilds {
    pub precedents: Precedents,
    /// They concern only overdue builds, and are read only for those.
    pub excuses: Excuses,
    /// Only a survey reads its updates.
    pub record: BuildRecord,
}

impl UsualBuilds {
    /// Keeps those of a repository's precedents that count for an endpoint.
    pub fn new(policy: &BuildPolicy, precedents: Precedents, record: BuildRecord) -> Self {
        let record = record.for_glob(policy.context());
        let mut precedents = precedents.matching(policy.context());
        if policy.chooses_contexts() {
            precedents = record.usual_ci().own_precedents(precedents);
        }
        Self { precedents, excuses: Excuses::default(), record }
    }
}
