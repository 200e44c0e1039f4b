//! Recovery of an endpoint with a backlog after an outage, and the effect on another endpoint.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;

use super::arrivals::Summary;
use super::pipeline::{Latencies, Pipeline};
use super::{Bench, Outcome, TIMEOUT_MS};
use crate::cli::Options;
use crate::clock::now_ns;
use crate::load::Load;
use crate::report::{Metric, info, less};
use crate::sink::{self, Mode};

pub(crate) const METRICS: &[Metric] = &[
    less("first_after_s"),
    less("drained_after_s"),
    info("missing"),
    info("duplicates"),
    info("out_of_order"),
    info("in_flight_max"),
    info("others_p99_before_ms"),
    less("others_p99_while_down_ms"),
    less("others_p99_after_return_ms"),
    less("others_p99_since_outage_ms"),
];

const FAULTY: u16 = 0;
const HEALTHY: u16 = 1;

/// The length of the measurements before and after the outage.
const AROUND_S: u32 = 30;

pub(crate) async fn run(bench: &mut Bench, options: &Options, name: &str) -> Result<Outcome> {
    let database = &bench.empty(name).await?;
    let lanes = options.lanes.unwrap_or(200);
    let waiting = Load::new(options.deliveries.unwrap_or(20_000), lanes, 1, options.payload_bytes);
    let per_second = options.per_second.unwrap_or(100);
    let others = Load { first_lane: lanes, first_endpoint: HEALTHY, ..waiting };
    let part = |first_id, seconds| Load { first_id, deliveries: per_second * seconds, ..others };
    let before = part(waiting.deliveries, AROUND_S);
    let down = part(before.first_id + before.deliveries, options.minutes * 60);
    let back = part(down.first_id + down.deliveries, AROUND_S);

    let mut pipeline = Pipeline::start(bench, name, database, TIMEOUT_MS).await?;
    let mut starts = pipeline.produce(before, per_second).await?;
    bench.sink.mode(FAULTY, Mode::Down).await?;
    bench.fill(name, database, waiting).await?;
    starts.extend(pipeline.produce(down, per_second).await?);
    bench.sink.mode(FAULTY, Mode::Fast).await?;
    let back_ns = now_ns();
    starts.extend(pipeline.produce(back, per_second).await?);
    let all = back.first_id + back.deliveries;
    bench.sink.wait(all, Duration::from_secs(options.timeout_s)).await?;
    let end_ns = now_ns();
    let stats = bench.sink.request(&sink::Command::Stats).await?;
    pipeline.kill().await?;

    let arrivals = bench.sink.arrivals().await?;
    let summary = Summary::of(&arrivals);
    let late: Vec<u64> = (0..waiting.deliveries).filter_map(|id| summary.first_ns.get(&id).copied()).collect();
    let never = waiting.deliveries as usize - late.len();
    let mut outcome = Outcome::default();
    let figures = &mut outcome.figures;
    let after_s = |at_ns: Option<&u64>| at_ns.map(|at_ns| at_ns.saturating_sub(back_ns) as f64 / 1e9);
    figures.extend(after_s(late.iter().min()).map(|after_s| ("first_after_s", after_s)));
    if never == 0 {
        figures.extend(after_s(late.iter().max()).map(|after_s| ("drained_after_s", after_s)));
    } else {
        outcome.problem = Some(format!("{never} deliveries were missing {} s after the outage", options.timeout_s));
    }
    figures.insert("missing", never as f64);
    figures.insert("duplicates", summary.duplicates as f64);
    figures.insert("out_of_order", summary.out_of_order as f64);
    figures.insert("in_flight_max", stats.in_flight_max[usize::from(FAULTY)].into());
    let p99 = |ids: Range<u32>| Latencies::of(&starts, &summary, end_ns, |id| ids.contains(&id)).percentile(0.99);
    // The first second is the warm-up.
    figures.insert("others_p99_before_ms", p99(before.first_id + per_second..down.first_id));
    figures.insert("others_p99_while_down_ms", p99(down.first_id..back.first_id));
    figures.insert("others_p99_after_return_ms", p99(back.first_id..all));
    figures.insert("others_p99_since_outage_ms", p99(down.first_id..all));
    Ok(outcome)
}
