//! The SQL statements that [`super::claim`] runs.

use crate::model::settings::endpoint_options;

/// Whether the timeout of endpoint `e` adapts. A value other than the default is explicit, however it was stored.
macro_rules! timeout_is_adaptive {
    () => {
        "(NOT e.timeout_fixed AND e.timeout_ms = 10000)"
    };
}

/// The timeout in force at endpoint `e`.
macro_rules! timeout_ms {
    () => {
        concat!("coalesce(CASE WHEN ", timeout_is_adaptive!(), " THEN e.adaptive_timeout_ms END, e.timeout_ms)")
    };
}

pub(super) use {timeout_is_adaptive, timeout_ms};

macro_rules! option_columns {
    ($($(#[$doc:meta])* $name:ident($input:ty) -> $stored:ty { $($rules:tt)* })*) => {
        concat!($(", e.", stringify!($name)),*)
    };
}

/// The argument selects the settings that can be large, or substitutes for them.
macro_rules! settings_columns {
    () => {
        settings_columns!(
            "e.ciphertext, e.headers::text AS headers, e.ca_certificates, e.client_certificate, e.client_key,
             array_remove(e.event_types, NULL) AS event_types"
        )
    };
    ($large:literal) => {
        concat!(
            "e.endpoint_id, e.name, e.format, e.updated_at, e.key_id, e.template_secrets, e.url, e.url_credentials,
             e.secret, e.secret_next, e.aggregate_id, e.aggregate_group, e.allowed_ranges::text[] AS allowed_ranges,
             e.timeout_fixed, ",
            $large,
            ", ",
            timeout_ms!(),
            " AS current_timeout_ms",
            endpoint_options!(option_columns)
        )
    };
}

/// The identity and the settings of endpoint `e`.
pub(super) const SETTINGS_COLUMNS: &str = settings_columns!();

/// [`SETTINGS_COLUMNS`] without the CA certificates, the headers, the client key, and anything that must be decrypted.
pub(super) const SUBSCRIPTION_COLUMNS: &str = settings_columns!(
    "NULL::text AS ciphertext, '{}'::text AS headers, NULL::text AS ca_certificates, e.client_certificate,
     ''::text AS client_key, array_remove(e.event_types, NULL) AS event_types"
);

/// [`SETTINGS_COLUMNS`] without the CA certificates.
pub(super) const COLUMNS_WITHOUT_AUTHORITIES: &str = settings_columns!(
    "e.ciphertext, e.headers::text AS headers, NULL::text AS ca_certificates, e.client_certificate, e.client_key,
     array_remove(e.event_types, NULL) AS event_types"
);

/// One endpoint that is not removed.
pub(super) const TARGET: &str =
    concat!("SELECT ", settings_columns!(), " FROM endpoints AS e WHERE e.endpoint_id = $1 AND e.state <> 'removed'");

/// A loose index scan finds the earliest lane of each endpoint that has work. `OFFSET 0` forces one lookup per endpoint,
/// so that idle ones are never read. `large_bytes` is the size of an endpoint's settings if they are large.
macro_rules! poll {
    ($condition:literal, $settings:expr) => {
        concat!("
    WITH RECURSIVE busy AS (
        (SELECT endpoint_id, ready_at FROM outbox_lanes WHERE ready_at IS NOT NULL ORDER BY endpoint_id, ready_at LIMIT 1)
        UNION ALL
        SELECT n.endpoint_id, n.ready_at FROM busy
         CROSS JOIN LATERAL (SELECT l.endpoint_id, l.ready_at FROM outbox_lanes AS l
                              WHERE l.ready_at IS NOT NULL AND l.endpoint_id > busy.endpoint_id
                              ORDER BY l.endpoint_id, l.ready_at LIMIT 1) AS n
    )
    SELECT clock_timestamp() AS now, ", $settings, ", large_bytes,
           (SELECT l.ready_at FROM outbox_lanes AS l
             WHERE l.endpoint_id = e.endpoint_id AND l.ready_at <= statement_timestamp()
             ORDER BY l.ready_at LIMIT 1) AS due_since,
           EXISTS (SELECT 1 FROM outbox_lanes AS l WHERE l.endpoint_id = e.endpoint_id AND l.crashes > 0 AND l.ready_at <= statement_timestamp()
                      AND l.crashes + (l.owner IS NOT NULL)::integer >= 2) AS has_suspect
      FROM (SELECT endpoint_id FROM busy WHERE ", $condition, " UNION SELECT unnest($1::uuid[])) AS b
     CROSS JOIN LATERAL (SELECT * FROM endpoints AS x WHERE x.endpoint_id = b.endpoint_id OFFSET 0) AS e
     CROSS JOIN LATERAL (SELECT coalesce(octet_length(e.ca_certificates), 0) + coalesce(octet_length(e.ciphertext), 0)
                                + octet_length(concat(e.headers, e.event_types, e.client_certificate, e.client_key))
                         OFFSET 0) AS size (bytes)
     CROSS JOIN LATERAL (SELECT CASE WHEN size.bytes > 16384 THEN size.bytes END) AS large (large_bytes)
     WHERE e.state = 'active'")
    };
}

/// Selects the active endpoints that have work or are listed in `$1`, with their due times. Its cost grows with the
/// number of endpoints that have work.
pub const POLL_ENDPOINTS: &str = poll!("true", settings_columns!());
/// [`POLL_ENDPOINTS`] without the endpoints whose lanes all wait or are claimed, which cost one index lookup each. It
/// omits large settings.
pub(crate) const POLL_DUE_ENDPOINTS: &str = poll!(
    "ready_at <= statement_timestamp()",
    settings_columns!(
        "CASE WHEN large_bytes IS NULL THEN e.ciphertext END AS ciphertext,
         CASE WHEN large_bytes IS NULL THEN e.headers::text ELSE '{}' END AS headers,
         CASE WHEN large_bytes IS NULL THEN e.ca_certificates END AS ca_certificates,
         CASE WHEN large_bytes IS NULL THEN e.client_certificate END AS client_certificate,
         CASE WHEN large_bytes IS NULL THEN e.client_key END AS client_key,
         CASE WHEN large_bytes IS NULL THEN array_remove(e.event_types, NULL) END AS event_types"
    )
);

/// Selects the columns of a delivery, which are read by index. `c` provides `lane_id` and `format`.
///
/// Renderings and dead letters are subqueries rather than joins, so they run only for deliveries that need them. The
/// `native` variant avoids initializing the partitions of `outbox_bodies`. `LIMIT 1` forces one lookup per event;
/// otherwise a small partition would be scanned once per lane.
///
/// `$recent` is a lower time bound for partition pruning. `by_ctid` fetches an event from its original location, which
/// costs one page and no index search. Older or moved rows are missed: the caller sees the gap and retries with
/// `anywhere`.
macro_rules! deliveries {
    (native, $lookup:ident, $recent:literal) => {
        deliveries!("'{}'", "CASE WHEN NOT e.is_erased THEN e.payload END", $lookup, $recent)
    };
    (any_format, $lookup:ident, $recent:literal) => {
        deliveries!(
            concat!(
                "CASE WHEN c.format <> 'native' THEN
                  (SELECT b.headers::text FROM outbox_bodies AS b WHERE b.event_id = d.event_id AND b.created_at = d.event_created_at
                      AND b.format = c.format AND b.webhook_name = d.webhook_name AND ",
                recent!($lookup, "b", $recent),
                ") END"
            ),
            concat!(
                "CASE WHEN c.format = 'native' AND NOT e.is_erased THEN e.payload ELSE
                  (SELECT b.body FROM outbox_bodies AS b WHERE b.event_id = d.event_id AND b.created_at = d.event_created_at
                      AND b.format = c.format AND b.webhook_name = d.webhook_name AND ",
                recent!($lookup, "b", $recent),
                ") END"
            ),
            $lookup,
            $recent
        )
    };
    ($headers:expr, $body:expr, $lookup:ident, $recent:literal) => {
        concat!(
            "SELECT d.seq, d.delivery_id, d.event_id,
                    coalesce(e.event_type, CASE WHEN d.replay THEN (SELECT q.event_type FROM outbox_dlq AS q WHERE q.delivery_id = d.delivery_id) END, '') AS event_type,
                    d.aggregate_id,
                    coalesce(e.aggregate_name, CASE WHEN d.replay THEN (SELECT q.aggregate_name FROM outbox_dlq AS q WHERE q.delivery_id = d.delivery_id) END, '') AS aggregate_name,
                    d.webhook_name, d.replay, d.event_created_at,
                    coalesce(CASE WHEN d.replay THEN (SELECT q.headers::text FROM outbox_dlq AS q WHERE q.delivery_id = d.delivery_id) END, ",
            $headers,
            ", '{}') AS headers,
                    coalesce(CASE WHEN d.replay THEN (SELECT q.body FROM outbox_dlq AS q WHERE q.delivery_id = d.delivery_id) END, ",
            $body,
            ") AS body
               FROM outbox_deliveries AS d
               LEFT JOIN LATERAL (SELECT * FROM outbox_events AS e WHERE e.event_id = d.event_id AND e.created_at = d.event_created_at AND ",
            event!($lookup),
            recent!($lookup, "e", $recent),
            " LIMIT 1) AS e ON true
              WHERE ",
            found!($lookup),
            "d.event_created_at >= ",
            $recent,
            " AND ",
            recent!($lookup, "d", $recent)
        )
    };
}

macro_rules! event {
    (by_ctid) => {
        "e.ctid = d.event_place AND "
    };
    (anywhere) => {
        ""
    };
}

/// A replay takes its body from its dead letter. A redelivery has none and needs its event.
macro_rules! found {
    (by_ctid) => {
        "(e.event_id IS NOT NULL OR (d.replay AND d.event_place IS NULL)) AND "
    };
    (anywhere) => {
        ""
    };
}

/// Time bounds for partition pruning. `anywhere` has no upper bound, because the clock may have been set back.
macro_rules! recent {
    (by_ctid, $row:literal, $recent:literal) => {
        concat!(
            recent!(anywhere, $row, $recent),
            " AND ",
            $row,
            ".created_at < statement_timestamp() + interval '1 hour'"
        )
    };
    (anywhere, $row:literal, $recent:literal) => {
        concat!($row, ".created_at >= ", $recent)
    };
}

/// The first of a lane's `$deliveries` whose bodies fit in `$bytes`, and at least one. A body that alone exceeds `$bytes`
/// stays in the database, and its column is NULL.
macro_rules! within {
    ($bytes:literal, $deliveries:expr) => {
        concat!(
            "SELECT t.seq, t.delivery_id, t.event_id, t.event_type, t.aggregate_id, t.aggregate_name, t.webhook_name, t.replay,
                    t.event_created_at, t.headers, CASE WHEN octet_length(t.body) <= ", $bytes, "::bigint THEN t.body END AS body, t.before
               FROM (SELECT s.*, coalesce(sum(octet_length(s.body)) OVER (ORDER BY s.seq ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), 0) AS before
                       FROM (", $deliveries, ") AS s) AS t
              WHERE t.before = 0 OR t.before + coalesce(octet_length(t.body), 0) <= ", $bytes
        )
    };
}

macro_rules! claim {
    ($formats:ident) => {
        concat!(
            "
    WITH quota AS MATERIALIZED (
        SELECT e.endpoint_id, ", timeout_ms!(), " AS timeout_ms, e.format, s.last_success_at, q.quota, q.after
          FROM unnest($2::uuid[], $3::bigint[], $4::timestamptz[], $5::timestamptz[]) AS q (endpoint_id, quota, after, version)
          JOIN endpoints AS e ON e.endpoint_id = q.endpoint_id AND e.state = 'active' AND e.updated_at = q.version
          LEFT JOIN endpoint_successes AS s ON s.endpoint_id = q.endpoint_id
    ), chosen AS MATERIALIZED (
        SELECT c.place, w.timeout_ms, w.format, w.last_success_at
          FROM quota AS w
         CROSS JOIN LATERAL (SELECT x.ctid AS place FROM outbox_lanes AS x
                              WHERE x.endpoint_id = w.endpoint_id AND x.ready_at > w.after AND x.ready_at <= statement_timestamp()
                                AND (x.crashes + (x.owner IS NOT NULL)::integer >= 2) = $9
                              ORDER BY x.ready_at LIMIT w.quota FOR UPDATE SKIP LOCKED) AS c
    ), claimed AS (
        UPDATE outbox_lanes AS l
           SET owner = $1, epoch = l.epoch + 1, crashes = l.crashes + (l.owner IS NOT NULL)::integer,
               first_tried_at = l.first_tried_at + CASE WHEN l.owner IS NOT NULL THEN interval '0'
                                                        ELSE statement_timestamp() - CASE WHEN q.last_success_at > l.updated_at THEN l.ready_at ELSE l.updated_at END END,
               may_have_arrived = l.may_have_arrived OR l.owner IS NOT NULL,
               uncertain_seq = CASE WHEN l.owner IS NOT NULL THEN l.last_seq ELSE l.uncertain_seq END,
               leased_until = statement_timestamp() + (least(l.last_seq - l.done_seq, $6) * q.timeout_ms + $7) * interval '1 millisecond',
               ready_at = statement_timestamp() + (least(l.last_seq - l.done_seq, $6) * q.timeout_ms + $7) * interval '1 millisecond'
          FROM chosen AS q
         WHERE l.ctid = q.place
        RETURNING l.lane_id, l.endpoint_id, l.epoch, l.done_seq, l.last_seq, l.attempts, l.strikes, l.unanswered, l.crashes,
                  l.may_have_arrived, coalesce(extract(epoch FROM clock_timestamp() - l.first_tried_at), 0)::float8 AS age_s,
                  coalesce(q.last_success_at > l.updated_at, false) AS others,
                  (extract(epoch FROM l.leased_until - statement_timestamp()) * 1000)::bigint AS lease_ms, q.format
    )
    SELECT c.lane_id, r.*, c.endpoint_id, c.epoch, c.done_seq, c.last_seq, c.attempts, c.strikes, c.unanswered, c.crashes,
           c.may_have_arrived, c.age_s, c.others, c.lease_ms, n.chosen
      FROM (SELECT count(*) AS chosen FROM chosen) AS n
      LEFT JOIN claimed AS c ON true
      LEFT JOIN LATERAL (",
            within!("$10", concat!(
                deliveries!($formats, by_ctid, "$8"),
                " AND d.lane_id = c.lane_id AND d.seq > c.done_seq AND d.seq <= c.done_seq + CASE WHEN c.crashes > 0 THEN 1 ELSE $6 END"
            )),
            ") AS r ON true"
        )
    };
}

macro_rules! read {
    ($formats:ident, $lookup:ident) => {
        concat!(
            "
    SELECT c.lane_id, r.* FROM unnest($1::bigint[], $2::bigint[], $3::bigint[], $5::text[]) AS c (lane_id, after_seq, until_seq, format)
     CROSS JOIN LATERAL (",
            within!("$6", concat!(
                deliveries!($formats, $lookup, "$4"),
                " AND d.lane_id = c.lane_id AND d.seq > c.after_seq AND d.seq <= c.until_seq"
            )),
            ") AS r"
        )
    };
}

/// Claims up to a quota of due lanes per endpoint, oldest first, and reads their first deliveries. Skips endpoints
/// whose settings differ from the caller's version. `after` excludes the range already claimed, where dead index
/// entries accumulate while an old snapshot is open.
///
/// `$9` selects either suspect lanes or all others. A lane is suspect after two crashes, including the one that this
/// claim would count. A due lane that still has an owner was abandoned: that counts as a crash, and its head may have
/// arrived. A head does not age while nothing succeeds at its endpoint, or while its lane is due but unclaimed.
///
/// The CTEs are materialized because a subquery in a nested loop could run once per row and exceed the limit.
///
/// Lanes are updated by ctid to save a second lookup. The update misses a lane that changed between the snapshot and
/// the lock, but `chosen` counts it, so the caller knows to claim again. An empty claim returns one row with only that
/// count.
pub const CLAIM: &str = claim!(any_format);
/// [`CLAIM`] for endpoints that all use the native format.
pub const CLAIM_NATIVE: &str = claim!(native);

/// Reads exact ranges of deliveries from claimed lanes. `$4` is the lower time bound.
pub const READ: &str = read!(any_format, by_ctid);
/// [`READ`] for endpoints that all use the native format.
pub const READ_NATIVE: &str = read!(native, by_ctid);
/// [`READ`] that also finds events which have moved to another ctid.
pub const READ_ANYWHERE: &str = read!(any_format, anywhere);
