//! Three workers under load are replaced one after another, as a new version is brought out.

use std::time::Duration;

use surehook_testkit::receiver::{MockResponse, Receiver};

use super::fleet::{Fleet, arrivals, assert_in_order};

const LANES: i32 = 10;
const PER_ROUND: i32 = 5;
const ROUNDS: i32 = 3;

#[tokio::test]
async fn rolling_restart_loses_and_repeats_nothing() {
    let fleet = Fleet::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(200).after(Duration::from_millis(30))).await;
    fleet.endpoint(&receiver.url("/"), Duration::from_secs(30)).await;
    let mut workers = [fleet.worker(), fleet.worker(), fleet.worker()];
    fleet.alive(3).await;
    // Each is replaced while there is work for all, and more comes.
    for round in 0..ROUNDS {
        let more = "SELECT count(*) FROM (SELECT outbox_enqueue('Happened', 'key-' || lane, convert_to(lane || '/' || n, 'UTF8'))
                      FROM generate_series($2::integer, $3::integer) AS n, generate_series(1, $1::integer) AS lane) AS all_of_them";
        fleet.sql.execute(more, &[&LANES, &(round * PER_ROUND + 1), &((round + 1) * PER_ROUND)]).await.unwrap();
        receiver.wait_for(usize::try_from(round * LANES * PER_ROUND + LANES).unwrap()).await;
        let worker = &mut workers[usize::try_from(round).unwrap() % 3];
        worker.signal("TERM");
        assert_eq!(worker.ended().await, Some(0));
        *worker = fleet.worker();
        fleet.until("SELECT count(*) FROM outbox_workers", 3).await;
    }
    fleet.drained().await;
    let total = LANES * PER_ROUND * ROUNDS;
    fleet.assert_all_published(i64::from(total)).await;
    fleet.assert_no_takeover().await;
    let requests = receiver.requests();
    assert_in_order(&requests);
    assert_eq!(arrivals(&requests).len(), usize::try_from(total).unwrap());
    assert_eq!(requests.len(), usize::try_from(total).unwrap(), "each arrived once");
}
