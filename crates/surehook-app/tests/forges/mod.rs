//! Forge connections, against the mock of each forge.

mod absences;
mod catching_up;
mod first_pushes;
mod identities;
mod lifecycle;
mod listings;
mod transfers;
mod waiting_pushes;

use surehook_test_app::{ForgeSite, TestApp};
use surehook_testkit::forge::Dialect;

pub(crate) async fn new_site(dialect: Dialect) -> ForgeSite {
    ForgeSite::new(TestApp::new().await, dialect).await
}
