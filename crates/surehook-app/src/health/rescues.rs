//! Notices that a CI server builds only after rescues, which means that it no longer gets the forge's own webhook.

use std::collections::BTreeSet;

use surehook_core::model::alerts::problem::{Kind, Problem};
use surehook_runtime::{DatabaseError, Sql};
use uuid::Uuid;

use crate::builds::sql::rescues::{self, BuiltCommit};

/// This many rescues in a row are no coincidence.
const RESCUES_MIN: usize = 10;
/// A repository's series of rescues is found if it lies within this many of the endpoint's latest builds.
const BUILDS_READ_MAX: usize = 300;

/// Checks an endpoint that has `--send if-missing`.
pub(crate) async fn check(client: &impl Sql, endpoint_id: Uuid, name: &str) -> Result<Option<Problem>, DatabaseError> {
    let commits = rescues::latest_built_commits(client, endpoint_id, BUILDS_READ_MAX).await?;
    let repositories = Vec::from_iter(affected_repositories(&commits));
    if repositories.is_empty() {
        return Ok(None);
    }
    let details = format!(
        "{RESCUES_MIN} builds in a row needed a rescue at endpoint {name}. \
         The forge's own webhook does not seem to reach the CI server for {}",
        repositories.join(", ")
    );
    Ok(Some(Problem::new(Kind::RescuesRepeated, endpoint_id, name, details)))
}

/// The webhook can be that of the organization or of one repository. `commits` has the newest first.
fn affected_repositories(commits: &[BuiltCommit]) -> BTreeSet<&str> {
    let mut affected = BTreeSet::new();
    if starts_with_rescues(commits.iter()) {
        affected.extend(commits.iter().take(RESCUES_MIN).map(|commit| commit.repository.as_str()));
    }
    for repository in BTreeSet::from_iter(commits.iter().map(|commit| commit.repository.as_str())) {
        if starts_with_rescues(commits.iter().filter(|commit| commit.repository == repository)) {
            affected.insert(repository);
        }
    }
    affected
}

fn starts_with_rescues<'a>(commits: impl Iterator<Item = &'a BuiltCommit>) -> bool {
    commits.take_while(|commit| commit.was_rescued).count() >= RESCUES_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a build of that repository, newest first. A capital letter is a rescue.
    #[test]
    fn ten_rescues_in_a_row_count_for_a_repository_or_for_all() {
        for (builds, expected) in [
            ("AAAAAAAAA", ""),
            ("AAAAAAAAAAa", "a"),
            ("aAAAAAAAAAA", ""),
            ("AAAAAaAAAAA", ""),
            ("bAAAAAbAAAAA", "a"),
            ("AAAAABBBBBc", "ab"),
            ("cAAAAABBBBB", ""),
        ] {
            let commits = Vec::from_iter(builds.chars().map(|letter| BuiltCommit {
                repository: letter.to_ascii_lowercase().to_string(),
                was_rescued: letter.is_uppercase(),
            }));
            assert_eq!(String::from_iter(affected_repositories(&commits)), expected, "{builds}");
        }
    }
}
