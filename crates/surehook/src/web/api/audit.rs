//! `/audit`: the log of administrative actions.

use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::extract::{Admin, Paged};
use super::{Reply, ok};
use crate::app::Page;
use crate::app::audit::{self, AuditEntry, AuditQuery};
use crate::web::WebState;

pub(super) fn routes() -> OpenApiRouter<WebState> {
    OpenApiRouter::new().routes(routes!(list))
}

/// List administrative actions, newest first
#[utoipa::path(get, path = "/audit", params(Paged<AuditQuery>), responses((status = 200, body = Page<AuditEntry>)))]
async fn list(Admin(app): Admin, Paged(query, page): Paged<AuditQuery>) -> Reply<Page<AuditEntry>> {
    ok(audit::list(&app, query, page).await?)
}
