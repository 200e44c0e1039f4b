//! The pushes that a webhook has reported, and that wait for a successful fetch. A trigger maintains `waiting_since`.

use std::time::Duration;

use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::remote::{PollError, RemoteProblem};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::Remote;

/// Precedes the error in an alert.
pub const PUSH_WAITS: &str = "a push is waiting to be fetched";
/// The host and any port in the URL of the remote `m`. Empty for a local path.
pub(super) const HOST: &str = r"substring(m.url FROM '^(?:\w+://)?(?:[^@/]*@)?((?:\[[^]]*\]|[^:/]*)(?::\d+(?=/))?)')";

/// The oldest waiting push of a repository whose fetch has failed or is slow.
pub struct WaitingPush {
    pub repository_id: Uuid,
    pub name: String,
    pub connection_id: Option<Uuid>,
    pub waited: Duration,
    /// How long it had waited at the latest failure. Zero if there was none.
    pub failed_after: Duration,
    pub is_first_fetch: bool,
    pub error: PollError,
}

/// Lists them by name, without those that wait for the end of a rate limit.
pub async fn list(client: &impl Sql) -> Result<Vec<WaitingPush>, DatabaseError> {
    statement!(LIST_WAITING_PUSHES = include_str!("sql/waits_list.sql"));
    client.fetch_all(&LIST_WAITING_PUSHES, &[]).await?.iter().map(from_row).collect()
}

/// The longest wait of a push that needs a listing: its repository has no mirror yet, or a rejected token holds the polls.
pub async fn for_listing(client: &impl Sql, connection_id: Uuid) -> Result<Option<Duration>, DatabaseError> {
    statement!(
        READ_WAIT_FOR_LISTING = "
        SELECT extract(epoch FROM now() - min(p.received_at))::float8
          FROM forges AS f
          JOIN forge_reports AS p USING (connection_id)
         WHERE connection_id = $1 AND p.is_pending AND p.received_at > f.last_success_at
           AND (EXISTS (SELECT FROM forge_budgets AS b WHERE b.connection_id = $1 AND b.is_token_rejected)
                OR NOT EXISTS (SELECT FROM remotes AS m WHERE m.connection_id = $1 AND m.upstream_id = p.upstream_id))"
    );
    let waited_s: Option<f64> = client.fetch_value(&READ_WAIT_FOR_LISTING, &[&connection_id]).await?;
    Ok(waited_s.map(duration))
}

/// Records that the poll that started from the state `polled` is still running.
pub async fn mark_slow(client: &impl Sql, polled: &Remote) -> Result<(), DatabaseError> {
    statement!(MARK_SLOW = "UPDATE remotes SET is_poll_slow = true WHERE repository_id = $1 AND last_poll_at = $2");
    client.run(&MARK_SLOW, &[&polled.repository.repository_id, &polled.last_poll_at]).await.map(drop)
}

/// Returns how long a push has waited for a remote whose poll has just failed. A wait starts now for a report that is
/// older than the mirror, and for an update that an earlier poll has left for this one.
pub(super) async fn record_failure(client: &impl Sql, id: Uuid) -> Result<Option<Duration>, DatabaseError> {
    statement!(
        START_WAIT = "
        UPDATE remotes AS m SET waiting_since = coalesce(waiting_since, now())
         WHERE repository_id = $1 AND NOT paused
           AND (waiting_since IS NOT NULL
                OR EXISTS (SELECT FROM forge_awaited_refs AS a WHERE a.repository_id = $1)
                OR EXISTS (SELECT FROM forge_reports AS p
                            WHERE p.connection_id = m.connection_id AND p.upstream_id = m.upstream_id AND p.is_pending))
        RETURNING extract(epoch FROM now() - waiting_since)::float8"
    );
    client.fetch_optional(&START_WAIT, &[&id]).await?.map(|row| Ok(duration(row.try_get(0)?))).transpose()
}

/// Makes the waiting pushes of a host due. `id` is a repository or a connection that has just reached that host.
pub(crate) async fn retry_on_host_of(client: &impl Sql, id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        RETRY_ON_HOST = "
        UPDATE remotes SET next_poll_at = now()
         WHERE repository_id = ANY (ARRAY(
               SELECT repository_id FROM remotes AS m
                WHERE waiting_since IS NOT NULL AND failures > 0 AND NOT rate_limited AND next_poll_at > now()
                  AND (connection_id = $1 OR {HOST} = (SELECT {HOST} FROM remotes AS m WHERE repository_id = $1))
                  FOR NO KEY UPDATE SKIP LOCKED))",
        HOST
    );
    client.run(&RETRY_ON_HOST, &[&id]).await.map(drop)
}

fn from_row(row: &Row) -> Result<WaitingPush, DatabaseError> {
    let problem: Option<RemoteProblem> = row.try_get::<_, Option<&str>>("problem")?.and_then(|name| name.parse().ok());
    let error = match problem {
        Some(problem) => {
            let cause = Cause::parse(row.try_get("last_error_cause")?);
            PollError::recorded(problem, row.try_get("last_error")?).because(cause)
        }
        None => PollError::unreachable("the fetch has not finished").because(Cause::Timeout),
    };
    let waited = duration(row.try_get("waited_s")?);
    let failed_after = if problem.is_some() { duration(row.try_get("polled_after_s")?) } else { Duration::ZERO };
    Ok(
        read_row!(row => WaitingPush { repository_id, name, connection_id, is_first_fetch; waited, failed_after, error }),
    )
}

/// Zero for a negative number.
fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}
