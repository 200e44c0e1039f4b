//! The variants of the statements that [`super::claim`] runs. The files in `sql/` explain the statements themselves.

use surehook_runtime::{Fragment, fragment, statement};

use crate::store::endpoints::endpoint_columns::{SETTINGS_COLUMNS, SETTINGS_TEMPLATE, TIMEOUT_MS};

/// Claims up to a quota of due lanes per endpoint, oldest first, and reads their first deliveries. Skips endpoints
/// whose settings differ from the caller's version. `$9` selects either suspect lanes or all others.
///
/// The column `chosen` also counts lanes that changed concurrently and must be claimed again. An empty claim returns
/// one row with only that count.
pub const CLAIM: Fragment = fragment!(
    CLAIM_TEMPLATE,
    DELIVERIES = RECENT_DELIVERIES,
    RANGE = CLAIMED_RANGE,
    NOT_BEFORE = "$8",
    BYTES_MAX = "$10"
);
statement!(pub(super) CLAIM_LANES = CLAIM);

/// [`CLAIM`] for endpoints that all use the native format.
pub const CLAIM_NATIVE: Fragment = fragment!(
    CLAIM_TEMPLATE,
    DELIVERIES = NATIVE_DELIVERIES,
    RANGE = CLAIMED_RANGE,
    NOT_BEFORE = "$8",
    BYTES_MAX = "$10"
);
statement!(pub(super) CLAIM_NATIVE_LANES = CLAIM_NATIVE);

/// Reads exact ranges of deliveries from claimed lanes. `$4` is the lower time bound.
pub const READ: Fragment =
    fragment!(READ_TEMPLATE, DELIVERIES = RECENT_DELIVERIES, RANGE = GIVEN_RANGE, NOT_BEFORE = "$4", BYTES_MAX = "$6");
statement!(pub(super) READ_RANGES = READ);

/// [`READ`] for endpoints that all use the native format.
pub const READ_NATIVE: Fragment =
    fragment!(READ_TEMPLATE, DELIVERIES = NATIVE_DELIVERIES, RANGE = GIVEN_RANGE, NOT_BEFORE = "$4", BYTES_MAX = "$6");
statement!(pub(super) READ_NATIVE_RANGES = READ_NATIVE);

/// [`READ`] that also finds events which have moved to another ctid.
pub const READ_ANYWHERE: Fragment =
    fragment!(READ_TEMPLATE, DELIVERIES = ALL_DELIVERIES, RANGE = GIVEN_RANGE, NOT_BEFORE = "$4", BYTES_MAX = "$6");
statement!(pub(super) READ_RANGES_ANYWHERE = READ_ANYWHERE);

statement!(
    /// Selects the active endpoints that have due work or are listed in `$1`, with their due times. It omits large
    /// settings. An endpoint whose lanes all wait or are claimed costs one index lookup.
    pub POLL_DUE_ENDPOINTS = include_str!("sql/claim_poll.sql"),
    COLUMNS = SETTINGS_TEMPLATE,
    LARGE_SETTINGS = "
    CASE WHEN large_bytes IS NULL THEN e.ciphertext END AS ciphertext,
    CASE WHEN large_bytes IS NULL THEN e.headers::text ELSE '{}' END AS headers,
    CASE WHEN large_bytes IS NULL THEN e.ca_certificates END AS ca_certificates,
    CASE WHEN large_bytes IS NULL THEN e.client_certificate END AS client_certificate,
    CASE WHEN large_bytes IS NULL THEN e.client_key END AS client_key,
    CASE WHEN large_bytes IS NULL THEN array_remove(e.event_types, NULL) END AS event_types"
);

statement!(
    pub(crate) READ_TARGET =
        "SELECT {SETTINGS_COLUMNS} FROM endpoints AS e WHERE e.endpoint_id = $1 AND e.state <> 'removed'",
    SETTINGS_COLUMNS
);

/// Whether the statement runs in the database that the worker's heartbeat has confirmed: on the PostgreSQL that started
/// at `{SERVER}`, and not in a copy. A restore or a pooler can replace the data between two heartbeats, even under an
/// open connection. NULL is for callers that send nothing. As a subquery, it runs once.
const IS_CONFIRMED: &str = "
    (SELECT {SERVER}::timestamptz IS NULL OR pg_postmaster_start_time() = {SERVER} AND NOT outbox_is_copy())";

const CLAIM_TEMPLATE: Fragment = fragment!(include_str!("sql/claim.sql"), TIMEOUT_MS, IS_CONFIRMED, SERVER = "$11");
/// The deliveries `d` that a claim reads from lane `c`: the first `$6`, or only the head after a crash.
const CLAIMED_RANGE: &str = "d.seq > c.done_seq AND d.seq <= c.done_seq + CASE WHEN c.crashes > 0 THEN 1 ELSE $6 END";

/// Other data has the same lane ids and numbers. The outer join returns `is_confirmed` even without a delivery.
const READ_TEMPLATE: Fragment = fragment!(
    "SELECT c.lane_id, r.*, {IS_CONFIRMED} AS is_confirmed
       FROM unnest($1::bigint[], $2::bigint[], $3::bigint[], $5::text[]) AS c (lane_id, after_seq, until_seq, format)
       LEFT JOIN LATERAL ({DELIVERIES}) AS r ON true",
    IS_CONFIRMED,
    SERVER = "$7"
);
/// The deliveries `d` in range `c`.
const GIVEN_RANGE: &str = "d.seq > c.after_seq AND d.seq <= c.until_seq";

const DELIVERIES_TEMPLATE: Fragment = fragment!(include_str!("sql/claim_deliveries.sql"));

/// The fast search, for any format.
const RECENT_DELIVERIES: Fragment = fragment!(
    DELIVERIES_TEMPLATE,
    HEADERS = "b.headers::text",
    BODY = BODY_IN_FORMAT,
    JOIN_RENDERING,
    RENDERING_FILTER = "b.created_at >= {NOT_BEFORE} AND b.created_at < statement_timestamp() + interval '1 hour'",
    EVENT_FILTER = IS_RECENT_EVENT,
    DELIVERY_FILTER = IS_RECENT_DELIVERY,
);

/// The fast search, for the native format.
const NATIVE_DELIVERIES: Fragment = fragment!(
    DELIVERIES_TEMPLATE,
    HEADERS = "'{}'",
    BODY = "CASE WHEN NOT e.is_erased THEN e.payload END",
    JOIN_RENDERING = "",
    EVENT_FILTER = IS_RECENT_EVENT,
    DELIVERY_FILTER = IS_RECENT_DELIVERY,
);

/// The full search, for any format.
const ALL_DELIVERIES: Fragment = fragment!(
    DELIVERIES_TEMPLATE,
    HEADERS = "b.headers::text",
    BODY = BODY_IN_FORMAT,
    JOIN_RENDERING,
    RENDERING_FILTER = "b.created_at >= {NOT_BEFORE}",
    EVENT_FILTER = "e.created_at >= {NOT_BEFORE}",
    DELIVERY_FILTER = "d.event_created_at >= {NOT_BEFORE} AND d.created_at >= {NOT_BEFORE}",
);

/// Event `e` is recent, and is still at the ctid that delivery `d` has stored.
const IS_RECENT_EVENT: &str = "
    e.ctid = d.event_place
    AND e.created_at >= {NOT_BEFORE} AND e.created_at < statement_timestamp() + interval '1 hour'";

/// Delivery `d` is recent, and its event `e` was found or is not needed. A replay takes its body from its dead letter.
/// A redelivery has no dead letter, and needs its event.
const IS_RECENT_DELIVERY: &str = "
    (e.event_id IS NOT NULL OR (d.replay AND d.event_place IS NULL)) AND d.event_created_at >= {NOT_BEFORE}
    AND d.created_at >= {NOT_BEFORE} AND d.created_at < statement_timestamp() + interval '1 hour'";

/// The rendering `b` of delivery `d` in the format of lane `c`. `{RENDERING_FILTER}` bounds its time.
const JOIN_RENDERING: &str = "
    LEFT JOIN LATERAL (SELECT b.headers, b.body FROM outbox_bodies AS b
                        WHERE c.format <> 'native' AND b.event_id = d.event_id AND b.created_at = d.event_created_at
                          AND b.format = c.format AND b.webhook_name = d.webhook_name AND {RENDERING_FILTER}
                        LIMIT 1) AS b ON true";

/// The body in the format of lane `c`, from event `e` or rendering `b`.
const BODY_IN_FORMAT: &str = "CASE WHEN c.format = 'native' AND NOT e.is_erased THEN e.payload ELSE b.body END";
