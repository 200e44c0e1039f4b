-- Finds the weeks that must be kept because they have the event or a delivery of an unresolved dead letter.
--
-- $1, $2  The page: the dead letters with $1 < id <= $2.
-- $3, $4  The starts and ends of the expired weeks.
--
-- Returns a Pin for each week and endpoint. `found` counts dead letters.
SELECT w.starts_at, w.ends_at, q.endpoint_id, 'dead_letter' AS why, count(*) AS found
  FROM (SELECT delivery_id, endpoint_id, event_created_at FROM outbox_dlq
         WHERE delivery_id > $1 AND delivery_id <= $2 AND state IN ('dead', 'replaying')) AS q
  -- Those of removed endpoints pin nothing: they cannot be replayed, and have their own copy of the body.
  JOIN endpoints AS e ON e.endpoint_id = q.endpoint_id AND e.state <> 'removed'
  JOIN unnest($3::timestamptz[], $4::timestamptz[]) AS w (starts_at, ends_at) ON q.event_created_at < w.ends_at
 WHERE q.event_created_at >= w.starts_at
    -- A backfill or replay creates a delivery later than its event. Unlike EXISTS, this subquery stays one index probe.
    OR (SELECT true FROM outbox_deliveries AS d
         WHERE d.delivery_id = q.delivery_id AND d.created_at >= w.starts_at AND d.created_at < w.ends_at LIMIT 1)
 GROUP BY 1, 2, 3
