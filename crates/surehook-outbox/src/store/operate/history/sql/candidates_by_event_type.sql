-- The candidates for a page of the deliveries of one event type.
--
-- $1        The size of the page.
-- $2 to $5  The cursor and the earliest time, for IN_RANGE.
-- $6        The event type.
--
-- {IN_RANGE}  Whether the delivery `d` follows the cursor, and is not too old.
-- {NEWEST}    Keeps the newest $1 rows, with ties.
--
-- Returns keys of deliveries, in no particular order.

-- A delivery that was created with its event is found through that event. OFFSET 0 keeps that order of the join.
(SELECT d.created_at, d.lane_id, d.seq
   FROM (SELECT e.created_at, d.lane_id, d.seq FROM outbox_events AS e,
                LATERAL (SELECT lane_id, seq FROM outbox_deliveries
                          WHERE event_id = e.event_id AND created_at = e.created_at OFFSET 0) AS d
          -- The collation and octet_length only select the index outbox_events_by_type.
          WHERE e.event_type COLLATE "C" = $6 AND octet_length(e.event_type) > 0) AS d
  WHERE {IN_RANGE} {NEWEST})
-- Later deliveries are candidates whatever their type. octet_length selects the index outbox_deliveries_late_by_time.
UNION
(SELECT d.created_at, d.lane_id, d.seq FROM outbox_deliveries AS d
  WHERE {IN_RANGE} AND d.created_at <> d.event_created_at AND octet_length(d.aggregate_id) > 0 {NEWEST})
