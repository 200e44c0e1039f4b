//! Dismisses missing builds and stopped workflows, and lets an operator correct what an endpoint has learned.

use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_core::model::alerts::problem::Kind;
use surehook_core::model::builds::keys::MissedUpdate;
use surehook_core::model::builds::record::BuildRecord;
use surehook_core::model::builds::{BuildPolicy, ExpectationState};
use surehook_outbox::model::endpoint::Endpoint;
use surehook_store::alerts;
use surehook_store::endpoints::build_policies;
use utoipa::ToSchema;
use uuid::Uuid;

use super::read_labeled;
use super::recording::reconsider;
use super::sql::expected::{self, ExpectedBuild};
use super::sql::{debts, excuses, keys, missing, records, unbuilt_heads};
use crate::lookup::filters;
use crate::wording::count;
use crate::{App, AppError, endpoints, time};

/// Selects the missing builds to dismiss.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DismissBuilds {
    /// An endpoint's name or id.
    pub endpoint: String,
    /// Only the build of this push, or the unbuilt head with this `head_id`. At an endpoint that sends `if-passed`, it
    /// also releases the checks that this push owes.
    pub event_id: Option<Uuid>,
    /// Also expect no builds of the build's `similar_updates`. It needs `event_id`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remember: bool,
    /// With `remember`, do so even if other contexts have reported in place of the usual CI server. By default, those are
    /// accepted as a CI server instead.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub similar: bool,
    /// Accept the workflows that have stopped, and dismiss no build. It excludes `event_id` and `remember`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// With `stopped`, only the repository with this name, including the workflows that its unconfirmed builds lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
}

/// The result of dismissing missing builds.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DismissedBuilds {
    pub dismissed: i64,
    /// The endpoint's builds that are still missing.
    pub remaining: i64,
    /// With `remember`, the updates that now need no build, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remembered: Option<String>,
    /// With `stopped`, the number of repositories whose stopped workflows are no longer expected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accepted_repositories: Option<i64>,
    /// Present if the push had checks that did not succeed. They no longer hold later deployments.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub released: Option<bool>,
}

/// Selects the `excused_updates` that need builds again.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgetExcuses {
    /// An endpoint's name or id.
    pub endpoint: String,
    /// Only those of the repository with this name.
    pub repository: Option<String>,
}

/// The result of forgetting which updates are not built.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ForgottenExcuses {
    /// The entries that the endpoint's `excused_updates` has lost.
    pub forgotten: i64,
}

impl DismissedBuilds {
    /// What was done, for people.
    pub fn summary(&self) -> String {
        if let Some(repositories) = self.accepted_repositories {
            return format!("Accepted the stopped workflows of {}.", count(repositories, "repository", "repositories"));
        }
        let mut dismissed = format!("Dismissed {}.", count(self.dismissed, "missing build", "missing builds"));
        if self.released.is_some() {
            let released = "The checks of that push no longer hold later deployments.";
            dismissed = if self.dismissed == 0 { released.to_owned() } else { format!("{dismissed} {released}") };
        }
        match &self.remembered {
            Some(updates) => format!("{dismissed} Its repository no longer alerts about {updates}."),
            None => dismissed,
        }
    }
}

impl ForgottenExcuses {
    /// What was done, for people.
    pub fn summary(&self) -> String {
        format!("Forgot {} of unbuilt updates.", count(self.forgotten, "kind", "kinds"))
    }
}

/// Stops waiting for missing builds. An alert resolves when none of its builds remains. Idempotent.
pub async fn dismiss(app: &App, request: DismissBuilds) -> Result<DismissedBuilds, AppError> {
    let change = async {
        let endpoint = endpoints::find(app, &request.endpoint).await?;
        let endpoint_id = endpoint.endpoint_id;
        if request.stopped || request.repository.is_some() {
            return accept_stopped_workflows(app, &endpoint, &request).await;
        }

        let mut remembered = None;
        if request.remember {
            remembered = Some(remember(app, &endpoint, &request).await?);
        }

        let (builds, builds_left) = expected::dismiss(&app.database, endpoint_id, request.event_id).await?;
        let (heads, heads_left) = unbuilt_heads::dismiss(&app.database, endpoint_id, request.event_id).await?;
        let (dismissed, remaining) = (builds + heads, builds_left + heads_left);
        if remaining == 0 {
            alerts::clear(&app.database.session().await?, Kind::BuildMissing, &endpoint_id.to_string()).await?;
        }

        let mut released = None;
        if let Some(event_id) = request.event_id
            && debts::release(&app.database, endpoint_id, event_id).await?
        {
            debts::reconsider_holds(&app.database, endpoint_id).await?;
            released = Some(true);
        }
        Ok::<_, AppError>(DismissedBuilds { dismissed, remaining, remembered, accepted_repositories: None, released })
    };
    let mut details = json!({ "event_id": request.event_id, "remember": request.remember });
    if request.similar {
        details["similar"] = json!(true);
    }
    if request.stopped {
        details["stopped"] = json!(true);
        details["repository"] = json!(request.repository);
    }
    app.audited("build.dismiss", &request.endpoint, details, change).await
}

/// Forgets which updates the CI server does not build, so that later ones need builds again. Idempotent.
pub async fn forget(app: &App, request: ForgetExcuses) -> Result<ForgottenExcuses, AppError> {
    let change = async {
        let endpoint_id = endpoints::find(app, &request.endpoint).await?.endpoint_id;
        let repository_id = selected_repository(app, request.repository.as_deref()).await?;

        let mut forgotten = excuses::forget(&app.database, endpoint_id, repository_id).await?;
        let accepted = records::with_accepted_contexts(&app.database.session().await?, endpoint_id).await?;
        for summary in accepted.iter().filter(|summary| repository_id.is_none_or(|id| id == summary.repository_id)) {
            let key = (endpoint_id, summary.repository_id);
            records::change(&app.database, key, summary.record.glob(), BuildRecord::forget_accepted).await?;
            forgotten += 1;
        }
        Ok::<_, AppError>(ForgottenExcuses { forgotten })
    };
    app.audited("build.forget", &request.endpoint, json!({ "repository": request.repository }), change).await
}

/// Whether to suggest `remember` for a build whose keys are stored.
pub(crate) fn offers_remembering(build: &ExpectedBuild, policy: &BuildPolicy) -> bool {
    policy.expects_only_usual()
        && build.expectation.state == ExpectationState::Missing
        && build.expectation.started_at.is_none()
}

async fn selected_repository(app: &App, name: Option<&str>) -> Result<Option<Uuid>, AppError> {
    match name {
        Some(name) => Ok(Some(filters::repository_id(app, name).await?)),
        None => Ok(None),
    }
}

/// The deadline of an endpoint, as a list that is empty if it has none.
async fn policies_of(app: &App, endpoint_id: Uuid) -> Result<Vec<BuildPolicy>, AppError> {
    let mut policies = build_policies::in_force(&app.database).await?;
    policies.retain(|policy| policy.endpoint_id == endpoint_id);
    Ok(policies)
}

async fn accept_stopped_workflows(
    app: &App,
    endpoint: &Endpoint,
    request: &DismissBuilds,
) -> Result<DismissedBuilds, AppError> {
    if !request.stopped || request.remember || request.event_id.is_some() {
        return Err(AppError::invalid("Choose either stopped workflows, optionally of one repository, or builds.")
            .hint("To dismiss one missing build, give its event without a repository."));
    }
    let endpoint_id = endpoint.endpoint_id;
    let repository_id = selected_repository(app, request.repository.as_deref()).await?;

    let policies = policies_of(app, endpoint_id).await?;
    let found = records::with_stopped_workflows(&app.database.session().await?, &[endpoint_id]).await?;
    // In a repository that is named, a workflow may have left a build unconfirmed before it counts as stopped.
    let selected = match repository_id {
        Some(id) => vec![id],
        None => found.iter().map(|summary| summary.repository_id).collect(),
    };
    let mut accepted = 0;
    if let Some(policy) = policies.first() {
        for &id in &selected {
            records::change(&app.database, (endpoint_id, id), policy.context(), BuildRecord::retire).await?;
            accepted += 1;
        }
        debts::reconsider_holds(&app.database, endpoint_id).await?;
    }

    let session = app.database.session().await?;
    if found.iter().all(|summary| selected.contains(&summary.repository_id)) {
        alerts::clear(&session, Kind::WorkflowStopped, &endpoint_id.to_string()).await?;
    }
    let remaining = missing::list(&session, &policies).await?.iter().map(|misses| misses.builds).sum();
    Ok(DismissedBuilds {
        dismissed: 0,
        remaining,
        remembered: None,
        accepted_repositories: Some(accepted),
        released: None,
    })
}

/// Excuses the keys of a missed build, or accepts the contexts that have reported in place of the usual CI server.
/// Returns the description of the updates that then open no alert.
async fn remember(app: &App, endpoint: &Endpoint, request: &DismissBuilds) -> Result<String, AppError> {
    let name = &endpoint.name;
    let list_builds = format!("List them with: surehook build list --state missing --endpoint {name}");
    let refusal = |reason: &str| {
        AppError::conflict(format!("The build cannot be remembered, because {reason}."))
            .hint("Dismiss it without remembering it.")
    };

    let Some(event_id) = request.event_id else {
        return Err(AppError::invalid("Choose one missing build to remember.").hint(list_builds));
    };
    if !unbuilt_heads::with_ids(&app.database, &[event_id]).await?.is_empty() {
        return Err(refusal("its push was not recorded"));
    }
    let Some(build) = expected::find(&app.database, endpoint.endpoint_id, event_id).await? else {
        return Err(
            AppError::not_found(format!("Endpoint {name} expects no build of event {event_id}.")).hint(list_builds)
        );
    };
    if !build_policies::load(&app.database.session().await?, endpoint.endpoint_id).await?.expects_only_usual() {
        return Err(refusal(&format!("endpoint {name} expects all builds, and not only the usual ones")));
    }
    if build.expectation.started_at.is_some() {
        return Err(refusal("the CI server has started it, or a later one"));
    }
    let mut missed = keys::find_missed(&app.database.session().await?, build.push.event_id, build.endpoint_id).await?;
    if request.similar {
        missed = missed.and_then(MissedUpdate::without_contexts);
    }
    let Some(missed) = missed else {
        return Err(refusal("its changed files were not recorded, as for a force push, a fork or a very large change"));
    };

    if missed.unrecognized_contexts.is_empty() {
        let now = time::now(app).await?;
        excuses::change(&app.database, &build, |excuses| excuses.remember(&missed.keys, now)).await?;
    } else {
        Box::pin(accept_contexts(app, &build, &missed.unrecognized_contexts)).await?;
    }
    Ok(missed.describe())
}

/// Accepts contexts as those of a CI server, which also ends the repository's other missing builds that have them.
async fn accept_contexts(app: &App, build: &ExpectedBuild, contexts: &[String]) -> Result<(), AppError> {
    let database = &app.database;
    let Some(policy) = policies_of(app, build.endpoint_id).await?.pop() else { return Ok(()) };
    let key = (build.endpoint_id, build.push.repository_id);
    records::change(database, key, policy.context(), |record, now| record.accept(contexts, now)).await?;

    let now = time::now(app).await?;
    for other in expected::missing_in(database, build.endpoint_id, build.push.repository_id).await? {
        if other.push.event_id != build.push.event_id {
            let labeled = read_labeled(database, &[&other.push], &policy).await?;
            reconsider(database, &other, &labeled, now).await?;
        }
    }
    Ok(())
}
