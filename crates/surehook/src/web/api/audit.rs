//! `/audit`: the log of administrative actions.

use super::extract::{Admin, Paged};
use super::{Reply, ok};
use crate::app::Page;
use crate::app::audit::{self, AuditEntry, AuditQuery};

define_routes!(list);

/// List administrative actions, newest first
#[utoipa::path(get, path = "/audit", params(Paged<AuditQuery>), responses((status = 200, body = Page<AuditEntry>)))]
async fn list(Admin(app): Admin, Paged(query, page): Paged<AuditQuery>) -> Reply<Page<AuditEntry>> {
    ok(audit::list(&app, query, page).await?)
}
