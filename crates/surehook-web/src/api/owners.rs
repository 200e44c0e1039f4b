//! `/owners`: the customers of an application.

use surehook_app::endpoints::owners::{self, ErasedOwner};

use super::extract::{Admin, NoFilter, Path, Query};
use super::{Reply, ok};

define_routes!(erase);

/// Erase an owner's endpoints, tokens, log and payloads
///
/// An owner's events are those whose aggregate name begins with `OWNER/`. This cannot be undone, and may be repeated.
#[utoipa::path(delete, path = "/owners/{owner}", params(("owner" = String, Path)),
    responses((status = 200, body = ErasedOwner)))]
async fn erase(Admin(app): Admin, Path(owner): Path<String>, _: Query<NoFilter>) -> Reply<ErasedOwner> {
    ok(owners::erase(&app, &owner).await?)
}
