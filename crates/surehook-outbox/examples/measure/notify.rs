//! Measures the cost of NOTIFY in the producer's transaction. PostgreSQL holds a global lock until the commit record is
//! flushed, which serializes such commits.

use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_outbox::Database;
use surehook_outbox::store::installation::migrate::OUTBOX;
use surehook_runtime::migrate::migrate;
use surehook_testkit::postgres;

use super::Result;

const SESSIONS: usize = 4;
const ROUNDS: usize = 5;
const FOR: Duration = Duration::from_secs(2);

pub(crate) async fn measure(url: &str) -> Result<()> {
    migrate(&Database::connect(url, "migration", 1)?, "outbox", OUTBOX).await?;
    let client = postgres::connect(url).await;
    let setup = "INSERT INTO endpoints (name, url, secret) VALUES ('x', 'http://127.0.0.1:9/', 's');
                 CREATE TABLE plain (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, payload text)";
    client.batch_execute(setup).await?;
    let url: Arc<str> = url.into();
    println!("\nTransactions per second, {SESSIONS} sessions, {ROUNDS} rounds in turn:\n");
    println!("| each transaction | synchronous_commit | without NOTIFY | with NOTIFY | median ratio |");
    println!("|---|---|---|---|---|");
    for work in [Work::Enqueue, Work::Insert] {
        for commit in ["on", "off"] {
            compare(&url, work, commit).await?;
        }
    }
    Ok(())
}

/// The work of a transaction besides NOTIFY.
#[derive(Clone, Copy, Debug)]
enum Work {
    /// One event for one endpoint.
    Enqueue,
    /// A single insert, for the highest possible commit rate.
    Insert,
}

async fn compare(url: &Arc<str>, work: Work, commit: &'static str) -> Result<()> {
    // Warm up.
    rate(url, work, commit, "").await?;
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        // Alternate the order, because the tables grow and background load varies.
        if round % 2 == 0 {
            without.push(rate(url, work, commit, "").await?);
            with.push(rate(url, work, commit, "; NOTIFY outbox").await?);
        } else {
            with.push(rate(url, work, commit, "; NOTIFY outbox").await?);
            without.push(rate(url, work, commit, "").await?);
        }
    }
    let mut ratios: Vec<f64> = without.iter().zip(&with).map(|(without, with)| with / without).collect();
    ratios.sort_by(f64::total_cmp);
    let (ratio, without, with) = (ratios[ROUNDS / 2], span(without), span(with));
    println!("| {work:?} | {commit} | {without} | {with} | {ratio:.2} |");
    Ok(())
}

/// The median and the range.
fn span(mut rates: Vec<f64>) -> String {
    rates.sort_by(f64::total_cmp);
    format!("{:.0} ({:.0} to {:.0})", rates[ROUNDS / 2], rates[0], rates[ROUNDS - 1])
}

async fn rate(url: &Arc<str>, work: Work, commit: &'static str, more: &'static str) -> Result<f64> {
    let sessions: Vec<_> = (0..SESSIONS)
        .map(|session| {
            let url = Arc::clone(url);
            tokio::spawn(async move {
                let client = postgres::connect(&url).await;
                client.batch_execute(&format!("SET synchronous_commit = {commit}")).await?;
                let (begun, mut count) = (Instant::now(), 0u32);
                while begun.elapsed() < FOR {
                    // Separate keys keep lane contention out of the measurement.
                    let key = format!("key-{session}-{}", count % 100);
                    let statement = match work {
                        Work::Enqueue => format!("SELECT outbox_enqueue('T', '{key}', '{{}}')"),
                        Work::Insert => format!("INSERT INTO plain (payload) VALUES ('{key}')"),
                    };
                    client.batch_execute(&format!("BEGIN; {statement}{more}; COMMIT")).await?;
                    count += 1;
                }
                Result::Ok(count)
            })
        })
        .collect();
    let mut total = 0;
    for session in sessions {
        total += session.await??;
    }
    Ok(f64::from(total) / FOR.as_secs_f64())
}
