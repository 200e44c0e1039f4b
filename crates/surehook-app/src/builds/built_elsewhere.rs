//! The advice for a missing build whose commit was built for another ref, as by GitHub's merge queue.

use surehook_core::model::builds::Policy;
use surehook_outbox::store::monitoring::endpoint_checks::BuildDeadline;
use surehook_runtime::{Database, DatabaseError};

use super::label;
use super::sql::expected::ExpectedBuild;
use super::sql::facts;

/// A sentence without a final period, with the command that makes the other build count.
/// `None` if the build would still be missing after that command.
pub(super) async fn advice(
    database: &Database,
    deadline: &BuildDeadline,
    build: &ExpectedBuild,
) -> Result<Option<String>, DatabaseError> {
    if deadline.shares_builds || build.expectation.started_at.is_some() {
        return Ok(None);
    }

    let per_commit = Policy { shares_builds: true, ..Policy::of(deadline) };
    let labeled = label(database, facts::read_own(database, &[&build.push]).await?, per_commit).await?;
    if labeled.coverage(&build.push).status.is_none() {
        return Ok(None);
    }

    Ok(Some(format!(
        "If the CI builds each commit only once, as with a merge queue, run \
         `surehook endpoint set {} --expect-build-per commit`",
        deadline.name
    )))
}
