//! The advice for a missing build whose cause is not a lost webhook.

use surehook_core::model::builds::{BuildPer, BuildPolicy};
use surehook_outbox::model::purpose::Duty;
use surehook_outbox::model::scope::{SCOPES_MAX, Selector};
use surehook_outbox::store::endpoints::endpoint_lists::{self, EndpointColumns};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::endpoints::scopes;

use super::label;
use super::sql::expected::ExpectedBuild;
use super::sql::{facts, statuses};
use crate::wording::shell_quote;

/// The advice for missing builds in repositories that have never had a status, and so may have no CI.
///
/// A sentence without a final period, with the command that excludes a build's repository from its endpoint.
/// `None` if the repository has had a status.
pub(super) async fn without_ci(database: &Database, build: &ExpectedBuild) -> Result<Option<String>, DatabaseError> {
    let repository_id = build.push.repository_id;
    let repository = &build.repository;
    if statuses::has_had_any(database, repository_id).await? {
        return Ok(None);
    }
    let Some(batch) = endpoint_lists::batches(database, &[build.endpoint_id], false).await?.pop() else {
        return Ok(None);
    };
    let found = batch.read(database, EndpointColumns::Subscription).await?;
    let Some(endpoint) = found.first() else { return Ok(None) };
    let names = scopes::repository_names(&database.session().await?, std::slice::from_ref(endpoint)).await?;
    // The command would reject the name of a deleted repository.
    let existing = |id: &str| names.get(id).filter(|(_, exists)| *exists).map(|(name, _)| name.clone());
    let arguments = without(repository, endpoint.scopes.iter().filter_map(|scope| scope.text(existing)).collect());
    let remedy = remedy(&endpoint.name, endpoint.purpose().duty, &arguments);
    Ok(Some(format!("{repository} has never had a status. If it has no CI, {remedy}")))
}

/// Removes a repository from these scopes. Only a glob needs an exclusion for that.
fn without(repository: &str, mut scopes: Vec<String>) -> Vec<String> {
    scopes.retain(|scope| scope != repository);
    if scopes.iter().any(|scope| !scope.starts_with('!') && Selector::is_glob(scope)) {
        scopes.push(format!("!{repository}"));
    }
    scopes
}

fn remedy(endpoint: &str, duty: Duty, scopes: &[String]) -> String {
    let command = format!("surehook endpoint set {}", shell_quote(endpoint));
    if scopes.iter().all(|scope| scope.starts_with('!')) {
        // Such an endpoint cannot exist without an expected status.
        if duty.watches_builds() {
            return format!("remove the endpoint with `surehook endpoint remove {}`", shell_quote(endpoint));
        }
        return format!("expect no builds with `{command} --expect-status none`");
    }
    if scopes.len() > SCOPES_MAX {
        return "exclude it from the endpoint's scopes".into();
    }
    let options = Vec::from_iter(scopes.iter().map(|scope| format!("--repo {}", shell_quote(scope))));
    format!("exclude it with `{command} {}`", options.join(" "))
}

/// The advice for a missing build whose commit was built for another ref, as by GitHub's merge queue.
///
/// A sentence without a final period, with the command that makes the other build count.
/// `None` if the build would still be missing after that command.
pub(super) async fn built_elsewhere(
    database: &Database,
    policy: &BuildPolicy,
    build: &ExpectedBuild,
) -> Result<Option<String>, DatabaseError> {
    if policy.shares_builds() || build.expectation.started_at.is_some() {
        return Ok(None);
    }

    let per_commit = BuildPolicy { expect_build_per: BuildPer::Commit, ..policy.clone() };
    let labeled = label(database, facts::read_own(database, &[&build.push]).await?, per_commit).await?;
    if labeled.coverage(&build.push).status.is_none() {
        return Ok(None);
    }

    Ok(Some(format!(
        "If the CI builds each commit only once, as with a merge queue, run \
         `surehook endpoint set {} --expect-build-per commit`",
        policy.endpoint_name
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_keeps_the_other_scopes() {
        for (scopes, options) in [
            ("acme/*", "--repo 'acme/*' --repo '!acme/handbook'"),
            ("acme/handbook acme/app", "--repo acme/app"),
            ("acme/handbook {a,b}/* !a/old", "--repo '{a,b}/*' --repo '!a/old' --repo '!acme/handbook'"),
            ("acme/handbook", "--expect-status none"),
        ] {
            let text =
                remedy("ci", Duty::Sends, &without("acme/handbook", scopes.split(' ').map(Into::into).collect()));
            assert!(text.ends_with(&format!("`surehook endpoint set ci {options}`")), "{text}");
        }
    }
}
