//! Measures the time and pages that a claim costs with 1,000, 100,000 and 10,000,000 pending deliveries, and with 1,000
//! pending after 10,000,000 delivered. Each claim takes 50 lanes with 500 deliveries. The databases alternate, with
//! equal pauses between claims.
//!
//! `cargo run --profile dist -p surehook-outbox --example measure_backlog` needs about ten minutes, 20 GB of disk and 16 GB
//! of memory. An optional argument replaces 10,000,000. It runs its own PostgreSQL on disk, with fsync on.
#![expect(clippy::disallowed_methods, reason = "a measurement runs SQL")]

use std::error::Error;

use jiff::{SignedDuration, Timestamp};
use surehook_outbox::store::SETTINGS;
use surehook_outbox::store::claim::{Quota, Reading, claim, poll_endpoints};
use surehook_outbox::store::migrate::{OUTBOX, migrate};
use surehook_outbox::{Database, Session};
use surehook_testkit::postgres::{self, Client, Cluster, Settings};
use uuid::Uuid;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const HUGE: i64 = 10_000_000;
const MANY: i64 = 100_000;
const FEW: i64 = 1_000;

const ENDPOINTS: usize = 10;
const DELIVERIES_OF_A_LANE: i64 = 10;
/// Lanes per endpoint in one claim.
const LANES_OF_AN_ENDPOINT: usize = 5;
const ROUNDS: usize = 201;

/// The lanes' rows are interleaved, as real producers leave them.
const ADD_LANES: &str = "
    WITH lanes AS (
        INSERT INTO outbox_lanes (endpoint_id, ordering_key, last_seq, ready_at)
        SELECT e.endpoint_id, $2 || i, $3, now() - interval '1 hour' + i * interval '1 microsecond'
          FROM generate_series(1, $1::bigint) AS i
          JOIN (SELECT endpoint_id, row_number() OVER (ORDER BY name) - 1 AS n FROM endpoints) AS e ON e.n = i % (SELECT count(*) FROM endpoints)
         ORDER BY i RETURNING lane_id, endpoint_id, ordering_key
    )
    INSERT INTO outbox_lane_keys (lane_id, endpoint_id, ordering_key) SELECT lane_id, endpoint_id, ordering_key FROM lanes";

/// Adds the delivery with this sequence number to each pending lane.
const ADD_DELIVERIES: &str = "
    WITH events AS (
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, created_at)
        SELECT outbox_uuid_v7(), 'Happened', lane_id::text, ordering_key, ordering_key, convert_to(repeat('x', 150), 'UTF8'), now()
          FROM outbox_lanes AS l WHERE ready_at IS NOT NULL ORDER BY l.lane_id
        RETURNING aggregate_id::bigint AS lane_id, event_id, created_at, ctid AS place
    )
    INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name, aggregate_id, created_at)
    SELECT lane_id, $1, gen_random_uuid(), event_id, created_at, place, 'Happened', lane_id::text, created_at FROM events";

/// Releases lanes to the end of the queue, as a worker does.
const GIVE_BACK: &str =
    "UPDATE outbox_lanes SET owner = NULL, leased_until = NULL, ready_at = now() WHERE lane_id = ANY ($1)";

/// Loads the tables and indexes into the page cache, so that disk speed is not measured.
const READ_ALL: &str = "
    CREATE EXTENSION pg_prewarm;
    SELECT sum(pg_prewarm(oid, 'read')) FROM pg_class WHERE relname ~ '^outbox_(lanes|events|deliveries)' AND relkind IN ('r', 'i')";

/// The total cost of claims in a database. Only claims use SKIP LOCKED.
const SPENT: &str = "
    SELECT coalesce(sum(total_exec_time), 0)::float8,
           coalesce(sum(shared_blks_hit + shared_blks_read), 0)::float8
      FROM pg_stat_statements
     WHERE dbid = (SELECT oid FROM pg_database WHERE datname = $1) AND query LIKE '%SKIP LOCKED%'";

#[tokio::main]
async fn main() -> Result<()> {
    let huge = match std::env::args().nth(1) {
        Some(number) => number.parse()?,
        None => HUGE,
    };
    let more = vec!["shared_preload_libraries=pg_stat_statements".to_owned()];
    let cluster = Cluster::start(Settings { durable: true, more, ..Settings::default() }).await;
    let admin = postgres::connect(&cluster.url("postgres")).await;
    admin.batch_execute("CREATE EXTENSION pg_stat_statements").await?;

    let mut cases = Vec::new();
    for (name, deliveries) in [("few", FEW), ("many", MANY), ("huge", huge)] {
        admin.batch_execute(&format!("CREATE DATABASE {name}")).await?;
        let url = cluster.url(name);
        let database = Database::connect(&url, "worker", 1)?;
        migrate(&database, "outbox", OUTBOX).await?;
        database.close().await;
        let sql = postgres::connect(&url).await;
        add_endpoints(&sql).await?;
        fill(&sql, deliveries, "lane-").await?;
        cases.push((name, format!("{deliveries} wait")));
    }
    admin.batch_execute("CREATE DATABASE behind TEMPLATE huge STRATEGY file_copy").await?;
    let sql = postgres::connect(&cluster.url("behind")).await;
    sql.batch_execute("UPDATE outbox_lanes SET done_seq = last_seq, ready_at = NULL").await?;
    fill(&sql, FEW, "later-").await?;
    cases.push(("behind", format!("{FEW} wait behind {huge} published")));

    let mut claimers = Vec::new();
    for (name, told) in cases {
        let claimer = Claimer::new(&cluster.url(name), name).await?;
        claimers.push((claimer, told, Vec::new(), Vec::new()));
    }
    for round in 0..=ROUNDS {
        let first = round % claimers.len();
        claimers.rotate_left(first);
        for (claimer, _, times, pages) in &mut claimers {
            let (ms, touched) = claimer.claim(&admin).await?;
            // The first round is a warm-up.
            if round > 0 {
                times.push(ms);
                pages.push(touched);
            }
        }
        claimers.rotate_right(first);
    }
    println!(
        "\n| a claim of 50 lanes with 500 deliveries | ms, median | least, greatest | by the first, in the same round | pages, median |"
    );
    println!("|---|---|---|---|---|");
    let few = claimers[0].2.clone();
    for (_, told, times, pages) in &claimers {
        let of_few: Vec<f64> = times.iter().zip(&few).map(|(time, few)| time / few).collect();
        let ([least, median, greatest], [_, ratio, _], [_, pages, _]) = (spread(times), spread(&of_few), spread(pages));
        println!("| {told} | {median:.2} | {least:.2}, {greatest:.2} | {ratio:.2} | {pages:.0} |");
    }
    Ok(())
}

/// The minimum, median and maximum.
fn spread(figures: &[f64]) -> [f64; 3] {
    let mut sorted = figures.to_vec();
    sorted.sort_by(f64::total_cmp);
    [0, sorted.len() / 2, sorted.len() - 1].map(|place| sorted[place])
}

async fn add_endpoints(sql: &Client) -> Result<()> {
    let add = "INSERT INTO endpoints (name, url, secret) SELECT 'endpoint-' || i, 'http://127.0.0.1:9/', 's' FROM generate_series(1, $1::bigint) AS i";
    sql.execute(add, &[&i64::try_from(ENDPOINTS)?]).await?;
    Ok(())
}

/// Adds pending deliveries, ten per lane.
async fn fill(sql: &Client, deliveries: i64, keys: &str) -> Result<()> {
    eprintln!("filling in {deliveries}");
    sql.execute(ADD_LANES, &[&(deliveries / DELIVERIES_OF_A_LANE), &keys, &DELIVERIES_OF_A_LANE]).await?;
    for seq in 1..=DELIVERIES_OF_A_LANE {
        sql.execute(ADD_DELIVERIES, &[&seq]).await?;
    }
    sql.batch_execute("VACUUM ANALYZE").await?;
    sql.batch_execute("CHECKPOINT").await?;
    Ok(())
}

/// Claims from one database with a worker's connection settings.
struct Claimer {
    name: &'static str,
    session: Session,
    quotas: Vec<Quota>,
}

impl Claimer {
    async fn new(url: &str, name: &'static str) -> Result<Self> {
        let session = Database::connect(url, "worker", 1)?.session().await?;
        session.batch_execute(READ_ALL).await?;
        session.batch_execute(SETTINGS).await?;
        let after = Timestamp::UNIX_EPOCH;
        let endpoints = poll_endpoints(&session, &[]).await?.endpoints;
        let quota = |target: Uuid, version| Quota { endpoint_id: target, version, lanes: LANES_OF_AN_ENDPOINT, after };
        let quotas = endpoints.iter().map(|seen| quota(seen.target.endpoint_id, seen.version)).collect();
        Ok(Self { name, session, quotas })
    }

    /// Claims and releases once. Returns the server time in milliseconds and the pages touched.
    async fn claim(&self, admin: &Client) -> Result<(f64, f64)> {
        let (ms_before, pages_before) = self.spent(admin).await?;
        let not_before = Timestamp::now() - SignedDuration::from_hours(24);
        let reading = Reading { deliveries_max: 20, not_before, only_native: true };
        let lanes = claim(&self.session, Uuid::new_v4(), &self.quotas, reading).await?.lanes;
        let deliveries: usize = lanes.iter().map(|lane| lane.deliveries.len()).sum();
        if (lanes.len(), deliveries) != (50, 500) {
            return Err(
                format!("{}: {} lanes with {deliveries} deliveries were claimed", self.name, lanes.len()).into()
            );
        }
        let ids: Vec<i64> = lanes.iter().map(|lane| lane.lane_id).collect();
        self.session.execute(GIVE_BACK, &[&ids]).await?;
        let (ms, pages) = self.spent(admin).await?;
        Ok((ms - ms_before, pages - pages_before))
    }

    async fn spent(&self, admin: &Client) -> Result<(f64, f64)> {
        let row = admin.query_one(SPENT, &[&self.name]).await?;
        Ok((row.get(0), row.get(1)))
    }
}
