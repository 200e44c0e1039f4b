//! The rate at which a backlog is delivered, and the CPU time per delivery.

use std::time::Duration;

use anyhow::Result;

use super::{Bench, ENDPOINTS, Outcome, TIMEOUT_MS};
use crate::cli::{Options, Scenario};
use crate::contender::Command;
use crate::cpu;
use crate::load::Load;
use crate::report::{Metric, info, more};
use crate::sink::Mode;

pub(crate) const METRICS: &[Metric] = &[
    more("deliveries_per_s"),
    info("worker_cpu_us"),
    info("postgresql_cpu_us"),
    info("worker_peak_mb"),
    info("recorded_after_ms"),
    info("connections"),
    info("duplicates"),
    info("out_of_order"),
];

pub(crate) async fn run(bench: &mut Bench, options: &Options, name: &str) -> Result<Outcome> {
    let (deliveries, lanes, mode) = match options.scenario {
        Scenario::Slow => (30_000, 1000, Mode::Slow(50)),
        Scenario::Many => (10_000, u32::MAX, Mode::Fast),
        _ => (30_000, 1000, Mode::Fast),
    };
    let deliveries = options.deliveries.unwrap_or(deliveries);
    let load = Load::new(deliveries, options.lanes.unwrap_or(lanes), ENDPOINTS, options.payload_bytes);
    let database = bench.filled(name, load).await?;
    bench.sink.mode_of_all(mode).await?;

    let watch = bench.server.watch(&database).await;
    let mut worker = bench.contender(name, &database, TIMEOUT_MS)?;
    let before = bench.cpu_time(&worker);
    let begun_ns = worker.start().await?;
    bench.wait_for_all(&mut worker, deliveries, Duration::from_secs(options.timeout_s)).await?;
    let settled_ns = worker.send(&Command::Settle).await?.done_ns;
    let after = bench.cpu_time(&worker);
    let peak_mb = cpu::peak_resident_mb(worker.id())?;
    let activity = watch.finish().await?;
    worker.kill().await?;

    let summary = bench.summary().await?;
    let mut outcome = Outcome::of_deliveries(&summary, deliveries, before, after);
    outcome.figures.extend([
        ("deliveries_per_s", f64::from(deliveries) * 1e9 / summary.last_ns.saturating_sub(begun_ns) as f64),
        ("worker_peak_mb", peak_mb),
        ("recorded_after_ms", settled_ns.saturating_sub(summary.last_ns) as f64 / 1e6),
        ("connections", activity.connections_max as f64),
    ]);
    Ok(outcome)
}
