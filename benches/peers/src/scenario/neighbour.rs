//! The latency at a healthy endpoint before and after another one starts to hang or fail.

use anyhow::Result;

use super::pipeline::{Latencies, Pipeline};
use super::{Bench, Outcome, TAIL, WARM_UP_S};
use crate::cli::{Options, Scenario};
use crate::clock::now_ns;
use crate::load::Load;
use crate::report::{Metric, info, less};
use crate::sink::Mode;

pub(crate) const METRICS: &[Metric] = &[
    info("undisturbed_p50_ms"),
    info("undisturbed_p99_ms"),
    less("healthy_p50_ms"),
    less("healthy_p99_ms"),
    less("p99_slowdown"),
    info("healthy_missing"),
    info("faulty_in_flight_max"),
    less("connections"),
    less("transaction_longest_ms"),
];

/// Every attempt at the hanging endpoint takes this long.
const TIMEOUT_MS: u64 = 2_000;

/// The endpoint that hangs or fails. It has the odd lanes.
const FAULTY: u16 = 1;

pub(crate) async fn run(bench: &mut Bench, options: &Options, name: &str) -> Result<Outcome> {
    let database = &bench.empty(name).await?;
    let per_second = options.per_second.unwrap_or(200);
    let seconds = options.seconds.unwrap_or(20);
    let lanes = options.lanes.map_or(200, |lanes| lanes.next_multiple_of(2));
    let undisturbed = Load::new(per_second * (WARM_UP_S + seconds), lanes, 2, options.payload_bytes);
    let disturbed = Load { first_id: undisturbed.deliveries, deliveries: per_second * seconds, ..undisturbed };
    let mode = if options.scenario == Scenario::NeighbourFails { Mode::Fail } else { Mode::Hang };
    let healthy = |id: u32| undisturbed.of_id(id).endpoint != FAULTY;

    let mut pipeline = Pipeline::start(bench, name, database, TIMEOUT_MS).await?;
    let starts = pipeline.produce(undisturbed, per_second).await?;
    bench.sink.wait(undisturbed.deliveries, TAIL).await?;
    let summary = bench.summary().await?;
    let warm = |id: u32| id >= per_second * WARM_UP_S;
    let mut before = Latencies::of(&starts, &summary, now_ns(), |id| healthy(id) && warm(id));

    let watch = bench.server.watch(database).await;
    bench.sink.mode(FAULTY, mode).await?;
    bench.sink.reset().await?;
    let starts = pipeline.produce(disturbed, per_second).await?;
    bench.sink.wait(disturbed.deliveries / 2, TAIL).await?;
    let activity = watch.finish().await?;
    let stats = bench.sink.request(&crate::sink::Command::Stats).await?;
    let summary = bench.summary().await?;
    let mut beside = Latencies::of(&starts, &summary, now_ns(), healthy);
    pipeline.kill().await?;

    let mut outcome = Outcome::default();
    let figures = &mut outcome.figures;
    figures.insert("undisturbed_p50_ms", before.percentile(0.5));
    figures.insert("undisturbed_p99_ms", before.percentile(0.99));
    figures.insert("healthy_p50_ms", beside.percentile(0.5));
    figures.insert("healthy_p99_ms", beside.percentile(0.99));
    figures.insert("p99_slowdown", beside.percentile(0.99) / before.percentile(0.99));
    figures.insert("healthy_missing", beside.missing as f64);
    figures.insert("faulty_in_flight_max", stats.in_flight_max[usize::from(FAULTY)].into());
    figures.insert("connections", activity.connections_max as f64);
    figures.insert("transaction_longest_ms", activity.transaction_longest.as_secs_f64() * 1e3);
    Ok(outcome)
}
