//! Dismisses missing builds, and lets an operator correct what an endpoint has learned about unbuilt updates.

use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_core::model::alerts::problem::Kind;
use surehook_core::model::builds::ExpectationState;
use surehook_outbox::internal::endpoints::{BuildDeadline, StoredEndpoint};
use surehook_store::alerts;
use surehook_store::builds::expected::{self, ExpectedBuild};
use surehook_store::builds::{excuses, keys};
use utoipa::ToSchema;
use uuid::Uuid;

use crate::lookup::filters;
use crate::wording::count;
use crate::{App, AppError, endpoints, time};

/// Selects the missing builds to dismiss.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DismissBuilds {
    /// An endpoint's name or id.
    pub endpoint: String,
    /// Only the build of this push.
    pub event_id: Option<Uuid>,
    /// Also expect no builds of the build's `similar_updates`. It needs `event_id`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remember: bool,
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
        let dismissed = format!("Dismissed {}.", count(self.dismissed, "missing build", "missing builds"));
        match &self.remembered {
            Some(updates) => format!("{dismissed} Its repository no longer needs builds of {updates}."),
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
        let mut remembered = None;
        if request.remember {
            remembered = Some(remember(app, &endpoint, request.event_id).await?);
        }

        let (dismissed, remaining) = expected::dismiss(&app.database, endpoint_id, request.event_id).await?;
        if remaining == 0 {
            alerts::clear(&app.database.session().await?, Kind::BuildMissing, &endpoint_id.to_string()).await?;
        }
        Ok::<_, AppError>(DismissedBuilds { dismissed, remaining, remembered })
    };
    let details = json!({ "event_id": request.event_id, "remember": request.remember });
    app.audited("build.dismiss", &request.endpoint, details, change).await
}

/// Forgets which updates the CI server does not build, so that later ones need builds again. Idempotent.
pub async fn forget(app: &App, request: ForgetExcuses) -> Result<ForgottenExcuses, AppError> {
    let change = async {
        let endpoint_id = endpoints::find(app, &request.endpoint).await?.endpoint_id;
        let repository_id = match &request.repository {
            Some(name) => Some(filters::repository_id(app, name).await?),
            None => None,
        };

        let forgotten = excuses::forget(&app.database, endpoint_id, repository_id).await?;
        Ok::<_, AppError>(ForgottenExcuses { forgotten })
    };
    app.audited("build.forget", &request.endpoint, json!({ "repository": request.repository }), change).await
}

/// Whether to suggest `remember` for a build whose keys are stored.
pub(crate) fn offers_remembering(build: &ExpectedBuild, deadline: &BuildDeadline) -> bool {
    deadline.expects_only_usual
        && build.expectation.state == ExpectationState::Missing
        && build.expectation.started_at.is_none()
}

/// Excuses the keys of a missed build, and returns their description.
async fn remember(app: &App, endpoint: &StoredEndpoint, event_id: Option<Uuid>) -> Result<String, AppError> {
    let name = &endpoint.name;
    let list_builds = format!("List them with: surehook build list --state missing --endpoint {name}");
    let refusal = |reason: &str| {
        AppError::conflict(format!("The build cannot be remembered, because {reason}."))
            .hint("Dismiss it without remembering it.")
    };

    let Some(event_id) = event_id else {
        return Err(AppError::invalid("Choose one missing build to remember.").hint(list_builds));
    };
    let Some(build) = expected::find(&app.database, endpoint.endpoint_id, event_id).await? else {
        return Err(
            AppError::not_found(format!("Endpoint {name} expects no build of event {event_id}.")).hint(list_builds)
        );
    };
    if endpoint.settings.expect_builds != "usual" {
        return Err(refusal(&format!("endpoint {name} expects all builds, and not only the usual ones")));
    }
    if build.expectation.started_at.is_some() {
        return Err(refusal("the CI server has started it, or a later one"));
    }
    let Some(keys) = keys::find_missed(&app.database, &build).await? else {
        return Err(refusal("its changed files were not recorded, as for a force push, a fork or a very large change"));
    };

    let now = time::now(app).await?;
    excuses::change(&app.database, &build, |excuses| excuses.remember(&keys, now)).await?;
    Ok(keys.describe())
}
