//! Time series of attempts and backlog.
//!
//! [`roll_up`] adds attempts to buckets in the background, so that recording them costs nothing extra. [`read`] adds the
//! attempts that it has not reached yet, so counts are always current.

use std::collections::BTreeMap;

use jiff::Timestamp;
use uuid::Uuid;

use super::horizon;
use crate::store::session::Params;
use crate::store::{Database, DatabaseError, Plan};

/// The attempts that one transaction of the roll-up counts.
const STEP: i64 = 50_000;

/// The bucket length and the number of buckets of a time series.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Series {
    /// The length of a bucket, in seconds.
    pub bucket_s: i32,
    buckets: i32,
}

impl Series {
    /// The last hour, by minute.
    pub const HOUR: Self = Self { bucket_s: 60, buckets: 60 };
    /// The last day, by half hour.
    pub const DAY: Self = Self { bucket_s: 1_800, buckets: 48 };
    /// The last week, by three hours.
    pub const WEEK: Self = Self { bucket_s: 10_800, buckets: 56 };
    const ALL: [Self; 3] = [Self::HOUR, Self::DAY, Self::WEEK];
}

/// The activity in one period.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Bucket {
    /// The start of the period.
    pub start: Timestamp,
    /// The highest sampled number of pending deliveries, or `None` if no sample was taken.
    pub backlog: Option<i64>,
    /// Attempts that succeeded.
    pub delivered: i64,
    /// Requests that failed.
    pub failed_attempts: i64,
    /// Deliveries that were dead-lettered.
    pub dead: i64,
    /// The number of requests by duration in milliseconds, which is rounded by up to 10%.
    pub durations_ms: BTreeMap<i64, i64>,
}

/// The start of the attempts that are not rolled up, within the longest series.
const COUNTED_UNTIL: &str =
    "greatest((SELECT counted_until FROM outbox_statistics_progress WHERE singleton), now() - interval '168 hours')";
/// The `endpoint_id` of the rows that hold totals.
const TOTAL: &str = "'00000000-0000-0000-0000-000000000000'::uuid";
/// Every series `w`, from the bucket lengths `$1` and bucket counts `$2`.
const EACH_SERIES: &str = "unnest($1::integer[], $2::integer[]) AS w (bucket_s, buckets)";
/// The time before which the series `w` keeps nothing.
const EXPIRY: &str = "now() - w.bucket_s * w.buckets * interval '1 second'";

/// Selects `minute`, `endpoint_id`, `key` and `n` for the attempts in a period. Keys are those of the column `counts`.
fn count_attempts(from: &str, until: &str) -> String {
    format!(
        "SELECT minute, endpoint_id, key, n FROM (
             SELECT minute, (SELECT endpoint_id FROM outbox_lanes WHERE lane_id = a.lane_id ORDER BY turn DESC LIMIT 1), ends, bin, sum(n) AS n
               FROM (SELECT date_bin('1 minute', created_at, 'epoch') AS minute, lane_id, ends,
                            CASE WHEN outcome <> 'not_sent' THEN round(ln(duration_ms + 0.01::float8) * 8) END AS bin, count(*) AS n
                       FROM outbox_attempts WHERE created_at >= {from} AND created_at < {until} AND duration_ms >= 0
                      GROUP BY 1, 2, 3, 4) AS a
              GROUP BY 1, 2, 3, 4 OFFSET 0) AS g,
             unnest(ARRAY[exp(bin / 8)::bigint::text, CASE WHEN ends = 'failed' THEN 'dead' END,
                          CASE WHEN ends = 'published' THEN 'delivered' WHEN bin IS NOT NULL THEN 'failed_attempts' END]) AS key
          WHERE key IS NOT NULL AND endpoint_id IS NOT NULL"
    )
}

/// Reads every bucket of a series, oldest first, for one endpoint or for all. The last bucket is still in progress.
pub async fn read(
    database: &Database,
    series: Series,
    endpoint_id: Option<Uuid>,
) -> Result<Vec<Bucket>, DatabaseError> {
    let length = "$1::integer * interval '1 second'";
    let first = format!("(date_bin({length}, now(), 'epoch') - ($2::integer - 1) * {length})");
    // An endpoint without a backlog has no sample of its own, so the total shows whether one was taken.
    let sql = format!(
        "SELECT start, max(backlog), array_agg(key) FILTER (WHERE n > 0), array_agg(n) FILTER (WHERE n > 0) FROM (
             SELECT generate_series({first}, now(), {length}) AS start, NULL::bigint AS backlog, NULL AS key, NULL::bigint AS n
             UNION ALL
             SELECT starts_at, 0, NULL, NULL FROM outbox_statistics WHERE bucket_s = $1 AND endpoint_id = {TOTAL} AND backlog IS NOT NULL
             UNION ALL
             SELECT starts_at, backlog, key, value::bigint FROM outbox_statistics LEFT JOIN jsonb_each(counts) ON true
              WHERE bucket_s = $1 AND endpoint_id = coalesce($3::uuid, {TOTAL})
             UNION ALL
             SELECT date_bin({length}, minute, 'epoch'), NULL, key, sum(n)::bigint FROM ({}) AS recent
              WHERE $3 IS NULL OR endpoint_id = $3 GROUP BY 1, 3
             OFFSET 0) AS parts
          WHERE start BETWEEN {first} AND now() GROUP BY start ORDER BY start",
        count_attempts(&format!("greatest({COUNTED_UNTIL}, {first})"), "statement_timestamp()")
    );
    let rows = Plan::Indexed.query(database, &sql, &[&series.bucket_s, &series.buckets, &endpoint_id]).await?;
    rows.iter().map(bucket_from_row).collect()
}

fn bucket_from_row(row: &tokio_postgres::Row) -> Result<Bucket, DatabaseError> {
    let mut bucket = Bucket { start: row.try_get(0)?, backlog: row.try_get(1)?, ..Bucket::default() };
    let keys: Option<Vec<&str>> = row.try_get(2)?;
    let counts: Option<Vec<i64>> = row.try_get(3)?;
    for (key, count) in keys.into_iter().flatten().zip(counts.into_iter().flatten()) {
        match (key, key.parse()) {
            (_, Ok(duration_ms)) => *bucket.durations_ms.entry(duration_ms).or_default() += count,
            ("delivered", _) => bucket.delivered += count,
            ("failed_attempts", _) => bucket.failed_attempts += count,
            ("dead", _) => bucket.dead += count,
            // A key of a newer version.
            _ => {}
        }
    }
    Ok(bucket)
}

/// Counts the next attempts, samples the backlog and deletes expired buckets. Returns whether more attempts are waiting.
/// Safe to repeat, and to run in several processes.
pub async fn roll_up(database: &Database) -> Result<bool, DatabaseError> {
    let Some(horizon) = horizon::settle(database).await? else { return Ok(false) };
    let from = database.session().await?.query_one(&format!("SELECT {COUNTED_UNTIL}"), &[]).await?.try_get(0)?;
    let until = horizon::step_end(database, from, horizon, STEP).await?.max(from);
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    transaction.batch_execute(Plan::Indexed.settings()).await?;
    // Sorting the attempts costs several times more than hashing them.
    transaction.batch_execute("SET LOCAL enable_sort = off; SET LOCAL work_mem = '16MB'").await?;
    // A process that freezes here must not hold up the others, or their connections.
    transaction.batch_execute("SET LOCAL idle_in_transaction_session_timeout = '30s'").await?;
    let advance = "INSERT INTO outbox_statistics_progress AS p (counted_until)
                   SELECT $2 WHERE pg_try_advisory_xact_lock(hashtext('surehook.statistics'), 'outbox_statistics'::regclass::integer)
                       ON CONFLICT (singleton) DO UPDATE SET counted_until = $2 WHERE p.counted_until <= $1";
    if transaction.execute(advance, &[&from, &until]).await? == 0 {
        return Ok(false);
    }
    let lengths = Series::ALL.map(|series| series.bucket_s);
    let counts = Series::ALL.map(|series| series.buckets);
    let params: Params<'_> = &[&lengths.as_slice(), &counts.as_slice(), &from, &until];
    transaction.execute(&add_attempts(), params).await?;
    transaction.execute(&sample_backlog(), &params[..2]).await?;
    let expire = format!(
        "DELETE FROM outbox_statistics AS s USING {EACH_SERIES} WHERE s.bucket_s = w.bucket_s AND s.starts_at < {EXPIRY}"
    );
    transaction.execute(&expire, &params[..2]).await?;
    transaction.commit().await?;
    Ok(until < horizon)
}

fn add_attempts() -> String {
    format!(
        "WITH counted AS MATERIALIZED ({})
         INSERT INTO outbox_statistics AS s (bucket_s, endpoint_id, starts_at, counts)
         SELECT bucket_s, target, start, jsonb_object_agg(key, n) FROM (
             SELECT w.bucket_s, target, date_bin(w.bucket_s * interval '1 second', minute, 'epoch') AS start, key, sum(n) AS n
               FROM counted, {EACH_SERIES}, unnest(ARRAY[endpoint_id, {TOTAL}]) AS target
              WHERE minute >= {EXPIRY} GROUP BY 1, 2, 3, 4) AS sums
          GROUP BY 1, 2, 3
             ON CONFLICT (bucket_s, endpoint_id, starts_at) DO UPDATE
            SET counts = s.counts || (SELECT jsonb_object_agg(key, value::bigint + coalesce((s.counts -> key)::bigint, 0))
                                        FROM jsonb_each(excluded.counts))",
        count_attempts("$3", "$4")
    )
}

fn sample_backlog() -> String {
    format!(
        "WITH sample AS MATERIALIZED (
             SELECT endpoint_id, sum(last_seq - done_seq) AS pending FROM outbox_lanes WHERE ready_at IS NOT NULL GROUP BY ROLLUP (endpoint_id)
         )
         INSERT INTO outbox_statistics AS s (bucket_s, endpoint_id, starts_at, backlog)
         SELECT w.bucket_s, coalesce(endpoint_id, {TOTAL}), date_bin(w.bucket_s * interval '1 second', now(), 'epoch'), coalesce(pending, 0)
           FROM sample, {EACH_SERIES}
             ON CONFLICT (bucket_s, endpoint_id, starts_at) DO UPDATE
            SET backlog = excluded.backlog WHERE s.backlog IS NULL OR s.backlog < excluded.backlog"
    )
}
