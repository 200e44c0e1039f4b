//! `/builds`: the builds that endpoints expect.

use surehook_app::Page;
use surehook_app::builds::{self, DismissBuilds, DismissedBuilds, ForgetExcuses, ForgottenExcuses};
use surehook_app::pushes::build_list::{self, BuildQuery, ExpectedBuildView};

use super::extract::{Admin, Body, Paged};
use super::{Reply, ok};

define_routes!(list, dismiss, forget);

/// List expected builds, most recently delivered first
#[utoipa::path(get, path = "/builds", params(Paged<BuildQuery>),
    responses((status = 200, body = Page<ExpectedBuildView>)))]
async fn list(Admin(app): Admin, Paged(query, page): Paged<BuildQuery>) -> Reply<Page<ExpectedBuildView>> {
    ok(build_list::list_with_outcomes(&app, query, page).await?)
}

/// Dismiss an endpoint's missing builds
#[utoipa::path(post, path = "/builds/dismiss", request_body = DismissBuilds,
    responses((status = 200, body = DismissedBuilds)))]
async fn dismiss(Admin(app): Admin, Body(request): Body<DismissBuilds>) -> Reply<DismissedBuilds> {
    ok(builds::dismiss(&app, request).await?)
}

/// Forget which updates an endpoint's CI server does not build
#[utoipa::path(post, path = "/builds/forget", request_body = ForgetExcuses,
    responses((status = 200, body = ForgottenExcuses)))]
async fn forget(Admin(app): Admin, Body(request): Body<ForgetExcuses>) -> Reply<ForgottenExcuses> {
    ok(builds::forget(&app, request).await?)
}
