//! Every lease expires while the database stalls. Its holder gets time to renew it, and is replaced only if it does not.

use jiff::{SignedDuration, Timestamp};

use crate::world::World;

/// Blocks the statement that matches `pattern` for six seconds, in which the lease of the server `other` expires.
/// Returns a time just before the end of the stall.
async fn stall(world: &World, pattern: &str) -> Timestamp {
    let holder = world.database.client().await;
    let begin = "BEGIN; LOCK TABLE storage_leases;
                 UPDATE storage_leases SET expires_at = now() - interval '1 minute' WHERE node = 'other'";
    holder.batch_execute(begin).await.unwrap();
    let is_blocked = format!(
        "SELECT least(count(*), 1) FROM pg_stat_activity
          WHERE datname = current_database() AND wait_event_type = 'Lock' AND query ~ '{pattern}'
            AND query_start < now() - interval '6 seconds'"
    );
    world.until("the stall", &is_blocked).await;
    let ended_at = Timestamp::now();
    holder.batch_execute("COMMIT").await.unwrap();
    ended_at
}

#[tokio::test]
async fn a_standby_waits_before_it_takes_a_lease_that_expired_during_a_stall() {
    let world = World::new().await;
    let _server = world.serve();
    let take = "UPDATE storage_leases SET server_id = gen_random_uuid(), node = 'other', expires_at = now() + '170 s'";
    world.sql.batch_execute(take).await.unwrap();
    world.until("the standby", "SELECT count(*) FROM storage_standbys").await;

    let ended_at = stall(&world, "storage_leases.*expires_at NOT BETWEEN").await;
    world.until("the takeover", "SELECT count(*) FROM storage_leases WHERE node <> 'other'").await;
    assert!(Timestamp::now() >= ended_at + SignedDuration::from_secs(10), "{}", world.log_tail());
}

#[tokio::test]
async fn a_server_waits_before_it_adopts_a_mirror_whose_lease_expired_during_a_stall() {
    let mut world = World::new().await;
    world.enable_loop_control();
    let upstream = world.git.init("upstream").await;
    upstream.commit("file", "one").await;
    let url = format!("file://{}", upstream.path().display());
    world.run(&["repo", "follow", &url, "--name", "app", "--data", world.data().join("other").to_str().unwrap()]);
    let take = "INSERT INTO storage_leases (storage_id, node, expires_at)
                SELECT storage_id, 'other', now() + '170 s' FROM repositories";
    world.sql.batch_execute(take).await.unwrap();
    let _server = world.serve();
    world.run_loop("follow").await;

    // The loop is blocked in whichever of its statements comes next.
    let ended_at = stall(&world, "^WITH (others|polled) AS").await;
    let adopted = "SELECT count(*) FROM repositories JOIN storage_leases USING (storage_id) WHERE node <> 'other'";
    world.until("the adoption", adopted).await;
    assert!(Timestamp::now() >= ended_at + SignedDuration::from_secs(5), "{}", world.log_tail());
}
