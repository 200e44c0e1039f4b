//! The cost of deliveries that the endpoint's `send` withholds.

use surehook_outbox::{Database, Wake, Worker, WorkerSettings};
use surehook_testkit::postgres::{self, Cluster, Settings};
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually};

use crate::common::install;

const EVENTS: i64 = 400;

#[tokio::test]
async fn a_withheld_delivery_costs_no_statement_of_its_own() {
    let more = vec!["log_min_messages=log".into()];
    let cluster = Cluster::start(Settings { more, ..Settings::default() }).await;
    let url = cluster.url("postgres");
    install(&url).await;
    let sql = postgres::connect(&url).await;
    let receiver = Receiver::accepting().await;
    let add = "INSERT INTO endpoints (name, url, secret, allow_private, expect_status, send)
               VALUES ('ci', $1, 'secret', true, '*', 'never')";
    sql.execute(add, &[&receiver.url("/")]).await.unwrap();
    let enqueue = format!("SELECT outbox_enqueue('Happened', 'a', '{{}}') FROM generate_series(1, {EVENTS})");
    sql.batch_execute(&enqueue).await.unwrap();
    // It applies to new connections, which are the worker's.
    sql.batch_execute("ALTER DATABASE postgres SET log_statement = 'all'").await.unwrap();

    let database = Database::connect(&url, "counted", 4).unwrap();
    let worker = Worker::start(database, WorkerSettings::default(), Wake::default());
    eventually(DEADLINE, async || {
        let withheld = "SELECT count(*) FROM outbox_attempts WHERE cause_code = 'left_to_forge'";
        (sql.query_one(withheld, &[]).await.unwrap().get::<_, i64>(0) == EVENTS).then_some(())
    })
    .await;
    worker.stop().await;

    let is_statement = |line: &&str| line.contains("LOG:  execute ") || line.contains("LOG:  statement: ");
    let statements = i64::try_from(cluster.log().lines().filter(is_statement).count()).unwrap();
    println!("{statements} statements");
    assert!((1..EVENTS / 2).contains(&statements), "{statements} statements for {EVENTS} deliveries");
    assert!(receiver.requests().is_empty());
}
