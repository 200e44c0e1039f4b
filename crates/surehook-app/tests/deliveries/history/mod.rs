//! Lists, search, statistics and the feed, on the history that the list benchmark seeds.

mod attempts;
mod lists;
mod search;

use surehook_test_app::TestApp;

async fn seeded(deliveries: u32) -> TestApp {
    let app = TestApp::new().await;
    let seed = include_str!("../../../../../benches/lists.sql").replace(":deliveries", &deliveries.to_string());
    app.execute(&seed).await;
    app.execute("SET jit = off").await;
    app
}
