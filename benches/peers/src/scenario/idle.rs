//! The CPU time and memory of an idle worker.

use std::time::Duration;

use anyhow::Result;

use super::{Bench, Outcome, TIMEOUT_MS};
use crate::cli::Options;
use crate::contender::Command;
use crate::cpu;
use crate::report::{Metric, info, less};

pub(crate) const METRICS: &[Metric] = &[
    less("worker_cpu_percent_of_a_core"),
    info("postgresql_cpu_percent_of_a_core"),
    info("connections"),
    info("peak_mb"),
];

/// Startup work is not measured.
const SETTLED_AFTER: Duration = Duration::from_secs(5);

pub(crate) async fn run(bench: &mut Bench, options: &Options, name: &str) -> Result<Outcome> {
    let database = bench.empty(name).await?;
    let mut worker = bench.contender(name, &database, TIMEOUT_MS)?;
    worker.send(&Command::Start).await?;
    tokio::time::sleep(SETTLED_AFTER).await;
    // Connections are sampled afterwards, because sampling uses PostgreSQL's CPU time.
    let before = bench.cpu_time(&worker);
    let time = Duration::from_secs(options.seconds.unwrap_or(30).into());
    tokio::time::sleep(time).await;
    let after = bench.cpu_time(&worker);
    let activity = bench.server.watch(&database).await.finish().await?;
    let mut outcome = Outcome::default();
    for (metric, (before, after)) in METRICS.iter().zip(before.into_iter().zip(after)) {
        let share = after.saturating_sub(before).as_secs_f64() / time.as_secs_f64();
        outcome.figures.insert(metric.name, share * 100.0);
    }
    outcome.figures.insert("connections", activity.connections_max as f64);
    outcome.figures.insert("peak_mb", cpu::peak_resident_mb(worker.id())?);
    worker.kill().await?;
    Ok(outcome)
}
