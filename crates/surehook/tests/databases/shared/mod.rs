//! surehook inside an application's database: schemas, privileges, migrations and copies.

mod clones;
mod copies;
mod default_privileges;
mod migrations;
mod ownership;
mod partition_grants;
mod privileges;
mod refused_copies;
mod row_security;
mod schemas;

use surehook_outbox::store::installation::migrate::OUTBOX;
use surehook_runtime::Database;
use surehook_runtime::migrate::migrate;
use surehook_testkit::postgres::{self, Client};
use surehook_testkit::receiver::Receiver;

use super::exits;
use crate::world::World;

const OBJECTS_IN_PUBLIC: &str = "SELECT (SELECT count(*) FROM pg_class WHERE relnamespace = 'public'::regnamespace)
                                      + (SELECT count(*) FROM pg_proc WHERE pronamespace = 'public'::regnamespace)";

/// A world with an empty database, whose commands use this schema.
async fn empty_world(schema: Option<&str>) -> World {
    let mut world = World::new().await;
    world.database = postgres::empty_database().await;
    (world.database_url, world.sql) = (world.database.url().to_owned(), world.database.client().await);
    world.environment.extend(schema.map(|schema| ("SUREHOOK_SCHEMA", schema.into())));
    world
}

/// Installs the outbox of the first release.
async fn install_release(url: &str) {
    let database = Database::connect(url, "test", 1).unwrap();
    let released = OUTBOX.iter().take_while(|migration| migration.name < "20261224").count();
    migrate(&database, "outbox", &OUTBOX[..released]).await.unwrap();
    database.close().await;
}

/// Installs an outbox with the migrations before this one.
async fn world_before(world: World, migration: &str) -> World {
    let database = Database::connect(&world.database_url, "test", 1).unwrap();
    let count = OUTBOX.iter().position(|other| other.name == migration).unwrap();
    migrate(&database, "outbox", &OUTBOX[..count]).await.unwrap();
    database.close().await;
    world
}

/// Stores one event for each of two customers, and returns their partition.
async fn add_events(world: &World) -> String {
    let add =
        "INSERT INTO endpoints (name, url, secret, state) VALUES ('ci', 'http://127.0.0.1:9/', 's3cret', 'paused');
               SELECT outbox_enqueue('T', 'acme', '1'), outbox_enqueue('T', 'other', '2')";
    execute(world, add).await;
    world.sql.query_one("SELECT DISTINCT tableoid::regclass::text FROM outbox_events", &[]).await.unwrap().get(0)
}

/// The findings of `doctor` that mention a text, the worst first.
fn findings(world: &World, text: &str) -> Vec<serde_json::Value> {
    let report = world.command(&world.database_url, &["doctor", "--json"]).output().unwrap().stdout;
    let report: serde_json::Value = serde_json::from_slice(&report).unwrap();
    let mut findings = report["findings"].as_array().unwrap().clone();
    findings.retain(|finding| finding["found"].as_str().unwrap().contains(text));
    findings.sort_by_key(|finding| finding["result"] == "ok");
    findings
}

#[track_caller]
fn run(world: &World, code: i32, arguments: &[&str]) -> String {
    exits(code, world.command(&world.database_url, arguments).current_dir(world.data()))
}

async fn execute(world: &World, sql: &str) {
    world.sql.batch_execute(sql).await.expect(sql);
}

/// Adds an endpoint for all events.
async fn subscribe(world: &World) -> Receiver {
    let receiver = Receiver::accepting().await;
    world.endpoint("all", "*", &receiver.url("/"), &[]);
    receiver
}

/// Creates a role and returns its name, which is unique in the shared cluster. `ROLE` in `grants` stands for that name.
async fn create_role(world: &World, label: &str, grants: &str) -> String {
    let name = format!("{}_{label}", world.database.name());
    execute(world, &format!("CREATE ROLE {name} LOGIN; {}", grants.replace("ROLE", &name))).await;
    name
}

fn url_as(world: &World, role: &str) -> String {
    format!("{} user={role}", world.database.url())
}

async fn connect_as(world: &World, role: &str) -> Client {
    postgres::connect(&url_as(world, role)).await
}

async fn assert_denied(client: &Client, sql: &str) {
    let error = client.batch_execute(sql).await.expect_err(sql);
    assert_eq!(error.code().unwrap().code(), "42501", "{sql}: {error:?}");
}
