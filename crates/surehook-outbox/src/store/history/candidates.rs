//! The sources of candidates for a page of deliveries. Each yields a superset of the matches, in list order.
//!
//! `endpoint_ids` stands for the endpoint and the owner of a selection.

use uuid::Uuid;

use super::{DeliveryKey, DeliverySelection, merge_newest};
use crate::store::operate::DeliveryStatus;
use crate::store::session::Params;
use crate::store::{Database, DatabaseError, Plan};

const KEY: &str = "d.created_at, d.lane_id, d.seq";
const KEY_COLUMNS: [&str; 3] = ["created_at", "lane_id", "seq"];
/// The delivery `d` follows the cursor (`$2` to `$4`) and is not older than `$5`.
const IN_RANGE: &str =
    "d.created_at BETWEEN coalesce($5::timestamptz, '-infinity') AND coalesce($2::timestamptz, 'infinity')
    AND (d.created_at = $2 AND (d.lane_id < $3 OR d.lane_id = $3 AND d.seq >= $4)) IS NOT TRUE";
const OF_AGGREGATES: &str = "($6::text[] IS NULL OR d.aggregate_id = ANY ($6))";

/// An index that leads to deliveries.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source {
    Time,
    Aggregates,
    Lanes,
    Events,
    EventType,
    DeadLetters,
    Skips,
}

impl Source {
    pub(super) fn first_for(selection: &DeliverySelection) -> Self {
        match selection.status {
            _ if selection.event_ids.is_some() => Self::Events,
            Some(DeliveryStatus::Failed) => Self::DeadLetters,
            Some(DeliveryStatus::Skipped) => Self::Skips,
            _ if selection.aggregate_ids.is_some() => Self::Aggregates,
            _ => Self::Time,
        }
    }

    pub(super) fn is_by_time(self) -> bool {
        matches!(self, Self::Time | Self::Aggregates)
    }

    /// Reads the next `limit` candidates.
    pub(super) async fn read(
        self,
        database: &Database,
        selection: &DeliverySelection,
        endpoint_ids: Option<&[Uuid]>,
        after: Option<DeliveryKey>,
        limit: i64,
    ) -> Result<Vec<DeliveryKey>, DatabaseError> {
        let DeliverySelection { aggregate_ids, event_ids, event_type, since, .. } = selection;
        let at = after.map(|key| key.0);
        let lane_id = after.map(|key| key.1);
        let seq = after.map(|key| key.2);
        let range: Params<'_> = &[&limit, &at, &lane_id, &seq, since];
        let (plan, params) = match self {
            Self::Time => (Plan::Indexed, range.to_vec()),
            Self::Aggregates | Self::Skips => (Plan::Indexed, [range, &[aggregate_ids]].concat()),
            Self::Events => (Plan::Indexed, [range, &[aggregate_ids, event_ids]].concat()),
            Self::EventType => (Plan::Indexed, [range, &[event_type]].concat()),
            Self::Lanes => (Plan::Indexed, [range, &[aggregate_ids, &endpoint_ids]].concat()),
            Self::DeadLetters => (Plan::Custom, [range, &[aggregate_ids, &endpoint_ids]].concat()),
        };
        let sql = format!(
            "SELECT created_at, lane_id, seq FROM ({}) AS c ORDER BY created_at DESC, lane_id, seq DESC LIMIT $1",
            self.sql(selection)
        );
        let rows = plan.query(database, &sql, &params).await?;
        rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?, row.try_get(2)?))).collect()
    }

    fn sql(self, selection: &DeliverySelection) -> String {
        let in_range = format!("SELECT {KEY} FROM outbox_deliveries AS d WHERE {IN_RANGE}");
        let newest = "ORDER BY d.created_at DESC FETCH FIRST ($1::bigint) ROWS WITH TIES";
        match self {
            Self::Time => format!("{in_range} AND d.aggregate_id <> '' {newest}"),
            Self::Aggregates => merge_newest(
                "SELECT DISTINCT unnest($6::text[]) AS id",
                &["id"],
                &format!(r#"{in_range} AND d.aggregate_id COLLATE "C" = s.id AND d.created_at >= low.at ORDER BY d.created_at DESC"#),
                &KEY_COLUMNS,
            ),
            Self::Lanes => merge_newest(
                &lane_ranges(selection),
                &["lane_id", "after_seq", "last_seq"],
                &format!(
                    "{in_range} AND d.lane_id = s.lane_id AND d.seq > s.after_seq AND d.seq <= s.last_seq AND {OF_AGGREGATES}
                     AND d.created_at >= low.at ORDER BY d.seq DESC"
                ),
                &KEY_COLUMNS,
            ),
            Self::Events => format!(
                "SELECT {KEY} FROM (SELECT DISTINCT unnest($7::uuid[]) AS id) AS e,
                        LATERAL (SELECT created_at, lane_id, seq, aggregate_id FROM outbox_deliveries
                                  WHERE event_id = e.id OFFSET 0) AS d
                  WHERE {IN_RANGE} AND {OF_AGGREGATES}"
            ),
            // A delivery that was created with its event is found through that event. Later ones have an index of their own.
            Self::EventType => format!(
                r#"(SELECT {KEY}
                      FROM (SELECT e.created_at, d.lane_id, d.seq FROM outbox_events AS e,
                                   LATERAL (SELECT lane_id, seq FROM outbox_deliveries
                                             WHERE event_id = e.event_id AND created_at = e.created_at OFFSET 0) AS d
                             WHERE e.event_type COLLATE "C" = $6 AND octet_length(e.event_type) > 0) AS d
                     WHERE {IN_RANGE} {newest})
                   UNION ({in_range} AND d.created_at <> d.event_created_at AND octet_length(d.aggregate_id) > 0 {newest})"#
            ),
            Self::DeadLetters => format!(
                "SELECT {KEY}
                   FROM (SELECT queued_at AS created_at, lane_id, seq, aggregate_id, endpoint_id FROM outbox_dlq
                          WHERE state = 'dead') AS d
                  WHERE {IN_RANGE} AND {OF_AGGREGATES} AND ($7::uuid[] IS NULL OR d.endpoint_id = ANY ($7)) {newest}"
            ),
            Self::Skips => format!(
                "SELECT DISTINCT c.created_at, c.lane_id, c.seq FROM outbox_attempts AS a,
                        LATERAL ({in_range} AND d.lane_id = a.lane_id AND d.seq = a.seq AND {OF_AGGREGATES} LIMIT 1) AS c
                  WHERE a.ends = 'skipped'"
            ),
        }
    }
}

/// Whether the selection is confined to at most `lanes_max` lanes.
pub(super) async fn lanes_fit(
    database: &Database,
    selection: &DeliverySelection,
    endpoint_ids: Option<&[Uuid]>,
    lanes_max: i64,
) -> Result<bool, DatabaseError> {
    if endpoint_ids.is_none() && selection.status.is_none() {
        return Ok(false);
    }
    let sql = format!("{} OFFSET $2 LIMIT 1", lane_ids(selection, "$1"));
    Ok(Plan::Indexed.query(database, &sql, &[&endpoint_ids, &lanes_max]).await?.is_empty())
}

/// Selects the lanes that can hold matches. `endpoints` is the parameter with the endpoints' ids.
fn lane_ids(selection: &DeliverySelection, endpoints: &str) -> String {
    let lanes = match selection.status {
        Some(DeliveryStatus::Pending) => "outbox_lanes WHERE ready_at IS NOT NULL AND",
        Some(DeliveryStatus::Cancelled) => "outbox_lane_keys WHERE p.state = 'removed' AND",
        _ => "outbox_lane_keys WHERE",
    };
    format!(
        "SELECT k.lane_id FROM endpoints AS p, LATERAL (SELECT lane_id FROM {lanes} endpoint_id = p.endpoint_id OFFSET 0) AS k
          WHERE {endpoints}::uuid[] IS NULL OR p.endpoint_id = ANY ({endpoints})"
    )
}

/// Selects those lanes with the positions that can match. It leaves out the default lane of another aggregate, unless
/// some event names that aggregate as its ordering key.
fn lane_ranges(selection: &DeliverySelection) -> String {
    let (after_seq, last_seq) = match selection.status {
        Some(DeliveryStatus::Pending) => ("l.done_seq", "l.last_seq"),
        Some(DeliveryStatus::Published) => ("0::bigint", "l.done_seq"),
        Some(DeliveryStatus::Cancelled) => (
            "coalesce((SELECT a.seq FROM outbox_attempts AS a WHERE a.lane_id = l.lane_id AND a.ends IS NOT NULL ORDER BY a.seq DESC LIMIT 1), 0)",
            "l.done_seq",
        ),
        _ => ("0::bigint", "l.last_seq"),
    };
    format!(
        "SELECT l.lane_id, {after_seq} AS after_seq, {last_seq} AS last_seq
           FROM ({}) AS k,
                LATERAL (SELECT lane_id, ordering_key, done_seq, last_seq FROM outbox_lanes
                          WHERE lane_id = k.lane_id ORDER BY turn DESC LIMIT 1) AS l
          WHERE $6::text[] IS NULL OR l.ordering_key = ANY ($6)
             OR l.ordering_key <> (SELECT d.aggregate_id FROM outbox_deliveries AS d WHERE d.lane_id = l.lane_id LIMIT 1)
             OR (SELECT true FROM outbox_events AS e WHERE e.ordering_key = l.ordering_key AND e.ordering_key <> e.aggregate_id LIMIT 1)",
        lane_ids(selection, "$7")
    )
}
