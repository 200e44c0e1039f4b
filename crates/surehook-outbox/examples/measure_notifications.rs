//! Measures the commit latency of 200 concurrent producers without notifications, with notifications after the commit
//! ([`surehook_outbox::worker::notifications`]), and with NOTIFY in each transaction. Also measures how soon another
//! process wakes.
//!
//! `cargo run --profile dist -p surehook-outbox --example measure_notifications` takes about two minutes. It runs its own PostgreSQL
//! on disk, with fsync on.
#![expect(clippy::disallowed_methods, reason = "a measurement starts tasks and runs SQL")]

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_outbox::store::migrate::{OUTBOX, migrate};
use surehook_outbox::worker::notifications;
use surehook_outbox::{Database, NewEvent, Wake, enqueue};
use surehook_testkit::postgres::{self, Cluster, Settings};
use tokio::sync::Barrier;
use tokio_util::sync::CancellationToken;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const AT_ONCE: usize = 200;
/// Sequential transactions per producer.
const EACH: usize = 10;
const ROUNDS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum News {
    None,
    AfterCommit,
    InTransaction,
}

const WAYS: [News; 3] = [News::None, News::AfterCommit, News::InTransaction];

#[tokio::main]
async fn main() -> Result<()> {
    let cluster = Cluster::start(Settings { durable: true, ..Settings::default() }).await;
    let admin = postgres::connect(&cluster.url("postgres")).await;
    admin.batch_execute("CREATE DATABASE news").await?;
    let url = cluster.url("news");
    let producer = Database::connect(&url, "producer", AT_ONCE)?;
    migrate(&producer, "outbox", OUTBOX).await?;
    let sql = postgres::connect(&url).await;
    sql.batch_execute("INSERT INTO endpoints (name, url, secret) VALUES ('x', 'http://127.0.0.1:9/', 's')").await?;

    let stop = CancellationToken::new();
    let other = Database::connect(&url, "other", 2)?;
    let (told, heard) = (Wake::default(), Wake::default());
    tokio::spawn(notifications::run(producer.clone(), told.clone(), None, stop.clone()));
    tokio::spawn(notifications::run(other, heard.clone(), None, stop.clone()));

    // Warm up.
    round(&producer, News::None, &told).await?;
    let mut latencies = [Vec::new(), Vec::new(), Vec::new()];
    let mut rates = [Vec::new(), Vec::new(), Vec::new()];
    for turn in 0..ROUNDS {
        for place in 0..WAYS.len() {
            // Rotate the order, because the tables grow and background load varies.
            let way = (place + turn) % WAYS.len();
            let begun = Instant::now();
            latencies[way].extend(round(&producer, WAYS[way], &told).await?);
            rates[way].push((AT_ONCE * EACH) as f64 / begun.elapsed().as_secs_f64());
        }
    }
    println!("{AT_ONCE} transactions at once, each one enqueue; {ROUNDS} rounds of {EACH} for each, in turn\n");
    println!("| news | p50, ms | p99, ms | transactions/s, median |");
    println!("|---|---|---|---|");
    for (way, (latencies, rates)) in WAYS.iter().zip(latencies.iter_mut().zip(&mut rates)) {
        latencies.sort_unstable();
        rates.sort_by(f64::total_cmp);
        let at = |share: f64| latencies[((latencies.len() - 1) as f64 * share) as usize].as_secs_f64() * 1000.0;
        println!("| {way:?} | {:.1} | {:.1} | {:.0} |", at(0.5), at(0.99), rates[ROUNDS / 2]);
    }
    println!("\nWake-up latency in another process (median, p99 of 200, ms): {}", until_heard(&told, &heard).await);
    stop.cancel();
    Ok(())
}

/// How long each transaction took, from its first statement to its commit.
async fn round(database: &Database, news: News, wake: &Wake) -> Result<Vec<Duration>> {
    let together = Arc::new(Barrier::new(AT_ONCE));
    let producers: Vec<_> = (0..AT_ONCE)
        .map(|number| {
            let (database, wake, together) = (database.clone(), wake.clone(), Arc::clone(&together));
            tokio::spawn(async move {
                let mut session = database.session().await?;
                together.wait().await;
                let mut latencies = Vec::with_capacity(EACH);
                // Separate keys keep lane contention out of the measurement.
                let key = format!("key-{number}");
                for _ in 0..EACH {
                    let begun = Instant::now();
                    let transaction = session.transaction().await?;
                    let event = NewEvent { event_type: "T", aggregate_id: &key, payload: b"{}", ..NewEvent::default() };
                    enqueue(&transaction, &event).await?;
                    if news == News::InTransaction {
                        transaction.batch_execute("NOTIFY surehook_work").await?;
                    }
                    transaction.commit().await?;
                    latencies.push(begun.elapsed());
                    if news == News::AfterCommit {
                        wake.wake();
                    }
                }
                Result::Ok(latencies)
            })
        })
        .collect();
    let mut all = Vec::new();
    for producer in producers {
        all.extend(producer.await??);
    }
    Ok(all)
}

/// Measures the latency from a local wake-up to the remote one.
async fn until_heard(told: &Wake, heard: &Wake) -> String {
    let mut latencies = Vec::new();
    for _ in 0..200 {
        // Drain earlier notifications and wait out the rate limit.
        while tokio::time::timeout(Duration::from_millis(50), heard.notified()).await.is_ok() {}
        let notified = heard.notified();
        let begun = Instant::now();
        told.wake();
        if tokio::time::timeout(Duration::from_secs(5), notified).await.is_ok() {
            latencies.push(begun.elapsed());
        }
    }
    latencies.sort_unstable();
    let at = |share: f64| latencies[((latencies.len() - 1) as f64 * share) as usize].as_secs_f64() * 1000.0;
    format!("{:.2}, {:.2}", at(0.5), at(0.99))
}
