//! Lists, search, statistics and the feed, on the history that the list benchmark seeds.

mod attempts;
mod lists;
mod search;

use surehook_outbox::Database;

use crate::world::World;

async fn seeded(deliveries: u32) -> World {
    let world = World::new().await;
    let seed = include_str!("../../../../benches/lists.sql").replace(":deliveries", &deliveries.to_string());
    world.sql.batch_execute(&seed).await.unwrap();
    world.sql.batch_execute("SET jit = off").await.unwrap();
    world
}

fn connect(world: &World) -> Database {
    Database::connect(&world.database_url, "test", 2).unwrap()
}

/// Runs a command whose arguments contain no spaces.
fn command(world: &World, line: &str) -> serde_json::Value {
    world.json(&line.split(' ').collect::<Vec<_>>())
}
