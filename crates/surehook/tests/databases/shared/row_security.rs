//! A table's row security also covers its partitions and views.

use std::process::Command;

use surehook_testkit::prerequisite;

use super::{add_events, connect_as, create_role, empty_world, execute, findings, run, url_as, world_before};
use crate::databases::{assert_mentions, exits};
use crate::world::World;

const SWEEP: &str = "SELECT outbox_ensure_partitions()";

const READ_ALL: &str = "GRANT pg_read_all_data TO ROLE";

const LIMIT_TO_ACME: &str = "ALTER TABLE outbox_events ENABLE ROW LEVEL SECURITY;
                             CREATE POLICY customer ON outbox_events USING (aggregate_id = 'acme')";

const PARTITIONS_WITHOUT_ROW_SECURITY: &str = "
    SELECT count(*) FROM pg_inherits JOIN pg_class ON oid = inhrelid
     WHERE inhparent = 'outbox_events'::regclass AND NOT relrowsecurity";

/// The customers whose events a role sees in a table or view.
async fn customers(world: &World, role: &str, relation: &str) -> Vec<String> {
    let sql = format!("SELECT aggregate_id FROM {relation} WHERE event_type IS NOT NULL ORDER BY 1");
    connect_as(world, role).await.query(&sql, &[]).await.expect(&sql).iter().map(|row| row.get(0)).collect()
}

async fn assert_sees_only_acme(world: &World, role: &str, partition: &str) {
    assert_eq!(customers(world, role, partition).await, Vec::<String>::new());
    for relation in ["outbox_events", "outbox_published_events", "outbox_status"] {
        assert_eq!(customers(world, role, relation).await, ["acme"], "{relation}");
    }
    assert_eq!(world.count(PARTITIONS_WITHOUT_ROW_SECURITY).await, 0);
}

#[tokio::test]
async fn partitions_and_views_follow_the_row_security_of_their_table() {
    let world = World::new().await;
    let partition = add_events(&world).await;
    let reader = create_role(&world, "reader", READ_ALL).await;
    let analyst = create_role(&world, "analyst", "GRANT SELECT ON ALL TABLES IN SCHEMA public TO ROLE").await;

    execute(&world, &format!("{LIMIT_TO_ACME}; SELECT outbox_ensure_partitions(9)")).await;
    assert_sees_only_acme(&world, &reader, &partition).await;
    assert_sees_only_acme(&world, &analyst, &partition).await;

    execute(&world, &format!("ALTER TABLE outbox_events DISABLE ROW LEVEL SECURITY; {SWEEP}")).await;
    assert_eq!(customers(&world, &reader, &partition).await, ["acme", "other"]);

    // An administrator's row security on a partition stays.
    execute(&world, &format!("ALTER TABLE {partition} ENABLE ROW LEVEL SECURITY; {SWEEP}")).await;
    assert_eq!(customers(&world, &reader, &partition).await, Vec::<String>::new());
}

#[tokio::test]
async fn the_owner_reads_whole_partitions_although_row_security_is_forced() {
    let mut world = empty_world(None).await;
    let owner = create_role(&world, "owner", "GRANT CREATE ON SCHEMA public TO ROLE").await;
    world.database_url = url_as(&world, &owner);
    run(&world, 0, &["migrate"]);
    let partition = add_events(&world).await;

    execute(&world, &format!("{LIMIT_TO_ACME}; ALTER TABLE outbox_events FORCE ROW LEVEL SECURITY; {SWEEP}")).await;
    assert_eq!(customers(&world, &owner, &partition).await, ["acme", "other"], "retention would lose the others");
}

#[tokio::test]
async fn an_upgrade_applies_row_security_and_names_the_roles_whose_dumps_fail() {
    if !prerequisite::programs(&["pg_dump"]) {
        return;
    }
    let world = world_before(empty_world(None).await, "m0200_unused_functions").await;
    let partition = add_events(&world).await;
    let backup = create_role(&world, "backup", READ_ALL).await;
    let customer = create_role(&world, "customer", "GRANT SELECT ON outbox_events TO ROLE").await;
    execute(&world, LIMIT_TO_ACME).await;
    let dump = |code| exits(code, Command::new("pg_dump").args(["--data-only", "--dbname", &url_as(&world, &backup)]));

    let output = run(&world, 0, &["migrate"]);
    assert_sees_only_acme(&world, &backup, &partition).await;
    assert_mentions(&output, &[&backup, "BYPASSRLS", "logical replication"]);
    assert!(!output.contains(&customer), "it cannot make a dump: {output}");
    assert_mentions(&dump(1), &["row-level security"]);

    let advice = findings(&world, &backup)[0]["advice"].as_str().unwrap().replace("<role>", &backup);
    execute(&world, &advice[advice.find("ALTER").unwrap()..]).await;
    assert_mentions(&dump(0), &["\tother\t"]);
    assert!(findings(&world, &backup).is_empty());
}

#[tokio::test]
async fn doctor_reports_row_security_that_no_worker_has_applied() {
    let world = World::new().await;
    execute(&world, LIMIT_TO_ACME).await;

    let finding = &findings(&world, "partitions of outbox_events, the view outbox_published_events")[0];
    assert_eq!(finding["result"], "warn");
    let advice = finding["advice"].as_str().unwrap();
    execute(&world, &advice[advice.find("SELECT").unwrap()..]).await;
    assert!(findings(&world, "does not apply yet").is_empty());
}
