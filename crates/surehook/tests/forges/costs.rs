//! Counts the rows that are read to register and to fetch repositories beside many others.

use surehook_testkit::forge::Dialect;

use super::Site;
use crate::world::World;

const OTHERS: i64 = 5_000;

/// Adds paused mirrors of repositories that the connection has lost.
async fn add_others(world: &World) {
    let sql = format!(
        "WITH added AS (
             INSERT INTO repositories (repository_id, name, storage_id, path, origin, state)
             SELECT gen_random_uuid(), 'other-' || n, storage_id, ('other-' || n || '.git')::bytea, 'hosted', 'active'
               FROM storages, generate_series(1, {OTHERS}) AS n RETURNING repository_id, name, number)
         INSERT INTO remotes (repository_id, url, allow_private, interval_s, paused, connection_id, upstream_id, stopped)
         SELECT repository_id, 'file:///nonexistent/' || added.name, false, 3600, true, f.connection_id, 1000000 + number, 'gone'
           FROM added, forges AS f;
         ANALYZE repositories, remotes"
    );
    world.sql.batch_execute(&sql).await.unwrap();
}

/// How often all rows of a table were read. A backend reports its statistics when it exits.
async fn full_reads(world: &World, table: &str) -> i64 {
    world.until_disconnected().await;
    let rows = format!("SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = '{table}'");
    world.count(&rows).await / OTHERS
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: fetches 24 repositories beside 5,000 others"]
async fn registering_and_fetching_a_repository_does_not_read_the_others() {
    const NEW: i64 = 24;
    let site = Site::new(Dialect::ALL[0]).await;
    site.mock.create("acme/first");
    site.run("forge add acme {forge} --org acme");
    add_others(&site.world).await;
    for number in 0..NEW {
        site.mock.create(&format!("acme/app-{number}"));
    }
    let synced = site.sync();
    assert_eq!([&synced["repositories"], &synced["pending"]], [1 + NEW, 0]);
    for table in ["repositories", "remotes"] {
        let reads = full_reads(&site.world, table).await;
        assert!(reads < NEW, "{table} was read {reads} times");
    }
}
