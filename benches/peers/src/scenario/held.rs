//! Latency while a REPEATABLE READ transaction stays open, as during a backup, and keeps VACUUM from removing dead rows.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::pipeline::{Latencies, Pipeline};
use super::{Bench, ENDPOINTS, Outcome, TAIL, TIMEOUT_MS};
use crate::cli::Options;
use crate::clock::now_ns;
use crate::load::Load;
use crate::report::{Metric, info, less};

pub(crate) const METRICS: &[Metric] = &[
    info("p99_before_ms"),
    less("p50_while_held_ms"),
    less("p99_while_held_ms"),
    info("commits_per_s"),
    less("slowdown"),
    less("p99_last_minute_ms"),
    info("growth_in_last_5_minutes"),
    info("p99_after_ms"),
    info("missing"),
    info("out_of_order"),
];

/// The default length of the measurements before and after the transaction.
const AROUND_S: u32 = 30;

/// The longest pause between the commit and the last measurement.
const RECOVERY_S: u32 = 10;

pub(crate) async fn run(bench: &mut Bench, options: &Options, name: &str) -> Result<Outcome> {
    let database = &bench.empty(name).await?;
    let per_second = options.per_second.unwrap_or(300);
    let held_s = options.minutes * 60;
    // The first second is the warm-up.
    let around_s = options.seconds.unwrap_or(AROUND_S).max(2);
    let all = Load::new(0, options.lanes.unwrap_or(1000), ENDPOINTS, options.payload_bytes);
    let part = |first_id, seconds| Load { first_id, deliveries: per_second * seconds, ..all };
    let before = part(0, around_s);
    let during = part(before.deliveries, held_s);
    let after = part(during.first_id + during.deliveries, around_s);

    let mut pipeline = Pipeline::start(bench, name, database, TIMEOUT_MS).await?;
    let mut starts = pipeline.produce(before, per_second).await?;
    let holder = bench.server.connect(database).await;
    holder.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM pg_class").await?;
    let held_since = Instant::now();
    starts.extend(pipeline.produce(during, per_second).await?);
    let commits_per_s = f64::from(during.deliveries) / held_since.elapsed().as_secs_f64();
    holder.batch_execute("COMMIT").await?;
    tokio::time::sleep(Duration::from_secs(RECOVERY_S.min(around_s).into())).await;
    starts.extend(pipeline.produce(after, per_second).await?);
    bench.sink.wait(after.first_id + after.deliveries, TAIL).await?;
    let end_ns = now_ns();
    pipeline.kill().await?;

    let summary = bench.summary().await?;
    let latencies = |from: u32, to: u32| Latencies::of(&starts, &summary, end_ns, |id| (from..to).contains(&id));
    let p99 = |from: u32, to: u32| latencies(from, to).percentile(0.99);
    let (begin, end) = (during.first_id, after.first_id);
    let mut outcome = Outcome::default();
    let figures = &mut outcome.figures;
    figures.insert("p99_before_ms", p99(per_second, begin));
    figures.insert("p50_while_held_ms", latencies(begin, end).percentile(0.5));
    figures.insert("commits_per_s", commits_per_s);
    figures.insert("p99_while_held_ms", p99(begin, end));
    figures.insert("slowdown", p99(begin, end) / p99(per_second, begin));
    let minute = |later: u32| {
        let to = (end - later * 60 * per_second).max(begin + 60 * per_second);
        p99(to - 60 * per_second, to)
    };
    figures.insert("p99_last_minute_ms", minute(0));
    figures.insert("growth_in_last_5_minutes", minute(0) / minute(4.min(options.minutes - 1)));
    figures.insert("p99_after_ms", p99(end, end + after.deliveries));
    figures.insert("missing", (starts.len() - summary.accepted.min(starts.len())) as f64);
    figures.insert("out_of_order", summary.out_of_order as f64);
    Ok(outcome)
}
