//! A database outage under several workers causes no takeover, and delivery resumes by itself.

use std::time::Duration;

use surehook_testkit::postgres::{self, Cluster};
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::fleet::{Fleet, arrivals, assert_in_order, hold_fault};

const LANES: i32 = 10;
const EACH: i32 = 40;

/// Three workers amid a backlog, the fault, and everything is done afterwards.
async fn survive(fault: impl AsyncFnOnce(&Cluster)) {
    let (mut fleet, cluster) = Fleet::with_cluster().await;
    let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_millis(30))).await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(30)).await;
    let _workers = [fleet.worker(), fleet.worker(), fleet.worker()];
    fleet.alive(3).await;
    fleet.backlog(LANES, EACH).await;
    receiver.wait_for(60).await;
    let before = receiver.requests().len();
    fault(&cluster).await;
    fleet.sql = postgres::connect(&fleet.url).await;
    fleet.drained().await;
    fleet.assert_all_published(i64::from(LANES * EACH)).await;
    fleet.assert_no_takeover().await;
    let requests = receiver.requests();
    assert_in_order(&requests);
    let arrivals = arrivals(&requests);
    assert_eq!(arrivals.len(), usize::try_from(LANES * EACH).unwrap());
    println!("{before} before the fault, {} came twice", requests.len() - arrivals.len());
}

async fn stopped_for(duration: Duration) {
    survive(async |cluster| {
        cluster.stop().await;
        hold_fault(duration).await;
        cluster.resume().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "takes over a minute; `./test --long` runs it"]
async fn one_minute_database_outage_causes_no_takeover() {
    stopped_for(Duration::from_secs(60)).await;
}

#[tokio::test]
async fn ten_second_database_stall_causes_no_takeover() {
    survive(async |cluster| {
        cluster.pause();
        hold_fault(Duration::from_secs(10)).await;
        cluster.unpause().await;
    })
    .await;
}
