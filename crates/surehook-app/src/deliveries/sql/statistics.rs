//! Time series of attempts and backlog.
//!
//! [`roll_up`] adds attempts to buckets in the background, so that recording them costs nothing extra. [`read`] adds the
//! attempts that it has not reached yet, so counts are always current.

use std::collections::BTreeMap;

use jiff::Timestamp;
use surehook_outbox::store::lanes::IS_BLOCKED;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Fragment, Plan, RunStatement as _, fragment, statement};
use uuid::Uuid;

use super::horizon;

/// The attempts that one transaction of the roll-up counts.
const STEP: i64 = 50_000;

/// The bucket length and the number of buckets of a time series.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Series {
    /// The length of a bucket, in seconds.
    pub bucket_s: i32,
    buckets: i32,
    /// The length of the stored buckets that are added up.
    stored_bucket_s: i32,
}

impl Series {
    /// The last hour, by minute.
    pub const HOUR: Self = Self { bucket_s: 60, buckets: 60, stored_bucket_s: 60 };
    /// The last day, by half hour.
    pub const DAY: Self = Self { bucket_s: 1_800, buckets: 48, stored_bucket_s: 1_800 };
    /// The last week, by three hours.
    pub const WEEK: Self = Self { bucket_s: 10_800, buckets: 56, stored_bucket_s: 10_800 };
    /// The last 30 days, by day in UTC.
    pub const MONTH: Self = Self { bucket_s: 86_400, buckets: 30, ..Self::WEEK };
    /// The series that are rolled up. The week's buckets are kept for 30 days, and also serve the month.
    const STORED: [Self; 3] = [Self::HOUR, Self::DAY, Self { buckets: 30 * 8, ..Self::WEEK }];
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

/// The start of the attempts that are not rolled up, within the last week.
const COUNTED_UNTIL: &str =
    "greatest((SELECT counted_until FROM outbox_statistics_progress WHERE singleton), now() - interval '168 hours')";
/// The `endpoint_id` of the rows that hold totals.
const TOTAL: &str = "'00000000-0000-0000-0000-000000000000'::uuid";
/// Every series `w`, from the bucket lengths `$1` and bucket counts `$2`.
const EACH_SERIES: &str = "unnest($1::integer[], $2::integer[]) AS w (bucket_s, buckets)";
/// The time before which the series `w` keeps nothing.
const EXPIRY: &str = "now() - w.bucket_s * w.buckets * interval '1 second'";

/// Selects `minute`, `endpoint_id`, `key` and `n` for the attempts from `{FROM}` until `{UNTIL}`.
const ATTEMPT_COUNTS: Fragment = fragment!(include_str!("statistics_attempt_counts.sql"));

/// Reads every bucket of a series, oldest first, for one endpoint or for all. The last bucket is still in progress.
pub async fn read(
    database: &Database,
    series: Series,
    endpoint_id: Option<Uuid>,
) -> Result<Vec<Bucket>, DatabaseError> {
    statement!(
        READ_SERIES = include_str!("statistics_read.sql"),
        ATTEMPT_COUNTS,
        FROM = "greatest({COUNTED_UNTIL}, {FIRST})",
        UNTIL = "statement_timestamp()",
        COUNTED_UNTIL,
        FIRST = "(date_bin({LENGTH}, now(), 'epoch') - ($2::integer - 1) * {LENGTH})",
        LENGTH = "$1::integer * interval '1 second'",
        TOTAL
    );
    let params: Params<'_> = &[&series.bucket_s, &series.buckets, &endpoint_id, &series.stored_bucket_s];
    let rows = fetch_planned(Plan::Indexed, database, &READ_SERIES, params).await?;
    rows.iter().map(bucket_from_row).collect()
}

fn bucket_from_row(row: &tokio_postgres::Row) -> Result<Bucket, DatabaseError> {
    let mut bucket = Bucket { start: row.try_get("start")?, backlog: row.try_get("backlog")?, ..Bucket::default() };
    let keys: Option<Vec<&str>> = row.try_get("keys")?;
    let counts: Option<Vec<i64>> = row.try_get("counts")?;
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
    statement!(READ_COUNTED_UNTIL = "SELECT {COUNTED_UNTIL}", COUNTED_UNTIL);
    let from = database.session().await?.fetch_one(&READ_COUNTED_UNTIL, &[]).await?.try_get(0)?;
    let until = horizon::step_end(database, from, horizon, STEP).await?.max(from);
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    transaction.run_batch(Plan::Indexed.settings()).await?;
    // Sorting the attempts costs several times more than hashing them.
    statement!(PREFER_HASHING = "SET LOCAL enable_sort = off; SET LOCAL work_mem = '16MB'");
    transaction.run_batch(&PREFER_HASHING).await?;
    // A process that freezes here must not hold up the others, or their connections.
    statement!(LIMIT_IDLE_TIME = "SET LOCAL idle_in_transaction_session_timeout = '30s'");
    transaction.run_batch(&LIMIT_IDLE_TIME).await?;
    // Changes no row if another process is counting, or has moved the cursor since it was read.
    statement!(
        ADVANCE_CURSOR = "
        INSERT INTO outbox_statistics_progress AS p (counted_until)
        SELECT $2 WHERE pg_try_advisory_xact_lock(hashtext('surehook.statistics'),
                                                  'outbox_statistics'::regclass::integer)
            ON CONFLICT (singleton) DO UPDATE SET counted_until = $2 WHERE p.counted_until <= $1"
    );
    if transaction.run(&ADVANCE_CURSOR, &[&from, &until]).await? == 0 {
        return Ok(false);
    }
    let lengths = Series::STORED.map(|series| series.bucket_s);
    let counts = Series::STORED.map(|series| series.buckets);
    let params: Params<'_> = &[&lengths.as_slice(), &counts.as_slice(), &from, &until];
    statement!(
        ADD_ATTEMPTS = include_str!("statistics_add_attempts.sql"),
        ATTEMPT_COUNTS,
        FROM = "$3",
        UNTIL = "$4",
        EACH_SERIES,
        TOTAL,
        EXPIRY
    );
    transaction.run(&ADD_ATTEMPTS, params).await?;
    statement!(SAMPLE_BACKLOG = include_str!("statistics_sample_backlog.sql"), IS_BLOCKED, TOTAL, EACH_SERIES);
    transaction.run(&SAMPLE_BACKLOG, &params[..2]).await?;
    statement!(
        DELETE_EXPIRED = "
        DELETE FROM outbox_statistics AS s USING {EACH_SERIES}
         WHERE s.bucket_s = w.bucket_s AND s.starts_at < {EXPIRY}",
        EACH_SERIES,
        EXPIRY
    );
    transaction.run(&DELETE_EXPIRED, &params[..2]).await?;
    transaction.commit().await?;
    Ok(until < horizon)
}
