//! Reads the database's clock, and corrects the stored times that are in the future because it was set back.
//!
//! The queries that find due work compare with the clock and nothing else. A periodic task applies the rules here instead,
//! so that none of those queries needs a case for a wrong clock.

use jiff::Timestamp;
use surehook_runtime::postgres::conditions;
use surehook_runtime::{DatabaseError, RunStatement as _, Session, Sql, Statement, statement};

/// The subquery is evaluated once and after the statement's snapshot, so no visible row was written later.
const NOW: &str = "(SELECT clock_timestamp())";
/// A smaller error delays nothing noticeably.
const TOLERANCE: &str = "interval '5 seconds'";

/// The columns of one table whose values must not be too far in the future. Expressions call the table `t`.
pub struct TimeColumns {
    /// The name of the table, which must not be partitioned.
    pub table: &'static str,
    /// The condition for the rows that matter. On a large table it matches a partial index.
    pub rows: &'static str,
    /// The name and the rule of each column.
    pub columns: &'static [(&'static str, TimeRule)],
}

/// The latest possible value of a column, and what replaces a later one.
pub enum TimeRule {
    /// The time of something that has happened. It becomes the present.
    Past,
    /// Like [`Self::Past`], but it becomes the value of this expression.
    PastOr(&'static str),
    /// A due time or the end of a lease. Beyond its longest delay, it becomes the present.
    Due {
        /// An expression for that interval. NULL is no limit.
        longest: &'static str,
        /// The column with the time at which the delay began. If that is in the future, the delay begins again now.
        since: Option<&'static str>,
    },
}

/// A worker that is lost counts as replaced by one that started after its last heartbeat.
const BEFORE_EVERY_WORKER: TimeRule =
    TimeRule::PastOr("least(clock_timestamp(), (SELECT min(w.started_at) FROM outbox_workers AS w))");

/// A cursor of retention returns to before the rows that were written since the clock was set back.
const BEFORE_EVERY_KEPT_WEEK: TimeRule = TimeRule::PastOr("clock.now - interval '2 weeks'");

/// The lanes that wait for an attempt.
const WAITING_LANES: TimeColumns = TimeColumns {
    table: "outbox_lanes",
    rows: "t.ready_at IS NOT NULL AND t.owner IS NULL",
    columns: &[
        (
            "ready_at",
            TimeRule::Due {
                // `Retry-After` counts for up to an hour, and jitter adds a tenth.
                longest: "CASE WHEN t.attempts = 0 THEN interval '0' ELSE greatest(interval '66 minutes',
                              (SELECT e.retry_max_delay_ms * interval '1 millisecond' FROM endpoints AS e
                                WHERE e.endpoint_id = t.endpoint_id)) END",
                since: Some("updated_at"),
            },
        ),
        ("first_tried_at", TimeRule::Past),
        ("updated_at", TimeRule::Past),
    ],
};

/// A registered worker ends its own leases, or is declared dead by its heartbeat counter.
const ORPHANED_LEASE: TimeRule = TimeRule::Due {
    longest: "(SELECT interval '1 hour' WHERE NOT EXISTS (SELECT FROM outbox_workers AS w WHERE w.worker_id = t.owner))",
    since: None,
};

/// The rules for the outbox's tables.
pub const OUTBOX_TIMES: &[TimeColumns] = &[
    WAITING_LANES,
    TimeColumns {
        table: "outbox_lanes",
        rows: "t.ready_at IS NOT NULL AND t.owner IS NOT NULL",
        columns: &[("ready_at", ORPHANED_LEASE), ("leased_until", ORPHANED_LEASE)],
    },
    TimeColumns { table: "outbox_lanes", rows: "t.held_since IS NOT NULL", columns: &[("held_since", TimeRule::Past)] },
    TimeColumns {
        table: "outbox_jobs",
        rows: "t.state = 'running'",
        columns: &[
            ("next_at", TimeRule::Due { longest: "interval '1 hour'", since: Some("updated_at") }),
            ("updated_at", TimeRule::Past),
        ],
    },
    TimeColumns {
        table: "outbox_purges",
        rows: "t.state = 'running'",
        columns: &[
            ("next_at", TimeRule::Due { longest: "interval '1 hour'", since: Some("updated_at") }),
            ("created_at", TimeRule::Past),
            ("updated_at", TimeRule::Past),
        ],
    },
    TimeColumns { table: "outbox_workers", rows: "true", columns: &[("heartbeat_at", BEFORE_EVERY_WORKER)] },
    TimeColumns {
        table: "outbox_workers_lost",
        rows: "true",
        columns: &[("heartbeat_at", BEFORE_EVERY_WORKER), ("lost_at", TimeRule::Past)],
    },
    TimeColumns {
        table: "outbox_windows",
        rows: "true",
        columns: &[("opened_at", TimeRule::Past), ("updated_at", TimeRule::Past)],
    },
    TimeColumns {
        table: "endpoints",
        rows: "true",
        columns: &[
            ("updated_at", TimeRule::Past),
            ("url_changed_at", TimeRule::Past),
            ("resumed_at", TimeRule::Past),
            ("disabled_at", TimeRule::Past),
            ("missed_since", TimeRule::Past),
        ],
    },
    TimeColumns {
        table: "endpoint_failures",
        rows: "true",
        columns: &[("began_at", TimeRule::Past), ("failed_at", TimeRule::Past)],
    },
    TimeColumns { table: "endpoint_recoveries", rows: "true", columns: &[("began_at", TimeRule::Past)] },
    TimeColumns { table: "endpoint_new_letters", rows: "true", columns: &[("failed_at", TimeRule::Past)] },
    TimeColumns {
        table: "endpoint_letter_notices",
        rows: "true",
        columns: &[
            ("due_at", TimeRule::Due { longest: "interval '1 hour'", since: None }),
            ("unreported_since", TimeRule::Past),
        ],
    },
    TimeColumns { table: "outbox_uptime", rows: "true", columns: &[("checked_at", TimeRule::Past)] },
    TimeColumns { table: "endpoint_successes", rows: "true", columns: &[("last_success_at", TimeRule::Past)] },
    TimeColumns { table: "outbox_dlq", rows: "t.state = 'dead'", columns: &[("failed_at", TimeRule::Past)] },
    TimeColumns { table: "outbox_identity", rows: "true", columns: &[("since", TimeRule::Past)] },
    TimeColumns { table: "outbox_restored_aggregates", rows: "true", columns: &[("detected_at", TimeRule::Past)] },
    TimeColumns {
        table: "outbox_retention",
        rows: "true",
        columns: &[
            ("held_until", TimeRule::Due { longest: "interval '5 minutes'", since: None }),
            ("succeeded_at", TimeRule::Past),
            ("partitions_checked_at", TimeRule::Past),
            ("removed_until", TimeRule::Past),
            ("events_read_until", BEFORE_EVERY_KEPT_WEEK),
            ("attempts_read_until", BEFORE_EVERY_KEPT_WEEK),
            ("unsummarized_until", TimeRule::Past),
        ],
    },
    TimeColumns { table: "outbox_statistics_progress", rows: "true", columns: &[("counted_until", TimeRule::Past)] },
];

/// Whether a table needs a correction. `{broken_rows}` is [`TimeColumns::broken_rows`].
pub const CHECK_TIMES: &str = "SELECT EXISTS (SELECT {broken_rows})";

/// Corrects the rows that are not locked. The placeholders are the members of [`TimeColumns`] with the same names.
/// `OFFSET 0` keeps the subquery apart, so that all uses of `clock.now` in a row have one value.
pub const UPDATE_TIMES: &str = "
    UPDATE {table} AS t SET {assignments} FROM (SELECT clock_timestamp() AS now OFFSET 0) AS clock
     WHERE t.ctid = ANY (ARRAY(SELECT t.ctid {broken_rows} FOR NO KEY UPDATE OF t SKIP LOCKED))";

statement! {
    fn check_times(times: &TimeColumns) = CHECK_TIMES, broken_rows = times.broken_rows();
    shapes = OUTBOX_TIMES.iter().map(check_times);
}

statement! {
    fn update_times(times: &TimeColumns) = UPDATE_TIMES,
        table = times.table, assignments = times.assignments(), broken_rows = times.broken_rows();
    shapes = OUTBOX_TIMES.iter().map(update_times);
}

/// The database's current time, which decides what is due.
pub async fn now(client: &impl Sql) -> Result<Timestamp, DatabaseError> {
    statement!(READ_CLOCK = "SELECT clock_timestamp()");
    client.fetch_value(&READ_CLOCK, &[]).await
}

/// Applies [`OUTBOX_TIMES`], as [`correct_times`] does.
pub async fn correct_outbox_times(session: &mut Session) -> Result<(), DatabaseError> {
    correct_times(session, OUTBOX_TIMES, check_times, update_times).await
}

/// Corrects each table, even if an earlier one fails, and returns the first error. Locked rows wait for the next call.
/// May be repeated.
///
/// The caller declares `check` and `update` from [`CHECK_TIMES`] and [`UPDATE_TIMES`], with a shape for each table.
pub async fn correct_times(
    session: &mut Session,
    tables: &[TimeColumns],
    check: fn(&TimeColumns) -> Statement,
    update: fn(&TimeColumns) -> Statement,
) -> Result<(), DatabaseError> {
    let checks = Vec::from_iter(tables.iter().map(check));
    let are_broken = conditions::evaluate(session, &checks).await.unwrap_or_else(|_| vec![true; tables.len()]);
    let mut result = Ok(());
    for (times, _) in tables.iter().zip(are_broken).filter(|(_, is_broken)| *is_broken) {
        match session.run(&update(times), &[]).await {
            Ok(0) => {}
            Ok(rows) => {
                let table = times.table;
                tracing::warn!(
                    table,
                    rows,
                    "corrected times in the future; the database's clock was probably set back"
                );
            }
            Err(error) => result = result.and(Err(error)),
        }
    }
    result
}

impl TimeColumns {
    /// The SET list that corrects a row.
    pub fn assignments(&self) -> String {
        let values = Vec::from_iter(self.columns.iter().map(|(name, rule)| format!("{name} = {}", rule.value(name))));
        values.join(", ")
    }

    /// The FROM and WHERE clauses for the rows that need a correction.
    pub fn broken_rows(&self) -> String {
        let Self { table, rows, columns } = self;
        let conditions = Vec::from_iter(columns.iter().map(|(name, rule)| rule.is_broken(name)));
        format!("FROM {table} AS t WHERE {rows} AND ({})", conditions.join(" OR "))
    }
}

impl TimeRule {
    fn is_broken(&self, column: &str) -> String {
        let is_ahead = format!("t.{column} > {NOW} + {TOLERANCE}");
        match self {
            Self::Past | Self::PastOr(_) => is_ahead,
            // Infinity blocks a lane.
            Self::Due { longest, .. } => {
                format!("({is_ahead} AND t.{column} < 'infinity' AND t.{column} > {NOW} + {TOLERANCE} + {longest})")
            }
        }
    }

    /// All columns of a row are compared with the same `clock.now`, so their order stays valid for its constraints.
    fn value(&self, column: &str) -> String {
        let corrections = match self {
            Self::Past => "ELSE clock.now".to_owned(),
            Self::PastOr(value) => format!("ELSE {value}"),
            Self::Due { longest, since } => {
                let restarted = since.map_or_else(String::new, |since| {
                    format!("WHEN t.{since} > clock.now THEN greatest(clock.now, clock.now + (t.{column} - t.{since}))")
                });
                format!(
                    "WHEN t.{column} > clock.now + {TOLERANCE} + {longest} THEN clock.now {restarted} ELSE t.{column}"
                )
            }
        };
        format!(
            "CASE WHEN t.{column} IS NULL OR t.{column} <= clock.now OR t.{column} = 'infinity' THEN t.{column} {corrections} END"
        )
    }
}
