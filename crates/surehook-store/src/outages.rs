//! Notices outages of surehook itself: a stop, a suspension or an unavailable database.
//!
//! Work is overdue after an outage although nothing is broken. It gets as long as the outage lasted to catch up, but at
//! most 90 s.

use std::time::Duration;

use surehook_outbox::store::{DatabaseError, Sql};

/// A check for alerts that is later than this shows an outage.
const LATE_MAX_S: f64 = 20.0;
const CATCH_UP_MAX_S: f64 = 90.0;

/// Whether surehook has been running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuity {
    Steady,
    /// No process has checked for alerts since the outage began.
    Interrupted,
    CatchingUp,
}

/// Records a check for alerts. An outage that begins while catching up gets no further time, so that a process that
/// keeps crashing still alerts.
pub async fn record_check(client: &impl Sql, next_in: Duration) -> Result<(), DatabaseError> {
    let sql = "
        INSERT INTO alert_checks AS c (due_at) VALUES (now() + make_interval(secs => $1))
            ON CONFLICT (singleton) DO UPDATE SET due_at = excluded.due_at, caught_up_at = CASE
               WHEN c.due_at < now() - make_interval(secs => $2) AND c.due_at > coalesce(c.caught_up_at, '-infinity')
               THEN now() + least(now() - c.due_at, make_interval(secs => $3))
               WHEN c.caught_up_at <= now() + make_interval(secs => $3) THEN c.caught_up_at END
         WHERE abs(extract(epoch FROM excluded.due_at - c.due_at)) > 5";
    client.execute(sql, &[&next_in.as_secs_f64(), &LATE_MAX_S, &CATCH_UP_MAX_S]).await.map(drop)
}

pub async fn continuity(client: &impl Sql) -> Result<Continuity, DatabaseError> {
    let sql = "
        SELECT due_at < clock_timestamp() - make_interval(secs => $1) AS is_interrupted,
               coalesce(caught_up_at - clock_timestamp() BETWEEN interval '0' AND make_interval(secs => $2), false) AS is_catching_up
          FROM alert_checks";
    let Some(row) = client.query_opt(sql, &[&LATE_MAX_S, &CATCH_UP_MAX_S]).await? else {
        return Ok(Continuity::Steady);
    };
    Ok(if row.try_get("is_interrupted")? {
        Continuity::Interrupted
    } else if row.try_get("is_catching_up")? {
        Continuity::CatchingUp
    } else {
        Continuity::Steady
    })
}
