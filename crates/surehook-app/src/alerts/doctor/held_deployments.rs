//! Checks that no deployment is held by a build that will not pass by itself, and that nothing else reports.
//! An endpoint has one problem, whose members are the refs.

use surehook_core::model::alerts::problem::{Kind, Member, Problem};
use surehook_runtime::Database;

use super::Finding;
use crate::AppError;
use crate::deployments::sql::{self, StuckDeployment};

pub(super) async fn check(database: &Database) -> Result<Vec<Finding>, AppError> {
    let stuck = sql::stuck(database).await?;
    let by_endpoint = stuck.chunk_by(|one, other| one.endpoint_id == other.endpoint_id);
    Ok(by_endpoint.map(problem).map(Finding::problem).collect())
}

/// `stuck` are those of one endpoint, and at least one.
fn problem(stuck: &[StuckDeployment]) -> Problem {
    let describe = |held: &StuckDeployment| {
        let StuckDeployment { repository, ref_name, commit_sha, detail, .. } = held;
        format!("commit {commit_sha:.7} of {ref_name} in {repository} is not deployed: {detail}")
    };
    let member = |held: &StuckDeployment| {
        let details = (stuck.len() > 1).then(|| describe(held));
        Member { details, ..Member::new(format!("{} {}", held.repository_id, held.ref_name), &held.repository) }
    };

    let first = &stuck[0];
    let details = match stuck.len() {
        1 => describe(first),
        count => format!("{count} deployments are held. For example, {}", describe(first)),
    };
    let members = Vec::from_iter(stuck.iter().map(member));
    Problem::new(Kind::DeploymentHeld, first.endpoint_id, &first.endpoint, details).with_members(members)
}
