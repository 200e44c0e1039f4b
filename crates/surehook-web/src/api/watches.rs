//! `/watches`: watched directories. Only the local CLI adds one, because that names a path on the server.

use surehook_app::repositories::watches::{self, UnwatchDirectory, UnwatchedDirectory, WatchView};
use surehook_app::{Page, WithWarnings};
use uuid::Uuid;

use super::extract::{Admin, NoFilter, Paged, Path, Query};
use super::{Reply, ok};

define_routes!(list, delete);

/// List watched directories
#[utoipa::path(get, path = "/watches", params(Paged<NoFilter>), responses((status = 200, body = Page<WatchView>)))]
async fn list(Admin(app): Admin, Paged(_, page): Paged<NoFilter>) -> Reply<Page<WatchView>> {
    ok(page.slice(watches::list(&app).await?, |watch| (watch.path.clone(), watch.storage_id))?)
}

/// Stop watching a directory and detach its repositories
#[utoipa::path(delete, path = "/watches/{id}",
    params(("id" = Uuid, Path, description = "The `watch_id`."), Query<UnwatchDirectory>),
    responses((status = 200, body = WithWarnings<UnwatchedDirectory>)))]
async fn delete(
    Admin(app): Admin,
    Path(id): Path<Uuid>,
    Query(request): Query<UnwatchDirectory>,
) -> Reply<WithWarnings<UnwatchedDirectory>> {
    ok(watches::unwatch(&app, &id.to_string(), request).await?)
}
