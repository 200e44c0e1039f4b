//! Measures how soon a second worker resends a delivery after the first is killed, or freezes with its connections
//! open, as after a power cut or a network partition.

use std::process::{Child, Command};
use std::time::{Duration, Instant};

use surehook_outbox::store::migrate::{OUTBOX, migrate};
use surehook_outbox::{Database, Wake};
use surehook_testkit::postgres::{self, Client};
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{Result, WORKER, add_endpoint, enqueue, plain, start};

/// Long enough that neither the request timeout nor the lease causes the second attempt.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);
const WAIT_AT_MOST: Duration = Duration::from_secs(30);

pub(crate) async fn measure(plain_url: &str, surehook_url: &str) -> Result<()> {
    println!("\nTime until another worker resends a request that was in flight (three runs):\n");
    println!("| worker | SIGKILL | SIGSTOP: the connections stay open |");
    println!("|---|---|---|");
    plain::create(&postgres::connect(plain_url).await).await?;
    let (killed, stopped) = (three(plain_url, false, "-KILL").await?, three(plain_url, false, "-STOP").await?);
    println!("| POST inside the claiming transaction | {killed} | {stopped} |");
    migrate(&Database::connect(surehook_url, "migration", 1)?, "outbox", OUTBOX).await?;
    let (killed, stopped) = (three(surehook_url, true, "-KILL").await?, three(surehook_url, true, "-STOP").await?);
    println!("| surehook | {killed} | {stopped} |");
    Ok(())
}

async fn three(url: &str, surehook: bool, signal: &str) -> Result<String> {
    let mut times = Vec::new();
    for run in 0..3 {
        // Vary the offset from the second worker's polls, to include the worst case.
        let head_start = Duration::from_millis(300 + 1200 * run);
        match once(url, surehook, signal, &format!("run{signal}-{run}"), head_start).await? {
            Some(time) => times.push(format!("{:.1} s", time.as_secs_f64())),
            // Repeating a timeout adds no information.
            None => return Ok(format!("not within {} s", WAIT_AT_MOST.as_secs())),
        }
    }
    Ok(times.join(", "))
}

/// A worker process that is killed on drop.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn once(url: &str, surehook: bool, signal: &str, name: &str, head_start: Duration) -> Result<Option<Duration>> {
    let receiver = Receiver::with_responses([MockResponse::Hang], MockResponse::status(200)).await;
    let client = postgres::connect(url).await;
    if surehook {
        add_endpoint(&client, name, &receiver, DEADLINE).await?;
        enqueue(&client, name, "key", "{}").await?;
    } else {
        plain::enqueue(&client, &receiver.url("/"), "{}").await?;
    }
    let word = if surehook { "surehook-worker" } else { "plain-worker" };
    let first = Process(Command::new(std::env::current_exe()?).args([word, url]).spawn()?);
    receiver.wait_for(1).await;
    let second = if surehook {
        let worker = start(&Database::connect(url, WORKER, 8)?, Wake::default());
        // The second worker must see the first one alive.
        wait_for_two_workers(&client).await;
        Second::Surehook(Box::new(worker))
    } else {
        let url = url.to_owned();
        Second::Plain(tokio::spawn(async move { plain::work(&url, DEADLINE).await }))
    };
    tokio::time::sleep(head_start).await;
    let gone = Instant::now();
    Command::new("kill").args([signal, &first.0.id().to_string()]).status()?;
    let again =
        surehook_testkit::try_eventually(WAIT_AT_MOST, async || receiver.requests().get(1).map(|r| r.arrived)).await;
    // Leave no work and no workers for the next run.
    drop(first);
    match second {
        Second::Surehook(worker) => {
            drained(&client, "SELECT count(*) FROM outbox_lanes WHERE ready_at IS NOT NULL").await;
            worker.stop().await;
            client.execute("DELETE FROM outbox_workers", &[]).await?;
        }
        Second::Plain(task) => {
            drained(&client, "SELECT count(*) FROM queue WHERE status = 'pending'").await;
            task.abort();
        }
    }
    Ok(again.map(|at| at.saturating_duration_since(gone)))
}

enum Second {
    Plain(tokio::task::JoinHandle<Result<()>>),
    Surehook(Box<surehook_outbox::Worker>),
}

async fn wait_for_two_workers(client: &Client) {
    surehook_testkit::eventually(WAIT_AT_MOST, async || {
        let row = client.query_one("SELECT count(*) FROM outbox_workers", &[]).await.ok()?;
        (row.get::<_, i64>(0) == 2).then_some(())
    })
    .await;
}

async fn drained(client: &Client, count: &str) {
    surehook_testkit::eventually(WAIT_AT_MOST, async || {
        let row = client.query_one(count, &[]).await.ok()?;
        (row.get::<_, i64>(0) == 0).then_some(())
    })
    .await;
}
