//! `/audit`: the log of administrative actions.

use surehook_app::Page;
use surehook_app::access::audit::{self, AuditEntry, AuditQuery};

use super::extract::{Admin, Paged};
use super::{Reply, ok};

define_routes!(list);

/// List administrative actions, newest first
#[utoipa::path(get, path = "/audit", params(Paged<AuditQuery>), responses((status = 200, body = Page<AuditEntry>)))]
async fn list(Admin(app): Admin, Paged(query, page): Paged<AuditQuery>) -> Reply<Page<AuditEntry>> {
    ok(audit::list(&app, query, page).await?)
}
