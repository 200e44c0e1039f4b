//! Latency and CPU time per event at a fixed rate. Every event counts, including the first after the
//! worker's start.

use anyhow::Result;

use super::pipeline::{Latencies, Pipeline};
use super::throughput::rate_until;
use super::{Bench, ENDPOINTS, Outcome, TAIL, TIMEOUT_MS};
use crate::cli::Options;
use crate::clock::now_ns;
use crate::contender::Command;
use crate::load::Load;
use crate::report::{Metric, info, less};

pub(crate) const METRICS: &[Metric] = &[
    less("p50_ms"),
    less("p99_ms"),
    less("max_ms"),
    info("commits_per_s"),
    info("worker_cpu_us"),
    info("postgresql_cpu_us"),
    info("duplicates"),
    info("out_of_order"),
];

pub(crate) async fn run(bench: &mut Bench, options: &Options, name: &str) -> Result<Outcome> {
    let per_second = options.per_second.unwrap_or(200);
    let deliveries = per_second * options.seconds.unwrap_or(20);
    let load = Load::new(deliveries, options.lanes.unwrap_or(200), ENDPOINTS, options.payload_bytes);
    let database = bench.empty(name).await?;
    let mut pipeline = Pipeline::start(bench, name, &database, TIMEOUT_MS).await?;
    let before = bench.cpu_time(&pipeline.worker);
    let produced = pipeline.producer.send(&Command::Produce { load, per_second }).await?;
    bench.sink.wait(deliveries, TAIL).await?;
    let after = bench.cpu_time(&pipeline.worker);
    pipeline.kill().await?;

    let summary = bench.summary().await?;
    let mut latencies = Latencies::of(&produced.starts, &summary, now_ns(), |_| true);
    let mut outcome = Outcome::of_deliveries(&summary, deliveries, before, after);
    outcome.figures.extend(
        [("p50_ms", 0.5), ("p99_ms", 0.99), ("max_ms", 1.0)]
            .map(|(metric, share)| (metric, latencies.percentile(share))),
    );
    // Latency starts at COMMIT, so only this rate shows that the producer fell behind its schedule.
    outcome.figures.insert("commits_per_s", rate_until(&produced, produced.done_ns));
    Ok(outcome)
}
