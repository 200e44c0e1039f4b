//! A [`TestApp`] with this crate's routes.

use surehook_test_app::TestApp;
use surehook_web::WebState;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// An empty installation that serves the API, the dashboard and inbound hooks.
pub(crate) async fn test_app() -> TestApp {
    with_routes(TestApp::new().await)
}

pub(crate) fn with_routes(test: TestApp) -> TestApp {
    test.with_router(|app| {
        surehook_web::router(WebState::new(app, String::new(), TaskTracker::new(), CancellationToken::new()))
    })
}
