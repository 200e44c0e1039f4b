//! Notices outages of surehook itself: a stop, a suspension or an unavailable database.
//!
//! Work is overdue after an outage although nothing is broken. It gets as long as the outage lasted to catch up, but at
//! most 90 s.

use std::time::Duration;

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

/// A check for alerts that is later than this shows an outage.
pub(crate) const LATE_MAX_S: f64 = 20.0;
const CATCH_UP_MAX_S: f64 = 90.0;

/// Whether surehook has been running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Continuity {
    Steady,
    /// No process has checked for alerts since the outage began.
    Interrupted,
    CatchingUp,
}

/// Records a check for alerts. An outage that begins while catching up gets no further time, so that a process that
/// keeps crashing still alerts.
pub async fn record_check(client: &impl Sql, next_in: Duration) -> Result<(), DatabaseError> {
    statement!(
        RECORD_CHECK = "
        INSERT INTO alert_checks AS c (due_at, release) VALUES (now() + make_interval(secs => $1), $4)
            ON CONFLICT (singleton) DO UPDATE SET due_at = excluded.due_at, caught_up_at = CASE
               WHEN c.due_at < now() - make_interval(secs => $2) AND c.due_at > coalesce(c.caught_up_at, '-infinity')
               THEN now() + least(now() - c.due_at, make_interval(secs => $3))
               WHEN c.caught_up_at <= now() + make_interval(secs => $3) THEN c.caught_up_at END
         WHERE abs(extract(epoch FROM excluded.due_at - c.due_at)) > 5"
    );
    client.run(&RECORD_CHECK, &[&next_in.as_secs_f64(), &LATE_MAX_S, &CATCH_UP_MAX_S, &RELEASE]).await.map(drop)
}

/// The end of a storage's last lease, or its creation if it has had none. Read it before taking the lease.
pub async fn served_until(client: &impl Sql, storage_id: Uuid) -> Result<Option<Timestamp>, DatabaseError> {
    statement!(
        READ_SERVED_UNTIL = "
        SELECT coalesce(l.expires_at, s.created_at) FROM storages AS s LEFT JOIN storage_leases AS l USING (storage_id)
         WHERE storage_id = $1"
    );
    client.fetch_optional_value(&READ_SERVED_UNTIL, &[&storage_id]).await
}

/// Records that a server has taken over a storage that had none since `served_until`. [`record_check`] misses such an
/// outage if a worker was running, or if an older release was. Here too, an outage that began while catching up gets no
/// further time.
pub async fn record_server_start(client: &impl Sql, served_until: Timestamp) -> Result<(), DatabaseError> {
    statement!(
        RECORD_SERVER_START = "
        INSERT INTO alert_checks AS c (due_at, caught_up_at, release)
        SELECT now(), now() + least(now() - $1::timestamptz, make_interval(secs => $3)), $4::text
         WHERE $1 < now() - make_interval(secs => $2)
            ON CONFLICT (singleton) DO UPDATE
           SET due_at = greatest(c.due_at, now()), caught_up_at = excluded.caught_up_at
         WHERE ($1 BETWEEN c.caught_up_at - make_interval(secs => $3) AND c.caught_up_at) IS NOT TRUE"
    );
    client.run(&RECORD_SERVER_START, &[&served_until, &LATE_MAX_S, &CATCH_UP_MAX_S, &RELEASE]).await.map(drop)
}

/// Whether a server is running, and has not yet had the time to do the work that an outage left.
pub(crate) async fn is_server_catching_up(client: &impl Sql) -> Result<bool, DatabaseError> {
    if continuity(client).await? != Continuity::CatchingUp {
        return Ok(false);
    }
    statement!(CHECK_RUNNING_SERVER = "SELECT EXISTS (SELECT FROM storage_leases WHERE expires_at > now())");
    client.fetch_value(&CHECK_RUNNING_SERVER, &[]).await
}

pub(crate) async fn continuity(client: &impl Sql) -> Result<Continuity, DatabaseError> {
    statement!(
        READ_CONTINUITY = "
        SELECT due_at < clock_timestamp() - make_interval(secs => $1) AS is_interrupted,
               coalesce(caught_up_at - clock_timestamp() BETWEEN interval '0' AND make_interval(secs => $2),
                        false) AS is_catching_up
          FROM alert_checks"
    );
    let Some(row) = client.fetch_optional(&READ_CONTINUITY, &[&LATE_MAX_S, &CATCH_UP_MAX_S]).await? else {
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

/// The version of this release, without a suffix such as `-rc.1`.
pub(crate) const RELEASE: &str = concat!(
    env!("CARGO_PKG_VERSION_MAJOR"),
    ".",
    env!("CARGO_PKG_VERSION_MINOR"),
    ".",
    env!("CARGO_PKG_VERSION_PATCH")
);

/// During a rolling upgrade, releases with different rules would resolve and reopen each other's alerts. The oldest
/// one in `alert_monitors` decides, because it cannot know about the later ones.
///
/// Returns whether a process of an earlier release still checks for alerts. A check from the future does not count, so a clock
/// that was set back cannot silence the alerts.
pub async fn is_earlier_release_deciding(client: &impl Sql) -> Result<bool, DatabaseError> {
    statement!(
        CHECK_EARLIER_RELEASE = "
        SELECT EXISTS (
            SELECT FROM alert_monitors
             WHERE string_to_array(release, '.')::integer[] < string_to_array($1, '.')::integer[]
               AND clock_timestamp() BETWEEN checked_at AND due_at + make_interval(secs => $2))"
    );
    client.fetch_value(&CHECK_EARLIER_RELEASE, &[&RELEASE, &LATE_MAX_S]).await
}
