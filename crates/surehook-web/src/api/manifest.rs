//! `/manifest`: the settings of the whole installation, as TOML.

use surehook_app::manifest::{self, Applied, ApplyManifest, Exported, MANIFEST_BYTES_MAX};

use super::extract::{Admin, Body, NoFilter, Query};
use super::{Reply, ok};

/// Leaves room for JSON's escapes, and for the values of the references.
type ApplyBody = Body<ApplyManifest, { 2 * MANIFEST_BYTES_MAX }>;

define_routes!(export, apply);

/// Export the endpoints, forges, remotes and hosted repositories
#[utoipa::path(get, path = "/manifest", responses((status = 200, body = Exported)))]
async fn export(Admin(app): Admin, _: Query<NoFilter>) -> Reply<Exported> {
    ok(manifest::export(&app).await?)
}

/// Make the installation match a manifest
///
/// An invalid manifest changes nothing. If a change fails after validation, the status is 200 and `error` is set.
/// A request waits up to two minutes for another apply to end, and then gets 409.
#[utoipa::path(post, path = "/manifest/apply", request_body = ApplyManifest, responses((status = 200, body = Applied)))]
async fn apply(Admin(app): Admin, Body(request): ApplyBody) -> Reply<Applied> {
    ok(manifest::apply(&app, request).await?)
}
