-- Counts the deliveries that a backfill would create, for an endpoint that needs no router.
--
-- $1  The endpoint.
-- $2  Its format.
-- $3  The inclusive start of the backfill.
--
-- {MISSING_DELIVERIES}  One row for each webhook from $3 that the endpoint wants and has no delivery of (fragments.rs).
--
-- Returns a BackfillCount for each event type.
WITH missing AS MATERIALIZED (
    {MISSING_DELIVERIES}
), newest AS MATERIALIZED (
    -- The newest event that has a delivery in each lane. MATERIALIZED reads it once per lane, not per missing delivery.
    SELECT k.ordering_key,
           (SELECT max(d.event_created_at)
              FROM outbox_lane_keys AS l JOIN outbox_deliveries AS d ON d.lane_id = l.lane_id
             WHERE l.endpoint_id = $1::uuid AND l.ordering_key = k.ordering_key) AS newest_at
      FROM (SELECT DISTINCT ordering_key FROM missing) AS k
)
SELECT m.event_type, count(*) AS items, count(DISTINCT m.aggregate_id) AS aggregates,
       -- An event is late if it is older than that one, because it would arrive out of order.
       count(*) FILTER (WHERE m.created_at < n.newest_at) AS late, min(m.created_at) AS oldest_at
  FROM missing AS m LEFT JOIN newest AS n ON n.ordering_key = m.ordering_key
 GROUP BY m.event_type ORDER BY m.event_type
