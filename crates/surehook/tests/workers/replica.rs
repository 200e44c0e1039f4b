//! After a failover to a replica, processes that know both addresses continue, and deliver everything that was committed.

use std::time::Duration;

use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::{eventually, postgres};

use super::fleet::{Fleet, arrivals, assert_in_order};
use crate::world::{DEADLINE, World};

const LANES: i32 = 50;
const EACH: i32 = 10;

#[tokio::test]
async fn failover_to_a_replica_loses_no_committed_event() {
    let (mut fleet, primary) = Fleet::with_cluster().await;
    let replica = primary.replica().await;
    let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_millis(30))).await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(30)).await;
    // Whichever of the two takes changes.
    let directory = |url: &str| url.split_once(' ').unwrap().0.trim_start_matches("host=").to_owned();
    let (first, second) = (directory(&primary.url("surehook")), directory(&replica.url("surehook")));
    fleet.url = format!("host={first},{second} user=postgres dbname=surehook target_session_attrs=read-write");
    let _workers = [fleet.worker(), fleet.worker(), fleet.worker()];
    fleet.alive(3).await;
    fleet.backlog(LANES, EACH).await;
    receiver.wait_for(100).await;

    // A producer enqueues continuously and counts the acknowledged events.
    let producer = postgres::connect(&primary.url("surehook")).await;
    let (note, mut acknowledged) = tokio::sync::watch::channel(0);
    let enqueuing = tokio::spawn(async move {
        let enqueue = "SELECT outbox_enqueue('Happened', 'key-0', convert_to('0/' || $1::integer, 'UTF8'))";
        for n in 1.. {
            if producer.execute(enqueue, &[&n]).await.is_err() {
                return;
            }
            note.send(n).unwrap();
        }
    });
    tokio::time::timeout(DEADLINE, acknowledged.wait_for(|n| *n >= 30)).await.unwrap().unwrap();
    primary.kill().await;
    enqueuing.await.unwrap();
    let acknowledged: i32 = *acknowledged.borrow();
    replica.promote().await;

    fleet.sql = postgres::connect(&replica.url("surehook")).await;
    fleet.drained().await;
    let requests = receiver.requests();
    assert_in_order(&requests);
    let arrived = arrivals(&requests);
    for lane in 1..=LANES {
        (1..=EACH).for_each(|n| assert!(arrived.contains_key(&format!("{lane}/{n}")), "{lane}/{n} is lost"));
    }
    (1..=acknowledged).for_each(|n| assert!(arrived.contains_key(&format!("0/{n}")), "0/{n} is lost"));
    // The last event may have been committed without an acknowledgement.
    let deliveries = i64::try_from(arrived.len()).unwrap();
    assert!((0..=1).contains(&(deliveries - i64::from(LANES * EACH) - i64::from(acknowledged))));
    fleet.assert_all_published(deliveries).await;
    fleet.assert_no_takeover().await;
    println!("{acknowledged} acknowledged meanwhile, {} came twice", requests.len() - arrived.len());
}

#[tokio::test]
#[ignore = "long: waits until a frozen database times out"]
async fn every_loop_of_a_server_finds_the_new_primary_after_a_freeze() {
    let (fleet, primary) = Fleet::with_cluster().await;
    let replica = primary.replica().await;
    let directory = |url: &str| url.split_once(' ').unwrap().0.trim_start_matches("host=").to_owned();
    let (first, second) = (directory(&primary.url("surehook")), directory(&replica.url("surehook")));
    let mut world = World::new().await;
    world.sql = postgres::connect(&replica.url("surehook")).await;
    world.database_url = format!("host={first},{second} user=postgres dbname=surehook target_session_attrs=read-write");
    let server = world.serve();
    let receiver = Receiver::accepting().await;
    world.endpoint("ci", "*", &receiver.url("/ci"), &[]);
    let work = world.checkout(&world.repository(&server, "app")).await;
    work.commit("file", "1").await;
    let upstream = format!("file://{}", work.path().display());
    world.run(&["repo", "follow", &upstream, "--name", "mirror", "--interval", "1s"]);
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    receiver.wait_for(1).await;
    fleet.drained().await;

    primary.pause();
    replica.promote().await;
    // Only a poll finds the commit, only the scan finds the branch, and only the alerting loop marks its alert.
    work.commit("file", "2").await;
    world.git.at(world.data().join("repositories/app.git")).ok(["update-ref", "refs/heads/side", "main"]).await;
    world.sql.batch_execute("INSERT INTO alerts (kind, subject, details) VALUES ('drift', 'x', 'x')").await.unwrap();
    world.until_push_events(3).await;
    world.until("the alert", "SELECT count(*) FROM alert_pages WHERE subject = 'x'").await;
    world.drained().await;
    eventually(DEADLINE, async || (server.get("/readyz").await.0 == 200).then_some(())).await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    world.until_push_events(4).await;
    primary.unpause().await;
}

#[tokio::test]
#[ignore = "long: runs a statement for 16 s"]
async fn a_slow_statement_is_not_taken_for_a_lost_one() {
    let world = World::new().await;
    let database = surehook_runtime::Database::connect(&world.database_url, "slow", 1).unwrap();
    database.session().await.unwrap().batch_execute("SELECT pg_sleep(16)").await.unwrap();
    database.close().await;
}
