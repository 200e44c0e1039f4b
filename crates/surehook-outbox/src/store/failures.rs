//! Groups the failing, waiting and dead deliveries of endpoints by repository and cause, for the alerts about them.

use jiff::Timestamp;
use uuid::Uuid;

use super::{DatabaseError, Sql, read_row};

/// One call reads about this many deliveries, however many endpoints fail.
const SAMPLE_MAX: usize = 10_000;
const SAMPLE_PER_ENDPOINT_MIN: usize = 20;
const SAMPLE_PER_ENDPOINT_MAX: usize = 1_000;
/// Payloads are read for about this many groups in one call, and at least for the newest and oldest of each endpoint.
const PAYLOADS_MAX: usize = 50;
/// A push names its ref within this many bytes.
const PAYLOAD_START_BYTES: i32 = 16 * 1024;

/// SQL for the refs that the event `failed.event_id` concerns: `default_branch`, `tags`, `other`, or NULL if it has
/// expired. Both fields are near the start of a push, which is much cheaper to search than to parse.
pub const REF_CLASS: &str = r#"
    (SELECT CASE WHEN starts_with(name, 'refs/tags/') THEN 'tags'
                 WHEN name = 'refs/heads/' || split_part(split_part(header, '"default_branch":"', 2), '"', 1) THEN 'default_branch'
                 ELSE 'other' END
       FROM (SELECT CASE event_type WHEN 'RepositoryPushed' THEN encode(substr(payload, 1, 4096), 'escape') END AS header
               FROM outbox_events WHERE event_id = failed.event_id LIMIT 1) AS push,
            split_part(split_part(header, '"ref":"', 2), '"', 1) AS name)"#;

/// The deliveries to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undelivered {
    /// The first delivery of each lane that has work, whether or not it has been tried.
    Pending,
    /// The dead letters, including those whose replay is pending.
    DeadLetters,
}

/// The deliveries to one endpoint that have the same source, refs and cause. The fields describe the latest of them.
#[derive(Clone, Debug)]
pub struct FailureGroup {
    /// The endpoint.
    pub endpoint_id: Uuid,
    /// The id of the repository, or `type:` and the type of an application's events.
    pub source: String,
    /// Whether the source is a repository.
    pub is_repository: bool,
    /// See [`REF_CLASS`]. Only the failed deliveries of a repository have one.
    pub ref_class: Option<String>,
    /// Its last three attempts, and those of their last minute, did not all fail in the same way.
    pub is_cause_changing: bool,
    /// The code of the cause. `None` if no attempt has failed.
    pub cause: Option<String>,
    /// The number of deliveries.
    pub deliveries: i64,
    /// The event's type.
    pub event_type: String,
    /// The name of its aggregate.
    pub aggregate_name: String,
    /// The first bytes of its payload. Only the newest groups have them.
    pub payload_start: Option<Vec<u8>>,
    /// Why it became a dead letter.
    pub reason: Option<String>,
    /// When it began to fail.
    pub failed_at: Timestamp,
    /// When it was last tried.
    pub tried_at: Option<Timestamp>,
    /// When a delivery from the same source last succeeded before that.
    pub worked_at: Option<Timestamp>,
    /// The longest time that one of them has been failing or waiting for retries, in seconds.
    pub failing_s: f64,
    /// The age of the oldest, in seconds.
    pub age_s: f64,
    /// Later deliveries wait behind one of them.
    pub has_later: bool,
    /// All of them are being replayed.
    pub is_replaying: bool,
    /// The endpoint is paused, so `cause` describes the past.
    pub is_paused: bool,
    /// The endpoint may have further groups, outside the sample.
    pub is_partial: bool,
}

/// SQL for the time that the head of lane `l` has waited for the retries of the deliveries before it. A backlog can grow
/// through failures although each delivery succeeds within a minute.
macro_rules! waited_for_retries {
    () => {
        "(SELECT coalesce(sum(earlier.waited), interval '0')
            FROM (SELECT created_at FROM outbox_deliveries
                   WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 AND created_at < l.first_tried_at LIMIT 1) AS head,
                 LATERAL (SELECT max(started_at) - greatest(min(started_at), head.created_at) AS waited FROM outbox_attempts
                           WHERE lane_id = l.lane_id AND seq BETWEEN l.done_seq - 99 AND l.done_seq
                           GROUP BY seq HAVING max(started_at) > head.created_at) AS earlier
           -- A longer failure has had its own page.
           WHERE earlier.waited < interval '65 seconds')"
    };
}

pub(super) use waited_for_retries;

/// The lanes that are due last are blocked or backing off. `first_tried_at` can be later than the first attempt,
/// because it measures `max_age`.
const PENDING: &str = concat!("
    SELECT p.id AS endpoint_id, l.lane_id, l.done_seq + 1 AS seq, d.event_id, e.event_type, d.aggregate_id, e.aggregate_name,
           a.cause, NULL::text AS reason, a.started_at AS tried_at,
           coalesce(least(l.first_tried_at, (SELECT x.started_at FROM outbox_attempts AS x
                                              WHERE x.lane_id = l.lane_id AND x.seq = l.done_seq + 1 AND l.first_tried_at IS NOT NULL
                                              ORDER BY x.attempt LIMIT 1)), d.created_at) AS failed_at,
           d.created_at AS queued_at, l.last_seq > l.done_seq + 1 AS has_later, false AS is_replaying,
           ", waited_for_retries!(), " AS waited
      FROM unnest($1::uuid[]) AS p (id)
     CROSS JOIN LATERAL (SELECT lane_id, done_seq, last_seq, first_tried_at, last_error FROM outbox_lanes
                          WHERE endpoint_id = p.id AND ready_at IS NOT NULL ORDER BY ready_at DESC LIMIT $2) AS l
     CROSS JOIN LATERAL (SELECT event_id, event_created_at, aggregate_id, created_at FROM outbox_deliveries
                          WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 LIMIT 1) AS d
     CROSS JOIN LATERAL (SELECT event_type, aggregate_name FROM outbox_events
                          WHERE event_id = d.event_id AND created_at = d.event_created_at LIMIT 1) AS e
      LEFT JOIN LATERAL (
               SELECT coalesce(x.cause_code, outbox_failure_cause(x.cause, x.status_code, x.outcome <> 'not_sent', x.error)) AS cause,
                      x.started_at
                 FROM outbox_attempts AS x
                WHERE x.lane_id = l.lane_id AND x.seq = l.done_seq + 1 AND l.last_error IS NOT NULL
                ORDER BY x.attempt DESC LIMIT 1) AS a ON true");

const DEAD_LETTERS: &str = "
    SELECT p.id AS endpoint_id, q.lane_id, q.seq, q.event_id, q.event_type, q.aggregate_id, q.aggregate_name,
           coalesce(q.cause_code, q.cause) AS cause, q.reason, q.failed_at, q.failed_at AS tried_at,
           coalesce(q.queued_at, q.failed_at) AS queued_at,
           coalesce((SELECT l.done_seq < q.seq AND l.last_seq > q.seq FROM outbox_lanes AS l WHERE l.lane_id = q.lane_id LIMIT 1), false) AS has_later,
           q.state = 'replaying' AS is_replaying, interval '0' AS waited
      FROM unnest($1::uuid[]) AS p (id)
     CROSS JOIN LATERAL (
               (SELECT lane_id, seq, event_id, event_type, aggregate_id, aggregate_name, cause, cause_code, reason, failed_at, queued_at, state
                  FROM outbox_dlq
                 -- An equality would allow a scan of all dead letters by time.
                 WHERE endpoint_id BETWEEN p.id AND p.id AND state = 'dead' AND NOT is_outdated
                 ORDER BY endpoint_id DESC, failed_at DESC LIMIT $2)
               UNION ALL
               (SELECT lane_id, seq, event_id, event_type, aggregate_id, aggregate_name, cause, cause_code, reason, failed_at, queued_at, state
                  FROM outbox_dlq WHERE endpoint_id = p.id AND state = 'replaying' AND NOT is_outdated LIMIT $2)) AS q";

/// The aggregate of an application's event may identify a person, so such events are grouped by their type.
const SOURCE: &str = "
    LATERAL (SELECT event_type = 'RepositoryPushed' OR starts_with(event_type, 'surehook.relay.') AS is_repository) AS r,
    LATERAL (SELECT CASE WHEN is_repository THEN aggregate_id ELSE 'type:' || event_type END AS source) AS s";

/// The last success before the failure of group `g`. Unless its source has one lane, this searches the source's earlier
/// events, from the endpoint's last success backwards. Most can belong to other endpoints, so all groups share a budget
/// of 5,000 deliveries. A lane that is behind because of failures has not recovered between them.
const WORKED_AT: &str = r#"
    CASE WHEN cause IS NULL OR waited > interval '0' THEN NULL
         WHEN is_repository AND seq > 1 THEN (
             SELECT started_at FROM outbox_attempts
              WHERE lane_id = g.lane_id AND seq BETWEEN g.seq - 100 AND g.seq - 1 AND ends = 'published' ORDER BY seq DESC LIMIT 1)
         ELSE (
             SELECT max(started_at) FROM (
                 SELECT a.started_at
                   FROM (SELECT d.lane_id, d.seq
                           FROM (SELECT least(g.queued_at, last_success_at + interval '2 seconds') AS at
                                   FROM endpoint_successes WHERE endpoint_id = g.endpoint_id) AS newest
                          CROSS JOIN LATERAL (
                                    (SELECT event_id FROM outbox_events
                                      WHERE g.is_repository AND aggregate_id = g.aggregate_id AND created_at <= newest.at
                                      ORDER BY created_at DESC LIMIT 100)
                                    UNION ALL
                                    (SELECT event_id FROM outbox_events
                                      WHERE NOT g.is_repository AND event_type COLLATE "C" = g.event_type
                                        AND octet_length(event_type) > 0 AND created_at <= newest.at
                                      ORDER BY created_at DESC LIMIT 5000)) AS e
                           LEFT JOIN LATERAL (SELECT lane_id, seq FROM outbox_deliveries WHERE event_id = e.event_id OFFSET 0) AS d ON true
                          LIMIT greatest(5000 / (SELECT count(*) FROM latest), 50)) AS d
                  CROSS JOIN LATERAL (SELECT endpoint_id FROM outbox_lanes WHERE lane_id = d.lane_id ORDER BY turn DESC LIMIT 1) AS l
                  CROSS JOIN LATERAL (SELECT started_at FROM outbox_attempts
                                       WHERE l.endpoint_id = g.endpoint_id AND lane_id = d.lane_id AND seq = d.seq
                                         AND ends = 'published' LIMIT 1) AS a
                  WHERE a.started_at < began.at LIMIT 3) AS successes) END"#;

fn groups_sql(sample: &str) -> String {
    format!(
        "WITH sourced AS (
            SELECT endpoint_id, lane_id, seq, event_id, event_type, aggregate_id, aggregate_name, cause, reason, failed_at, tried_at,
                   queued_at, waited, has_later, is_replaying, count(*) OVER (PARTITION BY endpoint_id) >= $2 AS is_partial,
                   source, is_repository, CASE WHEN is_repository AND cause IS NOT NULL THEN {REF_CLASS} END AS ref_class
              FROM ({sample}) AS failed, {SOURCE}
        ), latest AS (
            SELECT DISTINCT ON (endpoint_id, source, ref_class, cause)
                   endpoint_id, source, ref_class, cause, lane_id, seq, event_id, event_type, aggregate_id, aggregate_name, reason,
                   failed_at, queued_at, is_repository, is_replaying, is_partial, count(*) OVER same AS deliveries,
                   max(tried_at) OVER same AS tried_at,
                   min(queued_at) OVER same AS first_queued_at, bool_or(has_later) OVER same AS has_later,
                   waited, min(failed_at - waited) OVER same AS failing_since
              FROM sourced
            WINDOW same AS (PARTITION BY endpoint_id, source, ref_class, cause)
             ORDER BY endpoint_id, source, ref_class, cause, is_replaying, failed_at DESC
        )
        SELECT endpoint_id, source, ref_class, cause, deliveries, event_type, aggregate_name, reason, began.at AS failed_at,
               tried_at, has_later, is_repository, is_replaying, is_partial,
               (SELECT state = 'paused' FROM endpoints WHERE endpoint_id = g.endpoint_id) IS TRUE AS is_paused,
               -- A receiver that responds with 429 is only slow for as long as it accepts other requests.
               extract(epoch FROM clock_timestamp() - greatest(failing_since, (
                   SELECT last_success_at FROM endpoint_successes
                    WHERE endpoint_id = g.endpoint_id AND g.cause = 'http_429')))::float8 AS failing_s,
               extract(epoch FROM clock_timestamp() - first_queued_at)::float8 AS age_s,
               CASE WHEN row_number() OVER (PARTITION BY endpoint_id ORDER BY cause IS NULL, g.failed_at DESC) <= $3
                      OR row_number() OVER (PARTITION BY endpoint_id ORDER BY first_queued_at) = 1
                    THEN (SELECT substr(payload, 1, $4) FROM outbox_events WHERE event_id = g.event_id LIMIT 1) END AS payload_start,
               (SELECT count(DISTINCT (a.status_code, a.cause)) > 1
                  FROM (SELECT status_code, cause, started_at, row_number() OVER (ORDER BY attempt DESC) AS place
                          FROM outbox_attempts WHERE lane_id = g.lane_id AND seq = g.seq ORDER BY attempt DESC LIMIT 20) AS a
                 WHERE a.place <= 3 OR a.started_at > g.tried_at - interval '1 minute') AS is_cause_changing,
               {WORKED_AT} AS worked_at
          FROM latest AS g,
               least(g.failed_at, (SELECT started_at FROM outbox_attempts WHERE lane_id = g.lane_id AND seq = g.seq
                                    ORDER BY attempt LIMIT 1)) AS began (at)
         ORDER BY endpoint_id, g.failed_at DESC, source, cause"
    )
}

/// Groups a sample of the deliveries of these endpoints, by endpoint and newest first.
pub async fn groups(
    client: &impl Sql,
    endpoint_ids: &[Uuid],
    which: Undelivered,
) -> Result<Vec<FailureGroup>, DatabaseError> {
    if endpoint_ids.is_empty() {
        return Ok(Vec::new());
    }
    let sample = match which {
        Undelivered::Pending => PENDING,
        Undelivered::DeadLetters => DEAD_LETTERS,
    };
    let sql = groups_sql(sample);
    let limit = (SAMPLE_MAX / endpoint_ids.len()).clamp(SAMPLE_PER_ENDPOINT_MIN, SAMPLE_PER_ENDPOINT_MAX) as i64;
    let payloads = (PAYLOADS_MAX / endpoint_ids.len()).max(1) as i64;
    let read = |row: &tokio_postgres::Row| {
        Ok(read_row!(row => FailureGroup {
            endpoint_id, source, cause, deliveries, event_type, aggregate_name, payload_start, reason, failed_at, tried_at,
            worked_at, failing_s, age_s, has_later, is_replaying, is_partial, is_repository, ref_class, is_cause_changing,
            is_paused,
        }))
    };
    client.query(&sql, &[&endpoint_ids, &limit, &payloads, &PAYLOAD_START_BYTES]).await?.iter().map(read).collect()
}
