//! `/overview` and `/statistics`: the current state and the recent history.

use surehook_app::alerts::overview::{self, Overview};
use surehook_app::deliveries::statistics::{self, Statistics, StatisticsQuery};

use super::extract::{Admin, Query};
use super::{Reply, ok};

define_routes!(summarize, show);

/// Show the open alerts, the backlog and each endpoint's health
#[utoipa::path(get, path = "/overview", responses((status = 200, body = Overview)))]
async fn summarize(Admin(app): Admin) -> Reply<Overview> {
    ok(overview::show(&app).await?)
}

/// Show outcomes, response times and the backlog over time, and builds by repository
#[utoipa::path(get, path = "/statistics", params(Query<StatisticsQuery>), responses((status = 200, body = Statistics)))]
async fn show(Admin(app): Admin, Query(query): Query<StatisticsQuery>) -> Reply<Statistics> {
    ok(statistics::show(&app, query).await?)
}
