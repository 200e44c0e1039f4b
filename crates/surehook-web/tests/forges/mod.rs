//! Forge connections, with their inbound hooks and alerts, against the mock of each forge.

mod access;
mod alerts;
mod app_setup;
mod apps;
mod budget;
mod first_fetches;
mod hooks;
mod lossy_hooks;
mod outdated_pull_requests;
mod poll_requests;
mod pull_requests;
mod pull_schedule;
mod push_hooks;
mod relay;
mod reports;

use surehook_test_app::ForgeSite;
use surehook_testkit::forge::Dialect;

use crate::problems::observed_app;

pub(crate) async fn new_site(dialect: Dialect) -> ForgeSite {
    ForgeSite::new(observed_app().await, dialect).await
}
