//! `/storages` and `/workers`: the machines of an installation.

use surehook_app::installation::storages::{self, ForgottenWorkers, StorageView};
use surehook_app::{Page, WithWarnings};

use super::extract::{Admin, NoFilter, Paged, Path};
use super::{Reply, ok};

define_routes!(list, forget, forget_workers);

/// List storages
#[utoipa::path(get, path = "/storages", params(Paged<NoFilter>), responses((status = 200, body = Page<StorageView>)))]
async fn list(Admin(app): Admin, Paged(_, page): Paged<NoFilter>) -> Reply<Page<StorageView>> {
    ok(page.slice(storages::list(&app).await?, |storage| (storage.node.clone(), storage.storage_id))?)
}

/// Forget a lost storage
///
/// Its hosted repositories remain, to be restored or deleted. Fails if a server is serving it.
#[utoipa::path(delete, path = "/storages/{storage}",
    params(("storage" = String, Path, description = "Its id, a prefix of that, or its host.")),
    responses((status = 200, body = WithWarnings<StorageView>)))]
async fn forget(Admin(app): Admin, Path(storage): Path<String>) -> Reply<WithWarnings<StorageView>> {
    ok(storages::forget(&app, &storage).await?)
}

/// Forget lost workers, and resolve their alerts
#[utoipa::path(delete, path = "/workers/{worker}",
    params(("worker" = String, Path, description = "A host, or the id of a worker.")),
    responses((status = 200, body = ForgottenWorkers)))]
async fn forget_workers(Admin(app): Admin, Path(worker): Path<String>) -> Reply<ForgottenWorkers> {
    ok(storages::forget_workers(&app, &worker).await?)
}
