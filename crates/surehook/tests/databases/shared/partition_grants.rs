//! Which roles can read a partition directly.

use super::{add_events, create_role, empty_world, execute, run, world_before};
use crate::world::World;

const SWEEP: &str = "SELECT outbox_ensure_partitions()";

const GRANT_EVENTS: &str = "GRANT SELECT ON outbox_events TO ROLE";

/// The partitions of a table that a role may read.
async fn readable(world: &World, role: &str, table: &str) -> Vec<String> {
    let sql = "SELECT partition FROM outbox_partitions
                WHERE parent = $2 AND has_table_privilege($1::text::name, partition, 'SELECT')";
    world.sql.query(sql, &[&role, &table]).await.unwrap().iter().map(|row| row.get(0)).collect()
}

async fn new_world() -> World {
    let world = empty_world(None).await;
    run(&world, 0, &["migrate"]);
    world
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
        format!("REVOKE SELECT ON {partition} FROM {auditor}; {SWEEP}; GRANT SELECT ON {partition} TO {auditor}"),
    ] {
        execute(&world, &format!("{change}; {SWEEP}")).await;
        assert_eq!(readable(&world, &auditor, "outbox_events").await, [partition.as_str()], "{change}");
    }
}

#[tokio::test]
async fn an_upgrade_tells_copies_from_an_administrators_grants() {
    let world = world_before(empty_world(None).await, "m0186_partition_grants").await;
    let partition = add_events(&world).await;
    let customer = create_role(&world, "customer", GRANT_EVENTS).await;
    execute(&world, SWEEP).await;
    let auditor = create_role(&world, "auditor", &format!("GRANT SELECT ON {partition} TO ROLE")).await;

    run(&world, 0, &["migrate"]);
    assert!(readable(&world, &customer, "outbox_events").await.contains(&partition));
    execute(&world, &format!("REVOKE SELECT ON outbox_events FROM {customer}; {SWEEP}")).await;
    assert_eq!(readable(&world, &customer, "outbox_events").await, Vec::<String>::new());
    assert_eq!(readable(&world, &auditor, "outbox_events").await, [partition]);
}

#[tokio::test]
async fn an_upgrade_from_a_release_that_made_no_copies_keeps_every_grant() {
    let world = world_before(empty_world(None).await, "m0176_partition_owners").await;
    let partition = add_events(&world).await;
    let auditor = create_role(&world, "auditor", &format!("GRANT SELECT ON outbox_events, {partition} TO ROLE")).await;

    run(&world, 0, &["migrate"]);
    execute(&world, &format!("REVOKE SELECT ON outbox_events FROM {auditor}; {SWEEP}")).await;
    assert_eq!(readable(&world, &auditor, "outbox_events").await, [partition]);
}
