//! A [`TestApp`] with this crate's routes.

use surehook_test_app::TestApp;
use surehook_web::WebState;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// An empty installation that serves the API, the dashboard and inbound hooks.
pub(crate) async fn test_app() -> TestApp {
    TestApp::new().await.with_router(|app| {
        surehook_web::router(WebState::new(app, String::new(), TaskTracker::new(), CancellationToken::new()))
    })
}
