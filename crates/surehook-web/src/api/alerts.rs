//! `/alerts` and `/doctor`: open and resolved alerts, and the health checks.

use surehook_app::Page;
use surehook_app::alerts::doctor::{self, DoctorReport};
use surehook_app::alerts::{self, AlertQuery};
use surehook_app::health::alerts::AlertView;

use super::extract::{Admin, Paged, Path};
use super::{Reply, ok};

define_routes!(list, show, check);

/// List open alerts, oldest first
#[utoipa::path(get, path = "/alerts", params(Paged<AlertQuery>), responses((status = 200, body = Page<AlertView>)))]
async fn list(Admin(app): Admin, Paged(query, page): Paged<AlertQuery>) -> Reply<Page<AlertView>> {
    ok(alerts::list(&app, query, page).await?)
}

/// Show an alert
#[utoipa::path(get, path = "/alerts/{id}",
    params(("id" = String, Path, description = "An alert id, or a kind for its oldest open alert.")),
    responses((status = 200, body = AlertView)))]
async fn show(Admin(app): Admin, Path(id): Path<String>) -> Reply<AlertView> {
    ok(alerts::show(&app, &id).await?)
}

/// Run the health checks in the responding process
#[utoipa::path(get, path = "/doctor", responses((status = 200, body = DoctorReport)))]
async fn check(Admin(app): Admin) -> Reply<DoctorReport> {
    ok(doctor::check(&app).await)
}
