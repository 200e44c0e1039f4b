//! The ids of the webhooks that forges have sent, and the state of their recovery on GitHub.

use std::collections::BTreeSet;

use crate::endpoints::endpoint_checks;
use jiff::Timestamp;
use surehook_core::model::forges::HookDelivery;
use surehook_core::model::forges::schedule::Work;
use surehook_forge::Profile;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

use super::schedule;
use crate::endpoints::scopes::PUSH_EVENT_TYPES;

/// The longest id that is stored as it is.
pub const ID_BYTES_MAX: usize = 100;
/// Twice the longest time in which a forge repeats a delivery.
const KEPT_DAYS_MIN: i32 = 14;
/// A shorter pause between two heartbeats is taken for a restart or a failover.
const OUTAGE_MIN_S: u32 = 60;
const EXPIRED_PER_STATEMENT: u64 = 5000;

/// How far the deliveries of a connection's webhook have been listed. The fields are columns of `forge_recovery`.
pub struct Position {
    pub hook_id: Option<i64>,
    pub repointed_at: Option<Timestamp>,
    pub listed_until: Timestamp,
    pub page_cursor: Option<String>,
    pub page_until: Option<Timestamp>,
}

/// A connection for which a run has started.
pub struct Run {
    pub connection_id: Uuid,
    pub connected_at: Timestamp,
    pub last_hook_at: Option<Timestamp>,
    pub now: Timestamp,
    pub position: Position,
}

/// The state of a connection's relay.
pub struct RelayHealth {
    pub connection_id: Uuid,
    pub name: String,
    pub kind: String,
    pub has_received_hooks: bool,
    /// A recovery has found a webhook whose deliveries it can list.
    pub has_recoverable_hook: bool,
    /// Set once failed runs have lasted, unless the connection is paused or its listings fail too.
    pub error: Option<String>,
    /// Missing webhooks whose requests have failed often enough for an alert.
    pub overdue: i64,
    /// Webhooks that were given up in the last day.
    pub lost: i64,
    /// The start of a gap that was found in the last day.
    pub gap_since: Option<Timestamp>,
    pub gap_found_at: Option<Timestamp>,
    /// How long the comparison has been due. Zero unless a server is running and lists the connection on time.
    pub comparison_late_s: i64,
    /// The same for the recovery, if the forge has one.
    pub recovery_late_s: i64,
}

/// Stores the id of a webhook. Returns `false` for a duplicate, after waiting for the transaction that stores the original.
pub async fn store_id(client: &impl Sql, connection_id: Uuid, delivery_id: &str) -> Result<bool, DatabaseError> {
    statement!(
        STORE_HOOK_ID = "
        INSERT INTO forge_hooks AS h (connection_id, delivery_id, state) VALUES ($1, $2, 'stored')
            ON CONFLICT (connection_id, delivery_id) DO UPDATE
           SET state = 'stored', is_dropped = false, changed_at = now()
         WHERE h.state <> 'stored' OR h.is_dropped"
    );
    Ok(client.run(&STORE_HOOK_ID, &[&connection_id, &delivery_id]).await? == 1)
}

/// Counts an event from the forge's webhook at `level`. Returns `false` for a copy: the webhook at another level has
/// already sent it as often. An event that really recurs, or that somebody replays, is therefore no copy.
pub async fn store_arrival(
    client: &impl Sql,
    connection_id: Uuid,
    event_hash: &str,
    level: &str,
) -> Result<bool, DatabaseError> {
    statement!(
        STORE_ARRIVAL = "
        INSERT INTO forge_hooks AS h (connection_id, delivery_id, state, arrivals)
        VALUES ($1, 'event ' || $2::text, 'stored', jsonb_build_object($3::text, 1))
            ON CONFLICT (connection_id, delivery_id) DO UPDATE
           SET arrivals = h.arrivals || jsonb_build_object($3::text, coalesce((h.arrivals -> $3)::integer, 0) + 1),
               changed_at = now()
        RETURNING NOT EXISTS (SELECT FROM jsonb_each(h.arrivals - $3) AS other WHERE other.value >= h.arrivals -> $3)"
    );
    client.fetch_value(&STORE_ARRIVAL, &[&connection_id, &event_hash, &level]).await
}

/// Marks a stored id whose event was not kept, so that a redelivery is judged again.
pub async fn mark_dropped(client: &impl Sql, connection_id: Uuid, delivery_id: &str) -> Result<(), DatabaseError> {
    statement!(MARK_DROPPED = "UPDATE forge_hooks SET is_dropped = true WHERE connection_id = $1 AND delivery_id = $2");
    client.run(&MARK_DROPPED, &[&connection_id, &delivery_id]).await.map(drop)
}

/// Deletes the ids that are older than the retention period, and too old for a forge to repeat, and expired reports.
pub async fn remove_expired(client: &impl Sql, retention_days: u16) -> Result<(), DatabaseError> {
    // DELETE has no LIMIT, so a subquery picks the rows.
    statement!(
        DELETE_EXPIRED = "
        DELETE FROM forge_hooks WHERE ctid = ANY (ARRAY(
            SELECT ctid FROM forge_hooks WHERE changed_at < now() - make_interval(days => $1)
             LIMIT {EXPIRED_PER_STATEMENT} FOR UPDATE SKIP LOCKED))",
        EXPIRED_PER_STATEMENT
    );
    let days = i32::from(retention_days).clamp(KEPT_DAYS_MIN, 36_500);
    while client.run(&DELETE_EXPIRED, &[&days]).await? == EXPIRED_PER_STATEMENT {}
    crate::forges::reports::remove_expired(client, retention_days).await
}

/// Records that a server accepts the webhooks that cannot be repeated. If none did for a while, records that as a gap.
/// It extends one whose alert is still open, so that the alert names both. Call it before [`super::silence::listen`].
pub async fn beat(client: &impl Sql) -> Result<(), DatabaseError> {
    statement!(
        RECORD_HEARTBEAT = "
        INSERT INTO forge_recovery AS r (connection_id, listed_until)
        SELECT connection_id, now() FROM forges WHERE kind <> ALL($1) ORDER BY connection_id
            ON CONFLICT (connection_id) DO UPDATE
           SET listed_until = now(),
               gap_found_at = CASE WHEN r.listed_until < now() - interval '{OUTAGE_MIN_S} seconds'
                                   THEN now() ELSE r.gap_found_at END,
               gap_since = CASE WHEN r.listed_until < now() - interval '{OUTAGE_MIN_S} seconds'
                                 AND coalesce(r.gap_found_at < now() - interval '1 day', true)
                                THEN r.listed_until ELSE r.gap_since END",
        OUTAGE_MIN_S
    );
    // GitHub's `listed_until` is the start of a later recovery, so the time of the last heartbeat comes from elsewhere.
    statement!(
        RECORD_UNRECOVERABLE_GAP = "
        UPDATE forge_recovery AS r
           SET gap_found_at = now(),
               gap_since = CASE WHEN r.gap_found_at >= now() - interval '1 day' THEN r.gap_since
                                ELSE l.listening_until END
          FROM forge_listeners AS l JOIN forges AS f USING (connection_id)
         WHERE r.connection_id = l.connection_id AND f.kind = ANY($1) AND r.hook_id IS NULL
           AND isfinite(l.listening_until) AND l.listening_until < now() - interval '{OUTAGE_MIN_S} seconds'",
        OUTAGE_MIN_S
    );
    let redelivering = Profile::kinds_with(|profile| profile.redelivers_hooks);
    client.run(&RECORD_HEARTBEAT, &[&redelivering]).await?;
    client.run(&RECORD_UNRECOVERABLE_GAP, &[&redelivering]).await.map(drop)
}

/// Starts a run for each GitHub connection that is due.
pub async fn start_runs(client: &impl Sql, is_forced: bool) -> Result<Vec<Run>, DatabaseError> {
    statement! {
        fn start_due_runs() = include_str!("sql/relay_start_runs.sql"),
            RECOVERY_INTERVAL = schedule::interval(Work::Recovery, "f.interval_s");
        shapes = [start_due_runs()];
    }
    let read = |row: &tokio_postgres::Row| -> Result<Run, DatabaseError> {
        let position = read_row!(row => Position { hook_id, repointed_at, listed_until, page_cursor, page_until });
        Ok(read_row!(row => Run { connection_id, connected_at, last_hook_at, now; position }))
    };
    let kinds = Profile::kinds_with(|profile| profile.redelivers_hooks);
    client.fetch_all(&start_due_runs(), &[&is_forced, &kinds]).await?.iter().map(read).collect()
}

/// Records those of `deliveries` that are not stored as missing, together with the position after them.
pub async fn save_page(
    client: &impl Sql,
    connection_id: Uuid,
    deliveries: &[&HookDelivery],
    position: &Position,
) -> Result<(), DatabaseError> {
    statement!(
        SAVE_PAGE = "
        WITH missing AS (
            INSERT INTO forge_hooks (connection_id, delivery_id, state, attempt_id, sent_at)
            SELECT $1, id, 'missing', attempt_id, sent_at
              FROM unnest($2::text[], $3::bigint[], $4::timestamptz[]) AS d (id, attempt_id, sent_at)
             ORDER BY id, sent_at
            ON CONFLICT DO NOTHING)
        UPDATE forge_recovery SET hook_id = $5, repointed_at = $6, listed_until = $7, page_cursor = $8, page_until = $9
         WHERE connection_id = $1"
    );
    let ids = Vec::from_iter(deliveries.iter().map(|delivery| delivery.guid.as_str()));
    let attempts = Vec::from_iter(deliveries.iter().map(|delivery| delivery.id));
    let times = Vec::from_iter(deliveries.iter().map(|delivery| delivery.delivered_at));
    let Position { hook_id, repointed_at, listed_until, page_cursor, page_until } = position;
    client
        .run(
            &SAVE_PAGE,
            &[&connection_id, &ids, &attempts, &times, hook_id, repointed_at, listed_until, page_cursor, page_until],
        )
        .await
        .map(drop)
}

/// Records that deliveries since this time expired before they were listed.
pub async fn record_gap(client: &impl Sql, connection_id: Uuid, since: Timestamp) -> Result<(), DatabaseError> {
    statement!(RECORD_GAP = "UPDATE forge_recovery SET gap_since = $2, gap_found_at = now() WHERE connection_id = $1");
    client.run(&RECORD_GAP, &[&connection_id, &since]).await.map(drop)
}

/// Forgets an outage whose webhooks can be recovered after all.
pub async fn forget_gap(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    statement!(FORGET_GAP = "UPDATE forge_recovery SET gap_since = NULL, gap_found_at = NULL WHERE connection_id = $1");
    client.run(&FORGET_GAP, &[&connection_id]).await.map(drop)
}

/// Gives up the missing webhooks that were sent before this time, and have been requested. Returns their ids.
pub async fn give_up(
    client: &impl Sql,
    connection_id: Uuid,
    sent_before: Timestamp,
) -> Result<Vec<String>, DatabaseError> {
    statement!(
        MARK_LOST = "
        UPDATE forge_hooks SET state = 'lost', changed_at = now()
         WHERE connection_id = $1 AND state = 'missing' AND sent_at < $2 AND requested_at < now() - interval '1 minute'
        RETURNING delivery_id"
    );
    client.fetch_column(&MARK_LOST, &[&connection_id, &sent_before]).await
}

/// The delivery and attempt ids of the missing webhooks to request now, oldest first. Each has its own backoff.
/// With those of the last three minutes, they are at most `requests_max`.
pub async fn due_requests(
    client: &impl Sql,
    connection_id: Uuid,
    requests_max: i64,
) -> Result<Vec<(String, i64)>, DatabaseError> {
    // The limit on the exponent prevents an overflow.
    statement! {
        fn list_due_requests() = "
            SELECT delivery_id, attempt_id FROM forge_hooks
             WHERE connection_id = $1 AND state = 'missing'
               AND (requests = 0
                    OR requested_at <= now()
                       - (least({FIRST_RETRY_S} * 2 ^ least(requests - 1, 20), {BACKOFF_MAX_S}) * interval '1 second'))
             ORDER BY requests, sent_at, attempt_id
             LIMIT (SELECT greatest($2 - count(*), 0) FROM forge_hooks
                     WHERE connection_id = $1 AND requested_at > now() - interval '3 minutes')",
            FIRST_RETRY_S = Work::Redelivery.rules().first_retry_max.as_secs(),
            BACKOFF_MAX_S = Work::Redelivery.rules().backoff_max.as_secs();
        shapes = [list_due_requests()];
    }
    client.fetch_pairs(&list_due_requests(), &[&connection_id, &requests_max]).await
}

pub async fn count_request(client: &impl Sql, connection_id: Uuid, delivery_id: &str) -> Result<(), DatabaseError> {
    statement!(
        COUNT_REQUEST = "
        UPDATE forge_hooks SET requests = requests + 1, requested_at = now()
         WHERE connection_id = $1 AND delivery_id = $2"
    );
    client.run(&COUNT_REQUEST, &[&connection_id, &delivery_id]).await.map(drop)
}

/// Records the end of a run. A listing that keeps failing starts again, because its cursor may have expired.
pub async fn finish_run(client: &impl Sql, connection_id: Uuid, error: Option<&str>) -> Result<(), DatabaseError> {
    statement!(
        FINISH_RUN = "
        UPDATE forge_recovery
           SET last_error = $2::text, failures = CASE WHEN $2::text IS NULL THEN 0 ELSE failures + 1 END,
               page_cursor = CASE WHEN $2::text IS NULL OR failures % 3 < 2 THEN page_cursor END,
               page_until = CASE WHEN $2::text IS NULL OR failures % 3 < 2 THEN page_until END
         WHERE connection_id = $1 AND (failures > 0 OR $2::text IS NOT NULL)"
    );
    client.run(&FINISH_RUN, &[&connection_id, &error]).await.map(drop)
}

/// Keeps a recovery from being overdue because its connection was paused.
pub(crate) async fn forget_delay(client: &impl Sql, connection_id: Uuid) -> Result<(), DatabaseError> {
    statement! {
        fn limit_delay() = "
            UPDATE forge_recovery AS r SET started_at = greatest(r.started_at, now() - {RECOVERY_INTERVAL})
              FROM forges AS f WHERE r.connection_id = $1 AND f.connection_id = $1",
            RECOVERY_INTERVAL = schedule::interval(Work::Recovery, "f.interval_s");
        shapes = [limit_delay()];
    }
    client.run(&limit_delay(), &[&connection_id]).await.map(drop)
}

pub async fn health(client: &impl Sql) -> Result<Vec<RelayHealth>, DatabaseError> {
    statement! {
        fn read_health() = include_str!("sql/relay_health.sql"),
            RECOVERY_FAILURES_MIN = Work::Recovery.rules().alert_after_failures,
            RECOVERY_INTERVAL = schedule::interval(Work::Recovery, "f.interval_s"),
            REQUESTS_MIN = Work::Redelivery.rules().alert_after_failures,
            LISTING_LATE_MAX_S = Work::Listing.rules().overdue_after.as_secs();
        shapes = [read_health()];
    }
    let read = |row: &tokio_postgres::Row| -> Result<RelayHealth, DatabaseError> {
        Ok(read_row!(row => RelayHealth {
            connection_id, name, kind, has_received_hooks, has_recoverable_hook, error, overdue, lost, gap_since,
            gap_found_at, comparison_late_s, recovery_late_s
        }))
    };
    client.fetch_all(&read_health(), &[]).await?.iter().map(read).collect()
}

/// Whether an endpoint selects one of these event types from a repository that the connection follows.
pub async fn is_any_selected(
    client: &impl Sql,
    connection_id: Uuid,
    event_types: &BTreeSet<String>,
) -> Result<bool, DatabaseError> {
    statement!(
        IS_ANY_SELECTED = "
        SELECT EXISTS (
            SELECT FROM remotes AS m JOIN repositories AS r USING (repository_id),
                   unnest($2::text[]) AS t (event_type),
                   LATERAL outbox_matching_endpoints(t.event_type, r.repository_id::text, r.name)
             WHERE r.state IN ('active', 'unavailable', 'held') AND m.connection_id = $1 AND m.stopped IS NULL)"
    );
    let event_types = Vec::from_iter(event_types);
    client.fetch_value(&IS_ANY_SELECTED, &[&connection_id, &event_types]).await
}

pub async fn has_connection(client: &impl Sql, kind: &str) -> Result<bool, DatabaseError> {
    statement!(HAS_CONNECTION = "SELECT EXISTS (SELECT FROM forges WHERE kind = $1)");
    client.fetch_value(&HAS_CONNECTION, &[&kind]).await
}

/// Whether this endpoint, or another one with the same URL, selects ref updates.
pub async fn url_receives_pushes(client: &impl Sql, endpoint_id: Uuid) -> Result<bool, DatabaseError> {
    endpoint_checks::url_receives_any(client, endpoint_id, &PUSH_EVENT_TYPES).await
}

/// Whether there is a connection of this kind, and the endpoint takes this event from repositories but from none of those.
pub async fn has_only_other_repositories(
    client: &impl Sql,
    endpoint_id: Uuid,
    kind: &str,
    event_type: &str,
) -> Result<bool, DatabaseError> {
    statement!(
        HAS_ONLY_OTHER_REPOSITORIES = "
        SELECT coalesce(bool_and(f.kind IS DISTINCT FROM $2), false) AND EXISTS (SELECT FROM forges WHERE kind = $2)
          FROM repositories AS r CROSS JOIN LATERAL outbox_matching_endpoints($3, r.repository_id::text, r.name) AS e
          LEFT JOIN remotes AS m USING (repository_id) LEFT JOIN forges AS f USING (connection_id)
         WHERE e.endpoint_id = $1 AND r.state NOT IN ('deleted', 'detached')"
    );
    client.fetch_value(&HAS_ONLY_OTHER_REPOSITORIES, &[&endpoint_id, &kind, &event_type]).await
}
