//! PostgreSQL's time and buffer accesses per claimed delivery, as the backlog and the history grow.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{Bench, ENDPOINTS, Outcome, TIMEOUT_MS};
use crate::cli::Options;
use crate::contender::Command;
use crate::load::Load;
use crate::report::{Figures, Metric, info, less};
use crate::sink::Mode;

pub(crate) const METRICS: &[Metric] = &[
    less("us_at_1e3"),
    less("us_at_1e5"),
    less("us_behind_1e5"),
    info("pages_at_1e3"),
    info("pages_at_1e5"),
    info("pages_behind_1e5"),
];

/// The sizes of the backlog and the history.
const FEW: u32 = 1_000;
const MANY: u32 = 100_000;

/// A slow receiver leaves the CPUs idle, so that claim times exclude scheduling delays.
const SLOW_MS: u64 = 500;
const WATCHED: Duration = Duration::from_secs(3);

/// Every contender's claim has SKIP LOCKED and LIMIT. Statements that record results also insert.
const STATEMENTS: &str = "
    SELECT coalesce(sum(rows), 0)::float8,
           coalesce(sum(total_exec_time), 0)::float8,
           coalesce(sum(shared_blks_hit + shared_blks_read + local_blks_hit + local_blks_read), 0)::float8
      FROM pg_stat_statements
     WHERE dbid = (SELECT oid FROM pg_database WHERE datname = $1)
       AND query ILIKE '%SKIP LOCKED%' AND query ILIKE '%LIMIT%' AND query NOT ILIKE '%INSERT INTO%'";

pub(crate) async fn run(bench: &mut Bench, options: &Options, name: &str) -> Result<Outcome> {
    let mut outcome = Outcome::default();
    let figures = &mut outcome.figures;
    one(bench, options, name, 0, FEW, figures, ["us_at_1e3", "pages_at_1e3"]).await?;
    one(bench, options, name, 0, MANY, figures, ["us_at_1e5", "pages_at_1e5"]).await?;
    one(bench, options, name, MANY, FEW, figures, ["us_behind_1e5", "pages_behind_1e5"]).await?;
    Ok(outcome)
}

/// Measures one combination of history and backlog, with ten deliveries per lane.
async fn one(
    bench: &mut Bench,
    options: &Options,
    name: &str,
    published: u32,
    pending: u32,
    figures: &mut Figures,
    [time, buffers]: [&'static str; 2],
) -> Result<()> {
    let load = |first_id: u32, deliveries: u32| Load {
        first_id,
        ..Load::new(deliveries, options.lanes.unwrap_or(deliveries / 10), ENDPOINTS, options.payload_bytes)
    };
    let database = bench.prepared(name).await?;
    if published > 0 {
        fill(bench, name, &database, load(0, published)).await?;
        let mut worker = bench.contender(name, &database, TIMEOUT_MS)?;
        worker.send(&Command::Start).await?;
        let timeout = Duration::from_secs(options.timeout_s);
        let accepted = bench.sink.wait(published, timeout).await?;
        ensure!(accepted == published, "{accepted} of {published} were published within {timeout:?}; see --timeout-s");
        worker.send(&Command::Settle).await?;
        worker.send(&Command::Stop).await?;
        worker.kill().await?;
    }
    fill(bench, name, &database, load(published, pending)).await?;
    bench.server.settle(&database).await?;
    bench.sink.mode_of_all(Mode::Slow(SLOW_MS)).await?;
    let (us, pages) = watch(bench, name, &database, published + pending * 8 / 10).await?;
    bench.reset().await?;
    figures.extend([(time, us), (buffers, pages)]);
    Ok(())
}

/// Runs a worker briefly. Returns microseconds and pages per delivery.
async fn watch(bench: &mut Bench, name: &str, database: &str, until: u32) -> Result<(f64, f64)> {
    let admin = bench.server.connect("postgres").await;
    let mut worker = bench.contender(name, database, TIMEOUT_MS)?;
    admin.execute("SELECT pg_stat_statements_reset()", &[]).await?;
    worker.send(&Command::Start).await?;
    bench.sink.wait(until, WATCHED).await?;
    let row = admin.query_one(STATEMENTS, &[&database]).await?;
    worker.kill().await?;
    let (claimed, total_ms, pages): (f64, f64, f64) = (row.get(0), row.get(1), row.get(2));
    ensure!(claimed > 0.0, "pg_stat_statements recorded no claim");
    Ok((1000.0 * total_ms / claimed, pages / claimed))
}

/// Adds one delivery per lane and call. Otherwise a lane's rows would be adjacent only in small backlogs, which would make
/// their claims look cheaper.
async fn fill(bench: &Bench, name: &str, database: &str, load: Load) -> Result<()> {
    let mut filler = bench.contender(name, database, TIMEOUT_MS)?;
    for first in (0..load.deliveries).step_by(load.lanes as usize) {
        let deliveries = load.lanes.min(load.deliveries - first);
        filler.send(&Command::Fill { load: Load { first_id: load.first_id + first, deliveries, ..load } }).await?;
    }
    filler.kill().await
}
