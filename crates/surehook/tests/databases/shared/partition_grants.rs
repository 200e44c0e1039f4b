//! Which roles can read a partition directly, where the policies of its table do not apply.

use surehook_outbox::Database;
use surehook_outbox::store::installation::migrate::{OUTBOX, migrate};

use super::{assert_denied, connect_as, create_role, empty_world, execute, run};
use crate::world::World;

const SWEEP: &str = "SELECT outbox_ensure_partitions()";

const GRANT_EVENTS: &str = "GRANT SELECT ON outbox_events TO ROLE";

const LIMIT_TO_ACME: &str = "ALTER TABLE outbox_events ENABLE ROW LEVEL SECURITY;
                             CREATE POLICY customer ON outbox_events USING (aggregate_id = 'acme')";

/// Stores one event for each of two customers, and returns their partition.
async fn add_events(world: &World) -> String {
    let add =
        "INSERT INTO endpoints (name, url, secret, state) VALUES ('ci', 'http://127.0.0.1:9/', 's3cret', 'paused');
               SELECT outbox_enqueue('T', 'acme', '1'), outbox_enqueue('T', 'other', '2')";
    execute(world, add).await;
    world.sql.query_one("SELECT DISTINCT tableoid::regclass::text FROM outbox_events", &[]).await.unwrap().get(0)
}

/// The partitions of a table that a role may read.
async fn readable(world: &World, role: &str, table: &str) -> Vec<String> {
    let sql = "SELECT partition FROM outbox_partitions
                WHERE parent = $2 AND has_table_privilege($1::text::name, partition, 'SELECT')";
    world.sql.query(sql, &[&role, &table]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

async fn assert_reads_only_acme(world: &World, role: &str, partition: &str) {
    let client = connect_as(world, role).await;
    let row = client.query_one("SELECT aggregate_id FROM outbox_events", &[]).await.unwrap();
    assert_eq!(row.get::<_, &str>(0), "acme");
    assert_denied(&client, &format!("TABLE {partition}")).await;
    assert_eq!(readable(world, role, "outbox_events").await, Vec::<String>::new());
}

/// An outbox with the migrations before this one.
async fn world_before(migration: &str) -> World {
    let world = empty_world(None).await;
    let database = Database::connect(&world.database_url, "test", 1).unwrap();
    let count = OUTBOX.iter().position(|other| other.name == migration).unwrap();
    migrate(&database, "outbox", &OUTBOX[..count]).await.unwrap();
    database.close().await;
    world
}

async fn new_world() -> World {
    let world = empty_world(None).await;
    run(&world, 0, &["migrate"]);
    world
}

#[tokio::test]
async fn a_table_with_row_security_shares_no_grant_with_its_partitions() {
    let world = new_world().await;
    let partition = add_events(&world).await;
    let earlier = create_role(&world, "earlier", GRANT_EVENTS).await;
    execute(&world, SWEEP).await;
    assert!(readable(&world, &earlier, "outbox_events").await.contains(&partition));

    execute(&world, LIMIT_TO_ACME).await;
    let later = create_role(&world, "later", GRANT_EVENTS).await;
    execute(&world, "SELECT outbox_ensure_partitions(9)").await;
    assert_reads_only_acme(&world, &earlier, &partition).await;
    assert_reads_only_acme(&world, &later, &partition).await;

    execute(&world, &format!("ALTER TABLE outbox_events DISABLE ROW LEVEL SECURITY; {SWEEP}")).await;
    assert!(readable(&world, &later, "outbox_events").await.contains(&partition));
}

#[tokio::test]
async fn a_role_that_is_exempt_from_row_security_can_read_every_partition() {
    let world = world_before("m0186_partition_grants").await;
    let backup = create_role(&world, "backup", GRANT_EVENTS).await;
    execute(&world, &format!("ALTER ROLE {backup} BYPASSRLS; {LIMIT_TO_ACME}; {SWEEP}")).await;
    let before = readable(&world, &backup, "outbox_events").await.len();

    run(&world, 0, &["migrate"]);
    execute(&world, "SELECT outbox_ensure_partitions(9)").await;
    assert_eq!(readable(&world, &backup, "outbox_events").await.len(), before + 1);

    execute(&world, &format!("ALTER ROLE {backup} NOBYPASSRLS; {SWEEP}")).await;
    assert_eq!(readable(&world, &backup, "outbox_events").await, Vec::<String>::new());
}

#[tokio::test]
async fn a_table_that_is_revoked_right_after_a_grant_on_all_tables_loses_its_partitions() {
    let world = new_world().await;
    let grants = "GRANT SELECT ON ALL TABLES IN SCHEMA public TO ROLE; REVOKE SELECT ON outbox_events FROM ROLE";
    let analyst = create_role(&world, "analyst", grants).await;

    execute(&world, SWEEP).await;
    assert_eq!(readable(&world, &analyst, "outbox_events").await, Vec::<String>::new());
    assert_ne!(readable(&world, &analyst, "outbox_attempts").await, Vec::<String>::new());
}

#[tokio::test]
async fn a_grant_on_one_partition_stays() {
    let world = new_world().await;
    let partition = add_events(&world).await;
    let auditor = create_role(&world, "auditor", &format!("GRANT SELECT ON {partition} TO ROLE")).await;
    let grant_events = GRANT_EVENTS.replace("ROLE", &auditor);

    for change in [
        "SELECT outbox_ensure_partitions(9)".to_owned(),
        format!("{grant_events}; {SWEEP}; REVOKE SELECT ON outbox_events FROM {auditor}"),
        format!("{grant_events}; {SWEEP}; {LIMIT_TO_ACME}"),
        format!("REVOKE SELECT ON {partition} FROM {auditor}; {SWEEP}; GRANT SELECT ON {partition} TO {auditor}"),
    ] {
        execute(&world, &format!("{change}; {SWEEP}")).await;
        assert_eq!(readable(&world, &auditor, "outbox_events").await, [partition.as_str()], "{change}");
    }
}

#[tokio::test]
async fn an_upgrade_removes_the_copies_that_bypass_row_security() {
    let world = world_before("m0186_partition_grants").await;
    let partition = add_events(&world).await;
    let customer = create_role(&world, "customer", "GRANT SELECT ON outbox_events, outbox_bodies TO ROLE").await;
    execute(&world, &format!("{LIMIT_TO_ACME}; {SWEEP}")).await;
    let auditor = create_role(&world, "auditor", &format!("GRANT SELECT ON {partition} TO ROLE")).await;
    assert!(readable(&world, &customer, "outbox_events").await.contains(&partition));

    run(&world, 0, &["migrate"]);
    assert_reads_only_acme(&world, &customer, &partition).await;
    assert_eq!(readable(&world, &auditor, "outbox_events").await, [partition]);

    // The copies of another table stay, and are known as copies before any worker has run.
    assert_ne!(readable(&world, &customer, "outbox_bodies").await, Vec::<String>::new());
    execute(&world, &format!("ALTER TABLE outbox_bodies ENABLE ROW LEVEL SECURITY; {SWEEP}")).await;
    assert_eq!(readable(&world, &customer, "outbox_bodies").await, Vec::<String>::new());
}

#[tokio::test]
async fn an_upgrade_from_a_release_that_made_no_copies_keeps_every_grant() {
    let world = world_before("m0176_partition_owners").await;
    let partition = add_events(&world).await;
    let auditor = create_role(&world, "auditor", &format!("GRANT SELECT ON outbox_events, {partition} TO ROLE")).await;
    execute(&world, LIMIT_TO_ACME).await;

    run(&world, 0, &["migrate"]);
    execute(&world, SWEEP).await;
    assert_eq!(readable(&world, &auditor, "outbox_events").await, [partition]);
}

#[tokio::test]
async fn doctor_prints_the_grants_that_bypass_row_security() {
    let world = new_world().await;
    let partition = add_events(&world).await;
    let grants = format!("GRANT SELECT ON outbox_events, {partition} TO ROLE");
    let customer = create_role(&world, "customer", &grants).await;
    let backup = create_role(&world, "backup", &grants).await;
    let advice = || {
        let report = world.command(&world.database_url, &["doctor", "--json"]).output().unwrap().stdout;
        let report: serde_json::Value = serde_json::from_slice(&report).unwrap();
        let mut findings = report["findings"].as_array().unwrap().iter();
        let finding = findings.find(|finding| finding["found"].as_str().unwrap().contains("row security"))?;
        Some(finding["advice"].as_str().unwrap().to_owned())
    };
    assert_eq!(advice(), None);

    execute(&world, &format!("{LIMIT_TO_ACME}; ALTER ROLE {backup} BYPASSRLS")).await;
    let remedy = advice().expect("doctor reports the customer's role");
    execute(&world, &remedy[remedy.find("REVOKE").unwrap()..]).await;

    assert_eq!(advice(), None);
    assert_reads_only_acme(&world, &customer, &partition).await;
    assert_eq!(readable(&world, &backup, "outbox_events").await, [partition]);
}
